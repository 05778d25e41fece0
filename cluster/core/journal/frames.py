"""The journal's file format: a header line with the version, followed by frames.

Each file is one *segment* of the journal. It begins with `PREFIX` and the format version. Each
frame has this layout:

    mark (4) | content length (4) | synced (8) | digest (8) | content

Numbers are big-endian. The digest is the xxh3 of the length, `synced` and the content. `synced` is
how many bytes of the segment were known to be on disk when the frame was written.

**Torn or damaged.** After a crash, the unsynced end of the last segment may be missing or torn.
That loses only the latest writes. But an unreadable frame that *had been synced* was damaged later,
and may have held the latest state of any key. Nothing before it can then be trusted, because a
deleted value could come back. A frame is known to have been synced if it is covered by the `synced`
field of a later frame, or by the size that the next segment records for this one.

A segment may end with fewer than `ALLOCATED_BYTES` zeros, which later frames would replace.
They read like any other unsynced end.

Version 1 exists on users' disks, so every later release must be able to read it.
"""

import struct
from collections.abc import Iterator
from typing import Final, Protocol

import attrs
import xxhash

from cluster.core.types import CoreError

PREFIX: Final = b"hypercache "
VERSION: Final = 1
START: Final = PREFIX + VERSION.to_bytes(4, "big") + b"\n"
"""The first bytes of a segment."""

MARK: Final = b"\xf5HCJ"
"""Starts each frame, so that reading can resume after damage. It never occurs in UTF-8 text."""

_HEAD: Final = struct.Struct(">4sIQQ")
_NUMBERS: Final = struct.Struct(">IQ")
CONTENT_BYTES_MAX: Final = (1 << 32) - 1
ALLOCATED_BYTES: Final = 64 << 10
"""A segment grows by multiples of this, or of less on a small disk."""


class Stored(Protocol):
    """A file's contents: `bytes`, a memory-mapped file, or a file that is read in chunks."""

    def __len__(self) -> int:
        """Return the file size."""

    def __getitem__(self, part: slice, /) -> bytes:
        """Return a part of the file."""

    def find(self, text: bytes, start: int, /) -> int:
        """Return the offset of the first occurrence of `text` at or after `start`, or -1."""


class NotASegmentError(CoreError):
    """Raised for a file that does not start with a valid segment header."""


class NewerFormatError(CoreError):
    """Raised for a segment in a newer format than this release can read."""


@attrs.frozen
class Damage:
    """A position in a segment where synced frames are unreadable.

    Attributes:
        at: offset of the first unreadable byte.
    """

    at: int


@attrs.frozen
class JournalFrame:
    """A readable frame.

    Attributes:
        content: the frame's payload.
        end: the segment offset just after the frame.
        synced: how many bytes of the segment were known to be on disk when it was written.
    """

    content: bytes
    end: int
    synced: int


def framed(content: bytes, synced: int) -> bytes:
    """Wrap `content` in a frame.

    Args:
        content: the payload.
        synced: how many bytes of the segment are known to be on disk.
    """
    assert len(content) <= CONTENT_BYTES_MAX, "callers write portions"
    return _HEAD.pack(MARK, len(content), synced, _digest(content, synced)) + content


def _digest(content: bytes, synced: int) -> int:
    digest = xxhash.xxh3_64(_NUMBERS.pack(len(content), synced))
    digest.update(content)
    return digest.intdigest()


def frames_in(segment: Stored, known_bytes: int | None = None) -> Iterator[JournalFrame | Damage]:
    """Yield a segment's frames in order, and `Damage` where synced frames are unreadable.

    Args:
        segment: the whole file.
        known_bytes: how many bytes were readable when the next segment was started; None for the
            last segment.

    Raises:
        NotASegmentError: the file is not a journal segment.
        NewerFormatError: the format version is too new for this release.
    """
    if not check_start(segment):
        if known_bytes:
            yield Damage(0)
        return
    yield from frames_after(segment, len(START), known_bytes)


def frames_after(
    segment: Stored, at: int, known_bytes: int | None = None
) -> Iterator[JournalFrame | Damage]:
    """Like `frames_in`, but start at the frame at offset `at`."""
    end = len(segment) if known_bytes is None else min(known_bytes, len(segment))
    while at < end:
        frame = _frame_at(segment, at)
        if frame is None:
            later = _next_frame(segment, at + 1)
            if known_bytes is None and not _is_synced(segment, at, later):
                return
            yield Damage(at)
            if later is None:
                return
            at = later
            continue
        yield frame
        at = frame.end
    if known_bytes is not None and at < known_bytes:
        yield Damage(at)


def unreadable_after(segment: Stored, end: int) -> int:
    """Return how many bytes follow a segment's last frame, without the zeros written ahead."""
    tail = segment[max(end, len(segment) - ALLOCATED_BYTES) :]
    return max(0, len(segment) - end) - len(tail) + len(tail.rstrip(b"\0"))


def is_start_damaged(segment: Stored) -> bool:
    """Return whether a segment's unreadable first frame had been synced, and so is damaged."""
    return _is_synced(segment, 0, _next_frame(segment, 0))


def check_start(segment: Stored) -> bool:
    """Validate a segment's header line. Return False if the file ends before the line does.

    Raises:
        NotASegmentError: the file is not a journal segment.
        NewerFormatError: the format version is too new for this release.
    """
    start = segment[: len(START)]
    if start == START:
        return True
    if START.startswith(start):
        return False
    if not start.startswith(PREFIX):
        raise NotASegmentError("it does not start with a journal header")
    version = int.from_bytes(start[len(PREFIX) : -1], "big")
    if version <= VERSION or start[-1:] != START[-1:]:
        raise NotASegmentError("its first line is damaged")
    raise NewerFormatError(
        f"it has format {version}, and this release reads formats up to {VERSION}: "
        "use the release that wrote it, or a later one"
    )


def _frame_at(segment: Stored, at: int) -> JournalFrame | None:
    """Return the frame at an offset, or None if it is unreadable."""
    content_at = at + _HEAD.size
    if content_at > len(segment):
        return None
    mark, length, synced, digest = _HEAD.unpack(segment[at:content_at])
    end = content_at + length
    if mark != MARK or end > len(segment):
        return None
    content = segment[content_at:end]
    return JournalFrame(content, end, synced) if _digest(content, synced) == digest else None


def _next_frame(segment: Stored, at: int) -> int | None:
    """Return the offset of the next readable frame; None if there is none."""
    while (at := segment.find(MARK, at)) >= 0:
        if _frame_at(segment, at) is not None:
            return at
        at += 1
    return None


def _is_synced(segment: Stored, at: int, later: int | None) -> bool:
    """Return whether a frame at or after `later` records the byte at `at` as synced."""
    while later is not None:
        frame = _frame_at(segment, later)
        assert frame is not None, "only readable frames are found"
        if frame.synced > at:
            return True
        later = _next_frame(segment, frame.end)
    return False

"""The form of the journal's files: a first line with the version, then frames.

A file is a *segment* of the journal. It begins with `PREFIX` and the version of the format. Each
frame after that is

    mark (4) | length of the content (4) | synced (8) | digest (8) | content

with numbers in big-endian. The digest is the xxh3 of the two numbers and the content. `synced` is
the size of the segment that was known to be on the disk when the frame was written.

**Torn or damaged.** After a crash, the end of the last segment may be missing or torn, since it had
not been synced. That is no more than the loss of the last writes. But a frame that is unreadable
and *had been synced* was damaged later, and with it the last states of any keys. Then no earlier
state may be trusted: a deleted value could come back. There are two signs of damage: a later frame
that names this one as synced, and the size that the next segment names for this one.

Version 1 is stored data: every later release has to read it.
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
"""Begins each frame, so that frames are found after a damaged one; no UTF-8 text contains it."""

_HEAD: Final = struct.Struct(">4sIQQ")
_NUMBERS: Final = struct.Struct(">IQ")
CONTENT_BYTES_MAX: Final = (1 << 32) - 1


class Stored(Protocol):
    """A whole file: `bytes`, a mapped file, or one that is read in pieces."""

    def __len__(self) -> int:
        """Size of the file."""

    def __getitem__(self, part: slice, /) -> bytes:
        """Return a part of the file."""

    def find(self, text: bytes, start: int, /) -> int:
        """Return the first offset from `start` on at which the file has this text; else -1."""


class NotASegmentError(CoreError):
    """Raised for a file that does not begin like a segment of the journal."""


class NewerFormatError(CoreError):
    """Raised for a segment that a later release has written."""


@attrs.frozen
class Damage:
    """A place in a segment from which synced frames are unreadable.

    Attributes:
        at: offset of the first unreadable byte.
    """

    at: int


@attrs.frozen
class JournalFrame:
    """A readable frame.

    Attributes:
        content: what was written.
        end: offset in the segment after the frame.
    """

    content: bytes
    end: int


def framed(content: bytes, synced: int) -> bytes:
    """Make a frame.

    Args:
        content: what to write.
        synced: bytes of the segment that are known to be on the disk.
    """
    assert len(content) <= CONTENT_BYTES_MAX, "callers write portions"
    return _HEAD.pack(MARK, len(content), synced, _digest(content, synced)) + content


def _digest(content: bytes, synced: int) -> int:
    digest = xxhash.xxh3_64(_NUMBERS.pack(len(content), synced))
    digest.update(content)
    return digest.intdigest()


def frames_in(segment: Stored, known_bytes: int | None = None) -> Iterator[JournalFrame | Damage]:
    """Yield the frames of a segment in order, and `Damage` where synced frames are unreadable.

    Args:
        segment: the whole file.
        known_bytes: how much of it was readable when the next segment was begun; None: there is no
            next one.

    Raises:
        NotASegmentError: the file is something else.
        NewerFormatError: it has a version that this release does not know.
    """
    if not check_start(segment):
        if known_bytes:
            yield Damage(0)
        return
    yield from frames_after(segment, len(START), known_bytes)


def frames_after(
    segment: Stored, at: int, known_bytes: int | None = None
) -> Iterator[JournalFrame | Damage]:
    """Yield the frames from an offset on, where one begins; see `frames_in`."""
    end = len(segment) if known_bytes is None else min(known_bytes, len(segment))
    while at < end:
        found = _frame_at(segment, at)
        if found is None:
            later = _next_frame(segment, at + 1)
            if known_bytes is None and not _is_synced(segment, at, later):
                return
            yield Damage(at)
            if later is None:
                return
            at = later
            continue
        frame, _ = found
        yield frame
        at = frame.end
    if known_bytes is not None and at < known_bytes:
        yield Damage(at)


def is_start_damaged(segment: Stored) -> bool:
    """Whether a segment whose first frame is unreadable had been synced with it."""
    return _is_synced(segment, 0, _next_frame(segment, 0))


def check_start(segment: Stored) -> bool:
    """Whether a segment has its first line; False if it was cut off within it.

    Raises:
        NotASegmentError: the file is something else.
        NewerFormatError: it has a version that this release does not know.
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


def _frame_at(segment: Stored, at: int) -> tuple[JournalFrame, int] | None:
    """Return the frame at an offset and the size that it names as synced, or None."""
    content_at = at + _HEAD.size
    if content_at > len(segment):
        return None
    mark, length, synced, digest = _HEAD.unpack(segment[at:content_at])
    end = content_at + length
    if mark != MARK or end > len(segment):
        return None
    content = segment[content_at:end]
    return (JournalFrame(content, end), synced) if _digest(content, synced) == digest else None


def _next_frame(segment: Stored, at: int) -> int | None:
    """Return the offset of the next readable frame; None if there is none."""
    while (at := segment.find(MARK, at)) >= 0:
        if _frame_at(segment, at) is not None:
            return at
        at += 1
    return None


def _is_synced(segment: Stored, at: int, later: int | None) -> bool:
    """Whether any frame from `later` on names the byte at `at` as synced."""
    while later is not None:
        found = _frame_at(segment, later)
        assert found is not None, "only readable frames are found"
        frame, synced = found
        if synced > at:
            return True
        later = _next_frame(segment, frame.end)
    return False

"""What remains to be written to the segments of a log."""

from collections import deque
from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final

import attrs

from cluster.core.log.allowance import HEADS_BYTES
from cluster.core.log.entries import Image, LogEntry, Position
from cluster.core.log.stored import ENTRY_MEMORY_BYTES
from cluster.services.log_files.contents import FrameKind, packed_chunk

CHUNK_FRAME_BYTES: Final = 64
"""What a frame takes beside its chunk."""


@attrs.define(eq=False)
class SegmentBacklog:
    """The entries that one segment lacks.

    Attributes:
        position: of the last entry that it has, or that its image will have.
        needs_repair: whether its end may be torn, or a failed draft may follow it.
        memory_bytes: of `entries`.
    """

    position: Position
    needs_repair: bool = False
    entries: deque[LogEntry] = attrs.field(factory=deque)
    memory_bytes: int = 0

    def add(self, entry: LogEntry) -> None:
        """Queue an entry."""
        self.entries.append(entry)
        self.memory_bytes += entry.size_bytes + ENTRY_MEMORY_BYTES

    def first(self, bytes_max: float, enough_bytes: int) -> tuple[int, int]:
        """Return the number and the size on disk of the next entries within a limit."""
        count = total_bytes = 0
        for entry in self.entries:
            size_bytes = _disk_bytes(entry)
            if total_bytes >= enough_bytes or total_bytes + size_bytes > bytes_max:
                break
            count, total_bytes = count + 1, total_bytes + size_bytes
        return count, total_bytes

    def contents(self, count: int) -> Iterator[bytes]:
        """Yield the frame contents of the next entries. They stay queued until `note_saved`."""
        for entry in [*islice(self.entries, count)]:
            for number in range(len(entry.chunks) or 1):
                yield packed_chunk(FrameKind.CHUNK, entry, number)

    def note_saved(self, count: int) -> None:
        """Remove the next entries."""
        for _ in range(count):
            entry = self.entries.popleft()
            self.position = entry.position
            self.memory_bytes -= entry.size_bytes + ENTRY_MEMORY_BYTES


@attrs.define(eq=False)
class SegmentDraft:
    """A new segment, which a restart ignores until its image is complete.

    Attributes:
        image: what it begins with.
        image_bytes: at least the size of that on disk.
        backlog: the entries after the image.
        contents: the rest of the image; None until the file is created.
    """

    image: Image
    image_bytes: int
    backlog: SegmentBacklog
    contents: Iterator[bytes] | None = None

    @classmethod
    def of(cls, image: Image, *, defers_last: bool = False) -> SegmentDraft:
        """Return the draft of an image, whose last entry may be queued instead."""
        entries = [*image.entries]
        deferred = [entries.pop()] if defers_last else []
        backlog = SegmentBacklog(entries[-1].position if entries else image.position)
        for entry in deferred:
            backlog.add(entry)
        image_bytes = image.table.memory_bytes + sum(map(_disk_bytes, entries)) + HEADS_BYTES
        return cls(attrs.evolve(image, entries=entries), image_bytes, backlog)


def take_contents(contents: Iterable[bytes], enough_bytes: int) -> list[bytes]:
    """Return the next frame contents of an iterator, until they have this size."""
    taken: list[bytes] = []
    for content in contents:
        taken.append(content)
        if (enough_bytes := enough_bytes - len(content)) <= 0:
            break
    return taken


def _disk_bytes(entry: LogEntry) -> int:
    return entry.size_bytes + CHUNK_FRAME_BYTES * (len(entry.chunks) or 1)

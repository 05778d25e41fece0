"""Divides the copy of a database into parts, for an owner that cannot catch up from the entries.

A copy proceeds in **stages**. Each takes a new image, and sends the changes since the last stage
to the rows that the receiver has, and then some further rows. So the leader keeps only one stage's
rows and entries, each written byte is sent at most once, and the copy ends at any fill level if the
link is faster than the writes.

Invariant: after a stage, the receiver has exactly the rows below `_next_key` at `position`.

Example: stage 1 sends the rows a to f as of entry 10. Entries 11 and 12 change c and x. Stage 2
sends the change of c, and the rows g to z as of entry 12. The receiver installs them at entry 12.
"""

from collections.abc import Generator, Iterable, Iterator
from typing import Final

import attrs
import msgpack

from cluster.core.log.entries import START, Image, LogEntry
from cluster.core.log.messages import EntryPiece, LogCopy, LogStatus, pieces_of

SKIPPED_SHARE: Final = 8
"""A chunk counts as at least this share of its size, which bounds the work of filtering."""


@attrs.define
class CopyContent:
    """The fields of one `LogCopy`, and about how many bytes they have."""

    changes: list[bytes] = attrs.Factory(list)
    leaves: list[bytes] = attrs.Factory(list)
    pieces: list[EntryPiece] = attrs.Factory(list)
    is_last: bool = False
    size_bytes: int = 0


class OutgoingCopy:
    """See the module.

    Attributes:
        position: of the image of the present stage.
        part: the last one that was sent.
    """

    def __init__(self, part_bytes: int) -> None:
        self._part_bytes: Final = part_bytes
        self.position = START
        self.part: LogCopy | None = None
        self._next_key = b""
        self._contents: Iterator[CopyContent] = iter(())

    def begin_stage(self, image: Image, entries: Iterable[LogEntry], bytes_max: float) -> None:
        """Continue with an image, which this changes, and the entries after `position`."""
        image.table.delete_range(b"", self._next_key)
        leaves, has_all = image.table.take_leaves(), image.table.size_bytes <= bytes_max
        if not has_all:  # the other leaves must not stay in memory
            leaves = iter([*_first(leaves, bytes_max)])
        chunks = [x for each in entries if each.position <= image.position for x in each.chunks]
        self.position = image.position
        self._contents = self._stage(chunks, leaves, image.entries if has_all else None, bytes_max)

    def _stage(
        self,
        chunks: Iterable[bytes],
        leaves: Iterator[bytes],
        last_entries: Iterable[LogEntry] | None,
        bytes_left: float,
    ) -> Iterator[CopyContent]:
        """Yield the parts of a stage. With `last_entries`, the leaves are all that remain."""
        content = CopyContent()
        for chunk in chunks:
            kept = _below(chunk, self._next_key)
            content.changes.append(kept)
            content.size_bytes += (size_bytes := max(len(kept), len(chunk) // SKIPPED_SHARE))
            bytes_left -= size_bytes
            content = yield from self._yield_if_full(content)
        leaf = b""
        for leaf in _first(leaves, bytes_left):
            content.leaves.append(leaf)
            content.size_bytes += len(leaf)
            content = yield from self._yield_if_full(content)
        if leaf:
            self._next_key = max(msgpack.unpackb(leaf)) + b"\0"
        if last_entries is not None and next(leaves, None) is None:
            for piece in pieces_of(last_entries):
                content.pieces.append(piece)
                content.size_bytes += len(piece.chunk)
                content = yield from self._yield_if_full(content)
            content.is_last = True
        if content.size_bytes or content.is_last:
            yield content

    def _yield_if_full(self, content: CopyContent) -> Generator[CopyContent, None, CopyContent]:
        if content.size_bytes < self._part_bytes:
            return content
        yield content
        return CopyContent()

    def take(self) -> CopyContent | None:
        """Return the content of the next part; None if the stage is over."""
        return next(self._contents, None)

    def has_arrived(self, status: LogStatus) -> bool:
        """Whether an owner has all parts that were sent."""
        return self.part is None or status.copied == (self.part.first, self.part.at + 1)

    def can_continue(self, status: LogStatus) -> bool:
        """Whether an owner lacks further parts, and still has the earlier ones."""
        if (part := self.part) is None:
            return True
        is_dropped = part.life != status.life or (part.at and not status.copied[0])
        return not (is_dropped or (part.is_last and self.has_arrived(status)))


def _first(leaves: Iterator[bytes], bytes_max: float) -> Iterator[bytes]:
    """Yield leaves until they have more than this size, and at least one."""
    for leaf in leaves:
        yield leaf
        if (bytes_max := bytes_max - len(leaf)) < 0:
            return


def _below(chunk: bytes, key: bytes) -> bytes:
    """Return a chunk without its rows from a key on."""
    if type(rows := msgpack.unpackb(chunk)) is not dict:
        return chunk
    return bytes(msgpack.packb({each: value for each, value in rows.items() if each < key}))

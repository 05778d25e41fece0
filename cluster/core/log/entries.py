"""The entries of a log."""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import attrs

from cluster.core.log.table import RowTable


class Position(NamedTuple):
    """Identifies an entry, and with it all entries before it. Later ones compare higher."""

    term: int
    index: int  # type: ignore[assignment]  # it hides the method of tuples


START: Final = Position(0, 0)
"""The position of a log without entries."""


class LogGap(NamedTuple):
    """A takeover: the first entry of `term` follows `after`, so the log has none in between."""

    after: Position
    term: int


def is_skipped(position: Position, gaps: Iterable[LogGap]) -> bool:
    """Whether a log with these gaps cannot have the entry at a position."""
    return any(after < position and position.term < term for after, term in gaps)


@attrs.define
class LogEntry:
    """The changes of one commit. They take effect together or not at all.

    Attributes:
        previous: the position that it follows.
        position: its own position.
        committed: the highest index that its leader knew to be committed when it made the entry.
        chunks: its changes, in parts that each take at most a few milliseconds to apply.
        size_bytes: of these chunks.
    """

    previous: Position
    position: Position
    committed: int
    chunks: Sequence[bytes]
    size_bytes: int = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self.size_bytes = sum(map(len, self.chunks))


@attrs.frozen
class Image:
    """A whole log: the committed rows, and the entries after them.

    Attributes:
        origin: the term in which the database was created. Logs of different origins are unrelated.
        position: of the last entry that `table` includes. It may also include a part of the next.
        table: a copy, which belongs to the receiver of the image.
        entries: all later ones.
    """

    origin: int
    position: Position
    table: RowTable
    entries: Sequence[LogEntry] = ()

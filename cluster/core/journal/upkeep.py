"""Decides when the whole table is saved again, and which segments can be deleted.

A segment ends at `SEGMENT_BYTES`. The states in it are replaced by later ones, so the journal grows
while the table does not. Before it could outgrow `LIMIT`, all partitions are saved again, some in
each turn. After that, every state that counts is in the segments since then.

**The oldest segment is deleted first**, and none before the new states are on the disk. If a crash
interrupts that, the states in the remaining old segments are void, since newer segments mark each
partition that was saved again. Any other order could leave a gap, and a journal with a gap is taken
for damaged.
"""

from collections.abc import Iterable
from typing import Final, Protocol

SEGMENT_BYTES: Final = 64 << 20

LIMIT: Final = 2.35
"""The journal may be this many times as large as the table, while both the old and the new segments
are there. Headers of frames and records, and the changes of a turn, come on top of that."""

SMALL_BYTES: Final = 4 << 20
"""A journal that is no larger than this is left alone."""

AGAIN_RECORDS: Final = 20_000
AGAIN_BYTES: Final = 8 << 20
"""How much is saved again in each turn, at least: so many records, or fewer if they are larger than
these bytes."""

AGAIN_PARTITIONS: Final = 20_000
"""Most partitions that are saved again in a turn, since empty ones take time, too."""

AGAIN_BY_CHANGED: Final = 5
"""At least this many times as many records are saved again in each turn as have changed. So changes
meanwhile add no more than a fifth of the table to the journal."""


def saved_at_once(records: int, table_bytes: int, changed: int) -> int:
    """Return how many records to save again in a turn.

    Args:
        records: number of records in the table.
        table_bytes: size of their keys and records.
        changed: number of keys that the turn saves anyway.
    """
    few = min(AGAIN_RECORDS, AGAIN_BYTES * records // max(1, table_bytes))
    return max(1, few, AGAIN_BY_CHANGED * changed)


class Sizes(Protocol):
    """The number of records in each partition of a table."""

    @property
    def partitions(self) -> int:
        """Number of partitions."""

    def size_of(self, partition: int) -> int:
        """Number of records in a partition."""


class Upkeep:
    """The segments of one journal, and how far it has been saved again."""

    def __init__(self, sizes: Iterable[tuple[int, int]] = ()) -> None:
        """Start with the segments that are there, given by their numbers and bytes."""
        self.sizes: Final[dict[int, int]] = dict(sorted(sizes))
        self._next: int | None = None
        """The next partition to save again; None if that is not under way."""
        self._first = 0
        """The segment in which that began."""

    @property
    def bytes(self) -> int:
        """Size of all segments."""
        return sum(self.sizes.values())

    @property
    def is_under_way(self) -> bool:
        """Whether the journal is being saved again."""
        return self._next is not None

    def is_full(self, number: int) -> bool:
        """Whether a segment is so large that the next one should begin."""
        return self.sizes[number] >= SEGMENT_BYTES

    def is_due(
        self, records: int, table_bytes: int, changed: int, *, is_full: bool = False
    ) -> bool:
        """Whether the journal should be saved again now; see `saved_at_once`.

        On a disk that `is_full` it should once most keys have changed, as when they were deleted:
        that takes little more room than the changes do, and frees all the rest.
        """
        if self.is_under_way:
            return False
        if is_full and 2 * changed > records and self.bytes > table_bytes:
            return True
        if self.bytes <= SMALL_BYTES:
            return False
        meanwhile = changed / saved_at_once(records, table_bytes, changed)
        to_write = table_bytes * (1 + meanwhile + changed / max(1, records))
        return self.bytes + to_write > LIMIT * table_bytes

    def begin(self, number: int, done: int = 0) -> None:
        """Begin to save everything again, in this segment, which has to be a new one.

        Args:
            number: of the segment.
            done: partitions that are saved in this turn anyway.
        """
        self._next, self._first = done, number

    def next_partitions(self, table: Sizes, records: int) -> list[int]:
        """Return the partitions to save again in this turn.

        Args:
            table: the table that is saved.
            records: how many records to save again; see `saved_at_once`.
        """
        if self._next is None:
            return []
        found: list[int] = []
        left = records
        while left > 0 and self._next < table.partitions and len(found) < AGAIN_PARTITIONS:
            found.append(self._next)
            left -= table.size_of(self._next)
            self._next += 1
        return found

    def obsolete(self, partitions: int) -> list[int]:
        """Return the segments to delete, in this order, if everything has been saved again.

        Call it once the states of the turn are on the disk.
        """
        if self._next is None or self._next < partitions:
            return []
        self._next = None
        return [number for number in self.sizes if number < self._first]

    def deleted(self, number: int) -> None:
        """Note that a segment was deleted."""
        del self.sizes[number]

"""Decides when the whole table is saved again, and which segments can be deleted.

A segment ends at `SEGMENT_BYTES`. The states in it are replaced by later ones, so the journal grows
while the table does not. Before it could outgrow `LIMIT`, all partitions are saved again, some in
each flush. After that, every state that counts is in the segments since then.

**The oldest segment is deleted first**, and none before the new states are on the disk. If a crash
interrupts that, the states in the remaining old segments are void, since newer segments mark each
partition that was saved again. Any other order could leave a gap, and a journal with a gap is taken
for damaged.
"""

from typing import Final, Protocol

import attrs

from cluster.core.journal.flushes import ChangesSaved

SEGMENT_BYTES: Final = 64 << 20

LIMIT: Final = 2.35
"""The journal may be this many times as large as the table, while both the old and the new segments
are there. Headers of frames and records, and the changes of a flush, come on top of that."""

SMALL_BYTES: Final = 4 << 20
"""A journal that is no larger than this is left alone."""

SPARE: Final = 4
SPARE_BYTES_MAX: Final = 256 << 20
"""While ordered databases are written, it may take so many times the table more, up to these bytes.
They replace pages all the time, and within `LIMIT` each byte of that makes it save three again."""

AGAIN_RECORDS: Final = 20_000
AGAIN_BYTES: Final = 8 << 20
"""How much is saved again in each flush, at least: so many records, or fewer if they are larger
than these bytes."""

AGAIN_PARTITIONS: Final = 20_000
"""Most partitions that are saved again in a flush, since empty ones take time, too."""

AGAIN_BY_CHANGED: Final = 5
"""At least this many times as many records are saved again in each flush as have changed. So
changes meanwhile add no more than a fifth of the table to the journal."""


def saved_at_once(records: int, table_bytes: int, changed: int) -> int:
    """Return how many records to save again in a flush.

    Args:
        records: number of records in the table.
        table_bytes: size of their keys and records.
        changed: number of keys that the flush saves anyway.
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


def is_due(
    journal_bytes: int,
    records: int,
    table_bytes: int,
    changed: int,
    *,
    is_full: bool = False,
    is_busy: bool = False,
) -> bool:
    """Whether the journal should be saved again now; see `saved_at_once`.

    On a disk that `is_full` it should once most keys have changed, as when they were deleted: that
    takes little more room than the changes do, and frees all the rest. For `is_busy`, see `SPARE`.
    """
    if is_full and 2 * changed > records and journal_bytes > table_bytes:
        return True
    if journal_bytes <= SMALL_BYTES:
        return False
    # The changes that come while the table is saved again, as a share of the table.
    meanwhile = changed / saved_at_once(records, table_bytes, changed)
    to_write = table_bytes * (1 + meanwhile + changed / max(1, records))
    spare_bytes = min(SPARE * table_bytes, SPARE_BYTES_MAX) if is_busy and not is_full else 0
    return journal_bytes + to_write > LIMIT * table_bytes + spare_bytes


def next_partitions(table: Sizes, first: int, records: int) -> range:
    """Return the partitions from `first` on that hold so many records; see `saved_at_once`."""
    end = first
    while records > 0 and end < min(table.partitions, first + AGAIN_PARTITIONS):
        records -= table.size_of(end)
        end += 1
    return range(first, end)


@attrs.define(eq=False)
class Upkeep:
    """The segments of one journal. Its actor owns this, and finds it again after a crash.

    Attributes:
        sizes: bytes by number of the segment, ascending.
        last: number of the last segment; 0: there is none.
        last_bytes: how much of it is readable and known to be on the disk.
        again_from: the next partition to save again; None if that is not under way.
        again_in: the segment in which that began.
        is_incomplete: see `BeginTurn`.
        has_quarantined: see `BeginTurn`.
        end_ms: the latest wall clock in a frame of this boot; 0 until a replica is complete.
        aside: segments that are renamed in place of being deleted, with their endings.
        quarantined_bytes: size of the quarantined files.
        has_void_journal: whether the journal of void replicas is quarantined.
        has_ordered: whether records of ordered databases were loaded or saved in this boot.
        saved: the last report.
    """

    sizes: dict[int, int]
    last: int = 0
    last_bytes: int = 0
    again_from: int | None = None
    again_in: int = 0
    is_incomplete: bool = False
    has_quarantined: bool = False
    end_ms: int = 0
    aside: dict[int, str] = attrs.field(factory=dict)
    quarantined_bytes: int = 0
    has_void_journal: bool = False
    has_ordered: bool = False
    saved: ChangesSaved = attrs.field(factory=ChangesSaved)

    @property
    def bytes(self) -> int:
        """Size of all segments."""
        return sum(self.sizes.values())

    def is_full(self, number: int) -> bool:
        """Whether a segment is so large that the next one should begin."""
        return self.sizes[number] >= SEGMENT_BYTES

    def obsolete(self, partitions: int) -> list[int]:
        """Return the segments to delete, in this order, if everything has been saved again.

        Call it once the states of the flush are on the disk.
        """
        if self.again_from is None or self.again_from < partitions:
            return []
        self.again_from = None
        return [number for number in self.sizes if number < self.again_in]

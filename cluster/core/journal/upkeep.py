"""Compaction: decides when to rewrite the whole table, and which segments can be deleted.

A segment ends at `SEGMENT_BYTES`. Overwritten records stay in the segments, so the journal grows
even if the table does not. Before the journal can exceed `LIMIT`, all partitions are rewritten, a
few in each flush. After that, the segments from before the compaction are no longer needed.

**The oldest segment is deleted first**, and only once the rewritten table is on disk. If a crash
interrupts the deletion, the remaining old segments are harmless, because the newer ones mark each
rewritten partition as dropped. Any other order could leave a gap, which replay treats as damage.
"""

from math import inf
from typing import Final, Protocol

import attrs

from cluster.core.journal.disk_space import DiskUse
from cluster.core.journal.flushes import BeginTurn, ChangesSaved

SEGMENT_BYTES: Final = 64 << 20

LIMIT: Final = 2.35
"""Maximum journal size as a multiple of the table size, including both old and new segments during
a compaction. The changes in one flush are extra."""

SMALL_BYTES: Final = 4 << 20
SMALL_SHARE: Final = 128
"""A journal is not compacted while it is within both that size and this share of its disk."""

RECORD_BYTES: Final = 5
PARTITION_BYTES: Final = 64
"""The headers that a compaction writes for each record, and for each partition."""

TIGHT: Final = 1.3
GARBAGE_SHARE: Final = 8
"""With less free space than `TIGHT` times what a compaction writes, it begins as soon as it would
free the table size divided by `GARBAGE_SHARE`."""

AGAIN_RECORDS: Final = 20_000
AGAIN_BYTES: Final = 8 << 20
"""Minimum amount to compact per flush: `AGAIN_RECORDS` or `AGAIN_BYTES`, whichever is less."""

AGAIN_PARTITIONS: Final = 20_000
"""Maximum number of partitions to compact per flush, because even empty ones take time."""

AGAIN_BY_CHANGED: Final = 5
"""Each flush compacts at least this many records per changed record. Changes during a compaction
therefore add at most a fifth of the table size to the journal."""


def saved_at_once(records: int, table_bytes: int, changed: int) -> int:
    """Return how many records to compact in one flush.

    Args:
        records: number of records in the table.
        table_bytes: total size of the keys and records.
        changed: number of changed keys that the flush saves anyway.
    """
    few = min(AGAIN_RECORDS, AGAIN_BYTES * records // max(1, table_bytes))
    return max(1, few, AGAIN_BY_CHANGED * changed)


class Sizes(Protocol):
    """The number of records in each partition of a table."""

    @property
    def partitions(self) -> int:
        """Number of partitions."""

    def size_of(self, partition: int) -> int:
        """Return the number of records in a partition."""


def is_due(asked: BeginTurn, records: int, table_bytes: int, changed: int, pace: int = 0) -> bool:
    """Return whether to start a compaction now. See `saved_at_once` for the arguments.

    `pace` replaces `changed` for the following flushes, if it is higher.
    """
    journal_bytes = asked.journal_bytes
    if journal_bytes <= min(SMALL_BYTES, asked.disk.size_bytes // SMALL_SHARE):
        return False
    # The changes expected during the compaction, as a fraction of the table.
    pace = max(pace, changed)
    meanwhile = pace / saved_at_once(records, table_bytes, pace)
    to_write = table_bytes * (1 + meanwhile + changed / max(1, records))
    is_worthwhile = journal_bytes - table_bytes > table_bytes // GARBAGE_SHARE
    if is_worthwhile and asked.free_bytes < TIGHT * to_write:
        return True
    return journal_bytes + to_write > LIMIT * table_bytes


def next_partitions(table: Sizes, first: int, records: int) -> range:
    """Return the partitions to compact next: enough from `first` on to hold `records` records."""
    end = first
    while records > 0 and end < min(table.partitions, first + AGAIN_PARTITIONS):
        records -= table.size_of(end)
        end += 1
    return range(first, end)


@attrs.frozen
class OtherSeries:
    """The state of segments beside the journal, which its status and metrics include.

    Attributes:
        quarantined_bytes: of the files that it has quarantined since the node started.
        failure: why it cannot be saved, if so; `remedy` says what to do.
    """

    size_bytes: int = 0
    quarantined_bytes: int = 0
    failure: str = ""
    remedy: str = ""


@attrs.define(eq=False)
class Upkeep:
    """Tracks the segments of one journal. This state survives a crash of the journal actor.

    Attributes:
        sizes: the size in bytes of each segment, by ascending segment number.
        last: number of the last segment; 0 if there is none.
        last_bytes: how much of the last segment is readable and known to be on disk.
        unproven_from: where the loaded bytes begin whose sync may have failed; None once rewritten.
        again_from: the next partition to compact; None if no compaction is in progress.
        again_in: the segment in which the compaction began.
        is_incomplete: see `BeginTurn`.
        has_quarantined: see `BeginTurn`.
        end_ms: the latest wall clock in a frame of this boot; 0 until a replica is complete.
        aside: segments to quarantine instead of deleting them, with their file name suffixes.
        quarantined_bytes: size of the quarantined files.
        has_void_journal: whether the journal from before the node became void is in quarantine.
        saved: the last report.
        others: the other series on the disk, by database.
        others_unsaved_since: the time of their oldest unsaved change; `inf` while they keep up.
        disk: the last measurement of the disk.
    """

    sizes: dict[int, int]
    last: int = 0
    last_bytes: int = 0
    unproven_from: int | None = None
    again_from: int | None = None
    again_in: int = 0
    is_incomplete: bool = False
    has_quarantined: bool = False
    end_ms: int = 0
    aside: dict[int, str] = attrs.field(factory=dict)
    quarantined_bytes: int = 0
    has_void_journal: bool = False
    saved: ChangesSaved = attrs.field(factory=ChangesSaved)
    others: dict[int, OtherSeries] = attrs.field(factory=dict)
    others_unsaved_since: float = inf
    disk: DiskUse = attrs.field(factory=DiskUse)

    @property
    def bytes(self) -> int:
        """Total size of all segments."""
        return sum(self.sizes.values())

    @property
    def total_bytes(self) -> int:
        """Like `bytes`, but with the other series."""
        return self.bytes + sum(each.size_bytes for each in self.others.values())

    def note_other(self, database: int, state: OtherSeries) -> None:
        """Take the state of the log of an ordered database."""
        before, self.others[database] = self.others.get(database, OtherSeries()), state
        self.quarantined_bytes += state.quarantined_bytes - before.quarantined_bytes

    def is_full(self, number: int) -> bool:
        """Return whether a segment has reached its maximum size."""
        return self.sizes[number] >= SEGMENT_BYTES

    def obsolete(self, partitions: int) -> list[int]:
        """End a finished compaction, and return the segments to delete, oldest first.

        Returns [] if no compaction has finished. Call this only once the flush is on disk.
        """
        if self.again_from is None or self.again_from < partitions:
            return []
        self.again_from = None
        return [number for number in self.sizes if number < self.again_in]

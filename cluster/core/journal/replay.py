"""Replays the journal: rebuilds the table by applying the saved states in order.

Each saved state replaces the previous one for its key, and a dropped partition starts empty. The
result is what the node held when the last frame was written. It belongs to the ring of that time,
and `owners.local_replicas` decides which replicas remain valid in a later ring.

Everything before a damaged frame is discarded. The frame may have held a delete that all other
owners have since purged, so the deleted value would come back. Later frames are still applied, and
the node pulls the rest from the other owners, as after a restart without a disk.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from cluster.core.journal.loaded_limit import LoadedLimit
from cluster.core.owners.peer_journals import NO_POSITION, JournalPosition
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Portion
from cluster.core.types import (
    COUNTER_BITS,
    JOURNAL_BOOTS_MAX,
    BootId,
    CoreError,
    NodeId,
    Stamp,
    hash_of,
    partition_shift,
)

RESTORED_AT_ONCE: Final = 1_000
"""Records to restore before yielding, which is about 1 ms of work. Partitions are never split."""

FLUSH_FRAMES_MAX: Final = 32
"""Maximum number of frames to buffer until their flush ends. A flush may contain the whole
table."""


class InvalidEntryError(CoreError):
    """Raised for a readable frame with invalid content."""


@attrs.frozen(kw_only=True)
class SegmentHead:
    """The first frame of a segment.

    Attributes:
        number: the segment number. Segments are numbered consecutively.
        cluster: name of the cluster.
        node_id: the node that wrote the segment.
        boot: that node's boot.
        partitions: number of partitions in the ring.
        before_bytes: readable size of the previous segment when this one was started.
        boots: the earlier boots that used the journal, in ascending order.
        ends_ms: the time of the last write in each of those boots; empty up to release 0.5.0.
        is_strict: whether this boot acknowledges writes only once they are on disk.
    """

    number: int
    cluster: str
    node_id: NodeId
    boot: BootId
    partitions: int
    before_bytes: int
    boots: Sequence[BootId] = ()
    ends_ms: Sequence[int] = ()
    is_strict: bool = False


@attrs.frozen(kw_only=True)
class Moment:
    """The node state that a frame stores in addition to its records.

    Attributes:
        wall_ms: wall clock when the frame was written, but never less than in an earlier frame. In
            each boot it advances only once a replica is complete; see `peer_journals`.
        clock: the highest clock reading that the node had issued or seen.
        ring: the node's ring, in the format of `RingSpec.as_wire`; empty if none or unchanged.
        is_last: whether the journal contains everything that the node has acknowledged, or will
            acknowledge before the next frame. This usually marks the last frame of a boot.
        known_boots: peers' boots and journal positions (`saved_rows`); empty if none or unchanged.
        goes_on: whether the next frame belongs to the same flush. Flushes are applied atomically,
            because a partial one could drop a partition without restoring its records.
        began_ms: wall clock when the flush began. The flush includes all earlier changes.
        state: the result of `SavedState.as_rows`; empty if unchanged.
        ceiling: a clock reading that lock tokens stay below until the next ceiling is on disk; 0 if
            unchanged. It applies even if its flush is incomplete.
        aside: the numbers and file name suffixes of earlier segments that await quarantine.
        position: the `JournalPosition` of the flush; empty up to release 0.6.0.
    """

    wall_ms: int = 0
    clock: int = 0
    ring: Sequence[Any] = ()
    is_last: bool = False
    known_boots: Sequence[Any] = ()
    goes_on: bool = False
    began_ms: int = 0
    state: Sequence[Any] = ()
    ceiling: int = 0
    aside: Sequence[tuple[int, str]] = ()
    position: Sequence[int] = ()


class Replay:
    """A node's state, built from the part of its journal that has been read so far.

    Attributes:
        ring: the last ring; empty if there was none.
        clock: the highest clock reading.
        boots: the boots that used the journal, in ascending order.
        known_boots: boots of other nodes; see `Moment`.
        position: the position of the last flush.
        wall_ms: wall clock of the last frame.
        is_closed: whether every acknowledged write is present; see `Moment.is_last`.
        is_strict: whether the last boot acknowledged writes only once they were on disk.
        saved_ms: the wall clock time up to which all changes are present.
        state: the last `Moment.state`; empty if the journal's release did not save it.
        ceiling: the highest `Moment.ceiling`.
        aside: the last `Moment.aside`.
        is_whole: False if any needed part of the journal is damaged or missing.
        retired: ballots of retired registers by key.
        watermarks: eviction watermarks by partition.
        limit: evicts records that do not fit; None to load all records.
    """

    def __init__(self, partitions: int, limit: LoadedLimit | None = None) -> None:
        self.limit: Final = limit
        self._shift: Final = partition_shift(partitions)
        self._records: list[dict[bytes, bytes]] = [{} for _ in range(partitions)]
        self.retired: dict[bytes, Stamp] = {}
        self.watermarks: dict[int, bytes] = {}
        self.ring: Sequence[Any] = ()
        self.clock = 0
        self.boots: list[BootId] = []
        self._ends_ms: Final[dict[BootId, int]] = {}
        self.known_boots: Sequence[Any] = ()
        self.position = NO_POSITION
        self.wall_ms = 0
        self.is_closed = self.is_strict = False
        self.saved_ms = 0
        self.state: Sequence[Any] = ()
        self.ceiling = 0
        self.aside: Sequence[tuple[int, str]] = ()
        self.is_whole = True
        self._flush: list[Portion] = []
        """The buffered portions of a flush whose last frame has not been read yet."""
        self._complete: dict[int, int] = {}
        """The partitions that need no older segments, each with the last one that rewrites it."""
        self._segment = 0
        self.is_frame_needed = True
        """Whether the last frame counts even if no further one follows."""

    @property
    def boot(self) -> BootId:
        """The latest boot that used the journal; 0 if no segment is readable."""
        return self.boots[-1] if self.boots else 0

    @property
    def end_ms(self) -> int:
        """The time of the last write to the journal, even if the wall clock was set back."""
        return max(self.wall_ms, self.clock >> COUNTER_BITS)

    @property
    def ends_ms(self) -> list[int]:
        """The time of the last write in each of `boots`, or `end_ms` where that is unknown."""
        return [self._ends_ms.get(boot, self.end_ms) for boot in self.boots]

    def begin(self, head: SegmentHead) -> None:
        """Start a segment and discard any incomplete flush.

        The node ran after any earlier clean shutdown, so only a strict journal remains closed.
        """
        self._flush, self._segment, self.is_frame_needed = [], head.number, True
        # Keep the first boot and the latest ones, `JOURNAL_BOOTS_MAX` in all.
        first, *others = sorted({*self.boots, *head.boots, head.boot})
        self.boots = [first, *others[1 - JOURNAL_BOOTS_MAX :]]
        self._ends_ms.update(zip(head.boots, head.ends_ms, strict=False))
        self.is_strict = head.is_strict
        self.is_closed = self.is_closed and head.is_strict

    def damaged(self) -> None:
        """Discard all records read so far, because the damaged part may have replaced them."""
        self._records = [{} for _ in self._records]
        self.retired, self.watermarks, self._flush = {}, {}, []
        if self.limit is not None:
            for partition in range(len(self._records)):
                self.limit.forget(partition)
        self._complete.clear()
        self.is_whole = self.is_closed = False

    def end(self, first: int) -> None:
        """Finish a pass over the journal, whose oldest segment has the number `first`.

        Damage and missing segments do not count if every partition was rewritten since.
        """
        if len(self._complete) == len(self._records):
            self.is_whole = True
        elif first > 1:
            self.is_whole = self.is_closed = False
        if self.limit is not None:
            self._records = self.limit.end_pass(self._records)

    def last_compaction(self) -> tuple[int, int]:
        """Return the segment in which it began, or 0, and the first partition that it lacks."""
        began, count = self._complete.get(0, 0), len(self._records)
        return began, next((x for x in range(count) if self._complete.get(x, 0) < began), count)

    @property
    def needs_another_pass(self) -> bool:
        """Whether `limit` has deferred partitions to another pass. Valid after `end`."""
        return self.limit is not None and bool(self.limit.loading)

    def apply(self, moment: Moment, portion: Portion) -> None:
        """Buffer the next frame, and apply its flush if this frame completes it."""
        self._flush.append(portion)
        self.ceiling = max(self.ceiling, moment.ceiling)
        self.is_frame_needed = bool(moment.ceiling) or not moment.goes_on
        if moment.goes_on:
            return
        self.wall_ms, self.is_closed = moment.wall_ms or self.wall_ms, moment.is_last
        self.clock = max(self.clock, moment.clock)
        self.saved_ms, self.aside = moment.began_ms or self.wall_ms, moment.aside
        # Older releases neither set `began_ms` nor keep the state up to date, so discard it.
        self.state = moment.state or (self.state if moment.began_ms else ())
        self.ring = moment.ring or self.ring
        self.known_boots = moment.known_boots or self.known_boots
        self.position = JournalPosition(*moment.position or (self.boot, 0))
        self.settle_flush(is_complete=True)

    @property
    def is_flush_long(self) -> bool:
        """Whether too many frames of the current flush are buffered; see `settle_flush`."""
        return len(self._flush) >= FLUSH_FRAMES_MAX

    def settle_flush(self, *, is_complete: bool) -> None:
        """Apply the buffered frames if their flush is known to be complete, or discard them."""
        flush, self._flush = self._flush, []
        if is_complete:
            for each in flush:
                self._take(each)

    def _take(self, portion: Portion) -> None:
        """Apply the changes in one frame. An empty record removes its key."""
        for partition in portion.dropped:
            self._drop(partition)
        records, shift = self._records, self._shift
        hashes = map(hash_of, portion.keys)
        loading = range(len(records)) if self.limit is None else self.limit.loading
        for key, record, hashed in zip(portion.keys, portion.records, hashes, strict=True):
            partition = hashed >> shift
            if not record:
                records[partition].pop(key, None)
            elif partition in loading:
                records[partition][key] = record
        if self.retired:
            for key in portion.keys:
                self.retired.pop(key, None)
        self.retired.update(portion.retired)
        self.watermarks.update(portion.watermarks)
        if self.limit is not None:
            self.limit.note_added(portion.keys, portion.records, records)

    def _drop(self, partition: int) -> None:
        if not 0 <= partition < len(self._records):
            raise InvalidEntryError(f"there is no partition {partition}")
        self._records[partition] = {}
        self._complete[partition] = self._segment
        self.watermarks.pop(partition, None)
        if self.limit is not None:
            self.limit.forget(partition)
        if self.retired:
            shift = self._shift
            self.retired = {
                key: ballot
                for key, ballot in self.retired.items()
                if hash_of(key) >> shift != partition
            }

    def restore_into(self, table: RecordTable) -> Iterator[None]:
        """Move the records into an empty table, yielding periodically.

        Expired values are included, because the clock of a machine that has just booted may be
        wrong.
        """
        restored = 0
        for partition, records in enumerate(self._records):
            if records:
                self._records[partition] = {}
                table.restore(partition, records)
                restored += len(records)
            if restored >= RESTORED_AT_ONCE:
                restored = 0
                yield

"""Replays the journal: applies its saved states in order, which restores the table as it was.

Each state replaces the earlier one of its key, and a dropped partition begins empty. So the result
is what the node held when the last frame was written. It belongs to the ring of that moment, and
`owners.local_replicas` decides which replicas still count in a later one.

After damage nothing from before may be used: the damaged frame may have held a delete that all
other owners have purged since, and the deleted value would come back. What was saved later is used.
The node then gets the rest from the other owners, as after a restart without a disk.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from cluster.core.journal.loaded_limit import LoadedLimit
from cluster.core.owners.peer_journals import NO_POSITION, JournalPosition
from cluster.core.reserved_keys import any_reserved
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
"""Records that are handed over before other tasks run, if no partition has more: about 1 ms of
work."""

FLUSH_FRAMES_MAX: Final = 32
"""Most frames that wait in memory for the end of their flush. A flush may hold the whole table."""


class InvalidEntryError(CoreError):
    """Raised for a readable frame whose content makes no sense."""


@attrs.frozen(kw_only=True)
class SegmentHead:
    """The first frame of a segment.

    Attributes:
        number: of the segment; the next one is higher by one.
        cluster: name of the cluster.
        node_id: the node that wrote it.
        boot: its boot.
        partitions: number of partitions of the ring.
        before_bytes: how much of the segment before was readable when this one was begun.
        boots: the earlier boots in which the journal was used, ascending.
        ends_ms: for each of these, until when it was written then; empty up to release 0.5.0.
        is_strict: whether nothing is acknowledged in this boot before it is on the disk.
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
    """The state of the node in one frame, apart from the states of its keys.

    Attributes:
        wall_ms: wall clock when it was written, or that of an earlier frame if that was later.
            It stands still in each boot until a replica is complete, as 0.6.0 expects.
        clock: the highest clock reading that the node had issued or seen.
        ring: the ring that the node used, as `RingSpec.as_wire` gives it; empty: none, or the
            one of the frame before.
        is_last: whether everything is saved that the node had acknowledged, or will acknowledge
            before the next frame. Mostly this is the last frame of a boot.
        known_boots: boots and journal positions of peers, see `saved_rows`; empty: none, or those
            of the frame before.
        goes_on: whether the next frame belongs to the same flush. A flush counts as a whole: a part
            of it could void a partition, and lack what the partition holds since.
        began_ms: wall clock when the flush began: it has all earlier changes.
        state: `SavedState.as_rows`; empty: those of the frame before.
        ceiling: a clock reading that the tokens of locks stay below, until the next one is on the
            disk; 0: that of the frame before. It counts even if its flush does not.
        aside: the numbers and endings of earlier segments that await quarantine.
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
    """The state of a node, as far as its journal was read.

    Attributes:
        ring: the last ring; empty if there was none.
        clock: the highest clock reading.
        boots: the boots in which the journal was used, ascending.
        known_boots: boots of other nodes; see `Moment`.
        position: that of the last flush.
        wall_ms: wall clock of the last frame.
        is_closed: whether nothing that was acknowledged is missing: see `Moment.is_last`.
        is_strict: whether the last boot acknowledged nothing before it was on the disk.
        saved_ms: wall clock up to which all changes are there.
        state: the last `Moment.state`; empty if the release that wrote the journal saves none.
        ceiling: the highest `Moment.ceiling`.
        aside: the last `Moment.aside`.
        is_whole: whether no earlier state is damaged or missing.
        has_ordered: whether any frame had a record of an ordered database.
        retired: ballots of retired registers by key.
        watermarks: eviction watermarks by partition.
        limit: evicts records that do not fit; None: all are loaded.
    """

    def __init__(self, partitions: int, limit: LoadedLimit | None = None) -> None:
        """Start with an empty table."""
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
        self.has_ordered = False
        self._flush: list[Portion] = []
        """States of a flush that is not complete yet."""
        self._complete: set[int] = set()
        """Partitions that began empty in segments read so far: they need no earlier segment."""

    @property
    def boot(self) -> BootId:
        """The latest boot in which the journal was used; 0: none is readable."""
        return self.boots[-1] if self.boots else 0

    @property
    def end_ms(self) -> int:
        """Until when the journal was written, even if the wall clock was set back meanwhile."""
        return max(self.wall_ms, self.clock >> COUNTER_BITS)

    @property
    def ends_ms(self) -> list[int]:
        """For each of `boots`, until when the journal was written then, or else its `end_ms`."""
        return [self._ends_ms.get(boot, self.end_ms) for boot in self.boots]

    def begin(self, head: SegmentHead) -> None:
        """Begin a segment; the node has run since it was closed. An incomplete flush is void."""
        self._flush = []
        # Keep the first boot and the latest ones, `JOURNAL_BOOTS_MAX` in all.
        first, *others = sorted({*self.boots, *head.boots, head.boot})
        self.boots = [first, *others[1 - JOURNAL_BOOTS_MAX :]]
        self._ends_ms.update(zip(head.boots, head.ends_ms, strict=False))
        self.is_strict = head.is_strict
        self.is_closed = self.is_closed and head.is_strict

    def damaged(self) -> None:
        """Drop all states so far: later ones of the same keys may be unreadable."""
        self._records = [{} for _ in self._records]
        self.retired, self.watermarks, self._flush = {}, {}, []
        if self.limit is not None:
            for partition in range(len(self._records)):
                self.limit.forget(partition)
        self.is_whole = self.is_closed = False

    def end(self, first: int) -> None:
        """Note that everything was read, from the segment of this number on.

        If there were earlier ones, they may be deleted only once all partitions were saved again.
        """
        if first > 1 and len(self._complete) < len(self._records):
            self.is_whole = self.is_closed = False
        if self.limit is not None:
            self._records = self.limit.end_pass(self._records)

    @property
    def needs_another_pass(self) -> bool:
        """After `end`: whether `limit` has left partitions to a further replay."""
        return self.limit is not None and bool(self.limit.loading)

    def apply(self, moment: Moment, portion: Portion) -> None:
        """Take over the states of the next frame, once its flush is complete."""
        self._flush.append(portion)
        self.ceiling = max(self.ceiling, moment.ceiling)
        if moment.goes_on:
            return
        self.wall_ms, self.is_closed = moment.wall_ms or self.wall_ms, moment.is_last
        self.clock = max(self.clock, moment.clock)
        self.saved_ms, self.aside = moment.began_ms or self.wall_ms, moment.aside
        # An earlier release, which names no beginning, has not kept the state up to date.
        self.state = moment.state or (self.state if moment.began_ms else ())
        self.ring = moment.ring or self.ring
        self.known_boots = moment.known_boots or self.known_boots
        self.position = JournalPosition(*moment.position or (self.boot, 0))
        self.settle_flush(is_complete=True)

    @property
    def is_flush_long(self) -> bool:
        """Whether too many frames wait for the end of their flush; see `settle_flush`."""
        return len(self._flush) >= FLUSH_FRAMES_MAX

    def settle_flush(self, *, is_complete: bool) -> None:
        """Apply or discard these frames, once it is known whether their flush has an end."""
        flush, self._flush = self._flush, []
        if is_complete:
            for each in flush:
                self._take(each)

    def _take(self, portion: Portion) -> None:
        """Apply the states of one frame. An empty record removes its key."""
        for partition in portion.dropped:
            self._drop(partition)
        self.has_ordered = self.has_ordered or any_reserved(portion.keys)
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
        self._complete.add(partition)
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
        """Hand the records over to an empty table; yields now and then.

        Expired values are handed over, too: the clock of a machine that has just started may be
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

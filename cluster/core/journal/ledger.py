"""The replicator's account of its disk: what has to be saved, and what is reported as saved.

It notes here which keys have changed, which costs a dict entry for each key and nothing at all
without a journal. From here it answers the questions of the journal (`flushes`).
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import attrs

from cluster.core.journal.flushes import (
    BeginTurn,
    ChangesSaved,
    ChangesToSave,
    FlushStart,
    JournalQuestion,
    VoidJournal,
)
from cluster.core.journal.loaded_limit import LoadedLimit
from cluster.core.journal.replay import Replay
from cluster.core.journal.saved_state import SavedCopies, SavedState
from cluster.core.journal.upkeep import is_due, next_partitions, saved_at_once
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.ring.cluster_ids import ClusterIds, NodePlace, SavedClusterIds, merged
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.clock import READING_BYTES, HybridClock
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Portion, Unsaved, next_portions
from cluster.core.values import BootId, NodeId

BEHIND_S: Final = 30.0
"""A journal that is further behind than this keeps owners from purging.

They purge a delete on two comparisons with every owner, more than 65 s apart. So what an owner held
at the first one is on its disk at the second one, and a purged delete cannot be undone by a crash.
If the owner has restarted in between, it has pulled the delete again (`complete_at`).
"""

BUSY_FLUSHES: Final = 120
"""Ordered databases count as written for so many flushes after a reply has waited for one."""

CEILING_MS: Final = 5_000
"""How far the ceiling is saved ahead of the clock. Copies that may have lost writes get their votes
no earlier than this after a crash; locks wait for a disk that is this far behind."""


@attrs.define(eq=False)
class JournalLedger:
    """See the module.

    Attributes:
        unsaved: the keys that the replicator has changed since they were last saved.
        found: the state read from the journal when the node started; None: there was none.
        loaded: the records read from the journal, until the replicator takes them over.
        known_boots: the boots of other nodes.
        table: the replicator's table, once there is one.
        clock: the replicator's clock.
        is_open: whether the replicator has taken over all that was found, so that flushes may
            begin.
        ring: the ring that the replicator uses, as `RingSpec.as_wire` gives it.
        copies: returns the states of the replicator's copies.
        vote: the ring keeper's last `VoteCast`; see `SavedState`.
        cluster_ids: the cluster ids of this node, and its place.
        founding: the boots of the founders of `ring`; see `SavedState`.
        next_ceiling: returns the ceiling to save now; 0 while the clock cannot be trusted.
        saved: the journal's last report.
        has_dropped: whether copies were dropped since the last flush began.
        sets_aside: whether the present segments are to be kept, since they have records that the
            node has discarded.
        void_flush: the first flush since the node last dropped its copies as void; 0: it has not.
        void_journal: returns what becomes of the journal from before that flush.
        flush: number of the last flush in which the journal began to save what has changed.
        awaited_flush: the last one that replies wait for.
        has_urgent_state: whether a vote or a report waits for the state that the next flush takes.
        is_strict: whether nothing is acknowledged before it is on the disk.
        complete_at: time at which a copy was last completed with records of other owners.
        trimmed: the partitions that did not fit into the memory when they were loaded. Their
            watermarks would evict the missing records at all owners. So they are neither given to
            these nor saved again, until recovery has discarded them or called `evict_trimmed`.
        found_bytes: the size of the journal when the node started.
    """

    unsaved: Unsaved
    found: Replay | None = None
    loaded: RecordTable | None = None
    known_boots: KnownBoots = attrs.field(factory=KnownBoots)
    table: RecordTable | None = None
    clock: HybridClock | None = None
    is_open: bool = False
    ring: Sequence[Any] = ()
    copies: Callable[[], SavedCopies] = SavedCopies
    vote: Sequence[Any] = ()
    cluster_ids: SavedClusterIds = attrs.field(factory=SavedClusterIds)
    founding: tuple[tuple[NodeId, BootId], ...] = ()
    next_ceiling: Callable[[], int] = int
    saved: ChangesSaved = attrs.field(factory=ChangesSaved)
    has_dropped: bool = False
    sets_aside: bool = False
    void_flush: int = 0
    void_journal: Callable[[], VoidJournal] = lambda: VoidJournal.KEEP
    complete_at: float = 0.0
    flush: int = 0
    awaited_flush: int = 0
    has_urgent_state: bool = False
    is_strict: bool = False
    trimmed: set[int] = attrs.field(factory=set)
    found_bytes: int = 0
    _portions: Iterator[Portion] = attrs.field(factory=lambda: iter(()))
    _asked: JournalQuestion | None = None
    _answer: ChangesToSave | None = None

    def is_behind(self, now: float) -> bool:
        """Whether the disk is so far behind the memory that no owner may purge anything."""
        return now - self.saved.at > BEHIND_S or self.saved.at <= self.complete_at

    def answer_at(self, question: JournalQuestion) -> float:
        """Return the time until which a question of the journal is kept; 0: it is answered now."""
        if isinstance(question, BeginTurn) and not self._is_flush_wanted:
            return question.answer_by
        return 0.0

    @property
    def _is_flush_wanted(self) -> bool:
        """Whether a reply, a vote or a report waits for a flush that has not begun."""
        return self.awaited_flush > self.flush or self.has_urgent_state

    def answer(self, question: JournalQuestion, now: float, wall_ms: int) -> ChangesToSave:
        """Answer a question of the journal. A flush begins only if it is wanted or due."""
        if isinstance(question, BeginTurn) and now < question.due_at and not self._is_flush_wanted:
            return ChangesToSave(question, self.next_ceiling())
        assert self.clock is not None, "the ledger is attached"
        self._asked, self._answer = question, None
        start = self._begin(question, now, wall_ms) if isinstance(question, BeginTurn) else None
        portions, has_more = next_portions(self._portions)
        current = self.next_ceiling(), self.clock.last, self.known_boots.as_rows()
        self._answer = ChangesToSave(
            question, *current, start, portions, has_more, self.has_dropped
        )
        return self._answer

    def answer_open(
        self, question: JournalQuestion, now: float, wall_ms: int
    ) -> ChangesToSave | None:
        """Answer a question that was open when the replicator ended; None if it crashed on it."""
        return self._answer if question is self._asked else self.answer(question, now, wall_ms)

    def _begin(self, asked: BeginTurn, now: float, wall_ms: int) -> FlushStart:
        """Take the unsaved keys, the partitions that are saved again, and the state, in one step.

        If all partitions are saved anyway, the earlier segments are not needed any more.
        """
        table, unsaved, boots = self.table, self.unsaved, self.known_boots
        assert table is not None, "the ledger is attached"
        unsaved.failed()  # a flush that was saved has been reported before this question
        held, retired = table.statistics(), table.retired_registers
        sizes = held.records + retired.count, held.bytes + retired.saved_bytes, len(unsaved)
        sets_aside = self.sets_aside and not asked.has_set_aside
        void = VoidJournal.SET_ASIDE if self.saved.flush < self.void_flush else self.void_journal()
        if sets_aside or void is VoidJournal.SET_ASIDE or asked.is_incomplete:
            unsaved.note_partitions(range(table.partitions))
        again_from, begins_again = asked.again_from, False
        is_busy = bool(held.reserved) and self.flush < self.awaited_flush + BUSY_FLUSHES
        journal_bytes = asked.journal_bytes - (self.found_bytes if self.trimmed else 0)
        if unsaved.partitions == table.partitions:
            again_from, begins_again = table.partitions, True
        elif again_from is None and is_due(
            journal_bytes, *sizes, is_full=asked.is_full, is_busy=is_busy
        ):
            again_from, begins_again = 0, True
        if again_from is not None:
            again = next_partitions(table, again_from, saved_at_once(*sizes))
            unsaved.note_partitions(again)
            again_from = again.stop
        unsaved.begin()
        self.flush, self.has_dropped, self._portions = (
            self.flush + 1,
            False,
            unsaved.portions(table),
        )
        self.has_urgent_state = False
        fences = tuple(boots.fences.items())
        state = SavedState(
            self.ring,
            self.copies(),
            self.vote,
            boots.changes,
            fences,
            self.cluster_ids,
            self.founding,
        )
        return FlushStart(
            self.flush, now, wall_ms, state, begins_again, again_from, sets_aside, void
        )

    def note_saved(self, report: ChangesSaved) -> None:
        """Take a report of the journal."""
        assert self.saved.flush <= report.flush <= self.flush, "reports come in order"
        self.saved = report
        if report.flush == self.flush:
            self.unsaved.saved()

    @property
    def next_saved(self) -> int:
        """The flush after which everything that the node holds now is on the disk."""
        return self.flush + 1 if len(self.unsaved) else self.flush

    def flush_of(self, keys: Sequence[bytes]) -> int:
        """The flush after which what the node holds now of these keys is on the disk."""
        if self.unsaved.is_noted(keys):
            return self.flush + 1
        return self.flush if self.unsaved.is_taken(keys) else self.saved.flush

    @property
    def ring_found(self) -> RingSpec | None:
        """The ring that this node used last; None: it had none.

        Raises:
            InvalidRingError: no release writes such a ring.
        """
        if self.found is None or not self.found.ring:
            return None
        return RingSpec.from_wire(self.found.ring)

    @property
    def vote_found(self) -> Sequence[Any]:
        """The vote on the next ring that this node cast last; empty if it does not know that."""
        found = self.found
        rows = found.state[1:2] if found is not None and found.is_whole else ()
        return rows[0] if rows else ()

    def start_at(self, node: NodeId, place: NodePlace) -> bool:
        """Take over the saved cluster ids and the founding, before any actor runs.

        Returns:
            Whether the node has moved. Then it forgets its cluster ids, and all addresses in its
            rings: see `cluster_ids`.
        """
        found = self.found
        ring = self.ring_found
        self.cluster_ids = SavedClusterIds(place)
        if found is None:
            return False
        if rows := found.state[3:]:  # journals up to 0.4.0 lack this row
            self.founding = _frozen(rows[0])
        saved = self._cluster_ids_found(found, ring, node)
        if place.continues(saved.place):
            self.cluster_ids = SavedClusterIds(place, saved.cluster_ids)
            return False
        found.ring = _without_addresses(found.ring)
        if self.vote_found:
            voted_in, promised, ballot, accepted, *_ = self.vote_found
            vote = _without_addresses(voted_in), promised, ballot, _without_addresses(accepted)
            found.state = [found.state[0], vote]
        return True

    def _cluster_ids_found(
        self, found: Replay, ring: RingSpec | None, node: NodeId
    ) -> SavedClusterIds:
        """Read the saved cluster ids. Up to 0.3.0, the members' last boots stand for them."""
        if rows := found.state[2:]:
            return SavedClusterIds.from_row(rows[0])
        if ring is None or (own := ring.member(node)) is None:
            return SavedClusterIds()
        boots = (self.known_boots.latest(member.id) for member in ring.everyone())
        return SavedClusterIds(NodePlace(own.address), merged((found.boot,), filter(None, boots)))

    def note_cluster_ids(self, address: str, cluster_ids: ClusterIds) -> None:
        """Save these cluster ids from now on, with the address that the node has bound."""
        place = attrs.evolve(self.cluster_ids.place, address=address)
        self.cluster_ids = SavedClusterIds(place, merged(self.cluster_ids.cluster_ids, cluster_ids))

    @property
    def watermark_slots(self) -> int:
        """The most watermarks that the journal has for one partition; ask before `attach`."""
        saved = () if self.found is None else self.found.watermarks.values()
        return max(map(len, saved), default=0) // READING_BYTES

    def attach(self, table: RecordTable, clock: HybridClock) -> None:
        """Restore the state `found` to an empty table and its clock, and follow their changes.

        No stamp that is made from now on is below one of an earlier boot, even if the wall clock
        was set back in between.
        """
        found, loaded = self.found, self.loaded
        if found is not None and loaded is not None:
            clock.advance_to(found.clock)
            self.vote = _frozen(self.vote_found)
            table.take_over(loaded)
            self.loaded = None
            for key, ballot in found.retired.items():
                table.recover_retired(key, ballot)
            if isinstance(table, EvictingTable):
                for partition, readings in found.watermarks.items():
                    table.restore_watermarks(partition, readings)
                if found.limit is not None:
                    self._take_trimmed(found.limit, table)
        self.table, self.clock = table, clock
        table.unsaved = self.unsaved

    def _take_trimmed(self, limit: LoadedLimit, table: EvictingTable) -> None:
        """Let watermarks stand for the records that were dropped while the journal was loaded."""
        watermarks = limit.take_watermarks()
        for partition, readings in watermarks.items():
            table.watermarks.restore(partition, readings)
        self.trimmed = set(watermarks)

    def evict_trimmed(self, now: float) -> None:
        """Let the records count as evicted that the `trimmed` partitions lack."""
        if not self.trimmed:
            return
        table = self.table
        limit = None if self.found is None else self.found.limit
        assert limit is not None, "it has trimmed them"
        assert isinstance(table, EvictingTable), "it has taken their watermarks"
        evicted = limit.evicted_in(self.trimmed)
        if evicted:  # the values must not come back after a restart with a higher limit
            self.unsaved.note_partitions(sorted(self.trimmed))
        self.trimmed.clear()
        missing = [key for key in limit.recent if table.get(key) is None]
        gone = [key for key in missing if table.watermarks.marker(key)]
        table.evictions.count += evicted - len(gone)
        for key in gone:
            table.evictions.note(key, table.watermarks.marker(key), now)
        limit.recent.clear()


def _without_addresses(ring: Sequence[Any]) -> Sequence[Any]:
    return RingSpec.from_wire(ring).without_addresses().as_wire() if ring else ()


def _frozen(row: Any) -> Any:
    return tuple(map(_frozen, row)) if isinstance(row, list) else row

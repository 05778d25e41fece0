"""The replicator's view of the journal: what must be saved, and what is reported as saved.

The ledger tracks changed keys, which costs one dict entry per key, and nothing on a node without a
journal. The replicator uses it to answer the journal actor's requests (`flushes`).
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final, Protocol

import attrs

from cluster.core.journal.flushes import (
    BeginTurn,
    ChangesSaved,
    ChangesToSave,
    FlushStart,
    JournalQuestion,
    VoidJournal,
)
from cluster.core.journal.saved_state import SavedReplicas, SavedState
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.journal.upkeep import (
    PARTITION_BYTES,
    RECORD_BYTES,
    is_due,
    next_partitions,
    saved_at_once,
)
from cluster.core.reserved_keys import PREFIX, reserved_prefix
from cluster.core.ring.cluster_ids import ClusterIds, SavedClusterIds, merged
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Portion, Unsaved, next_portions
from cluster.core.types import BootId, NodeId

BEHIND_S: Final = 30.0
"""If the journal lags by more than this, comparisons with this node no longer count.

The other owners then cannot purge, and the node becomes void if tombstones pile up.
"""

CEILING_MS: Final = 5_000
"""How far ahead of the clock a new ceiling is. After a crash, replicas may have to wait for it to
pass before they vote (`DiskRecovery.may_vote`). Locks wait for a disk that lags by this much."""


class JournalLedger:
    """Tracks unsaved changes and flushes. Other code must treat the attributes as read-only.

    Attributes:
        found: the state loaded from the journal at startup.
        table: the replicator's table.
        clock: the replicator's clock.
        is_strict: whether writes are acknowledged only once they are on disk.
        known_boots: the boots of other nodes.
        trimmed: partitions that did not fit in memory when they were loaded. Their watermarks would
            evict the missing records at all owners, so they are neither sent to other owners nor
            rewritten until recovery has discarded them or called `evict_trimmed`.
        unsaved: the keys that the replicator has changed since they were last saved.
        ring: the replicator's current ring, in the format of `RingSpec.as_wire`.
        flush: the number of the most recently started flush.
        saved: the journal's last report.
    """

    def __init__(
        self,
        found: FoundJournal,
        table: RecordTable,
        clock: HybridClock,
        *,
        is_strict: bool = False,
    ) -> None:
        """Restore the loaded state into an empty table and its clock, and track their changes."""
        self.found: Final = found
        self.table: Final = table
        self.clock: Final = clock
        self.is_strict: Final = is_strict
        self.known_boots: Final = found.known_boots
        self.trimmed: Final = found.restore(table, clock)
        self.unsaved: Final = Unsaved(table.partitions)
        table.unsaved = self.unsaved  # set last, because the restored records are already saved
        self.ring: Sequence[Any] = ()
        self.flush = 0
        self.saved = ChangesSaved(ceiling=found.ceiling)
        self._vote = found.vote
        self._cluster_ids = found.cluster_ids
        self._founding = found.founding
        self._has_dropped = False
        """Whether replicas were dropped since the last flush began."""
        self._quarantines = False
        """Whether to quarantine the existing segments, because they hold discarded records."""
        self._void_flush = 0
        """The first flush after the node last became void and dropped its replicas; 0 if never."""
        self._complete_at = 0.0
        self._awaited_flush = 0
        """The latest flush that a reply has waited for."""
        self._has_urgent_state = False
        self._state, self._state_fields = SavedState(), dict[str, Any]()
        self._portions: Iterator[Portion] = iter(())

    # ------------------------------------------------------------------ state to save

    def note_ring(self, ring: RingSpec, founding: tuple[tuple[NodeId, BootId], ...]) -> None:
        """Include this ring, and the boots of its bootstrap members, in future flushes."""
        self.ring = ring.as_wire()
        self._founding = founding

    def note_vote(self, row: Sequence[Any]) -> None:
        """Save a vote on the next ring immediately, because the ring keeper is waiting for it."""
        self._vote = row
        self.save_state_soon()

    def note_cluster_ids(self, address: str, cluster_ids: ClusterIds) -> None:
        """Include these cluster ids, and the node's bound address, in future flushes."""
        known = self._cluster_ids
        place = attrs.evolve(known.place, address=address)
        self._cluster_ids = SavedClusterIds(place, merged(known.cluster_ids, cluster_ids))

    def note_dropped(self, partitions: Sequence[int], *, quarantines: bool) -> None:
        """Note that replicas are about to be dropped, and whether to quarantine their files."""
        self._has_dropped |= bool(partitions)
        self.trimmed.difference_update(partitions)
        if quarantines and any(map(self.table.size_of, partitions)):
            self._quarantines = True

    def note_void(self) -> None:
        """Note that the void node dropped its replicas. The next flush quarantines the journal."""
        self._void_flush = self.flush + 1

    def note_completed(self, now: float) -> None:
        """Note that a pull completed a replica. The disk counts as lagging until that is saved."""
        self._complete_at = now

    def save_state_soon(self) -> None:
        """Start the next flush immediately, because a vote or a report is waiting for it."""
        self._has_urgent_state = True

    def await_flush(self, flush: int) -> None:
        """Start this flush as soon as the journal is ready, because a reply is waiting for it."""
        if flush > max(self._awaited_flush, self.saved.flush):
            self._awaited_flush = flush

    # ------------------------------------------------------------------ flushes

    def answer_at(self, question: JournalQuestion) -> float:
        """Return the time until which to hold a journal request, or 0 to answer it now."""
        if isinstance(question, BeginTurn) and not self.is_flush_wanted:
            return question.answer_by
        return 0.0

    @property
    def is_flush_wanted(self) -> bool:
        """Whether a reply, a vote or a report is waiting for a flush that has not started."""
        return self._awaited_flush > self.flush or self._has_urgent_state

    def begin_flush(
        self, asked: BeginTurn, replicas: SavedReplicas, void: VoidJournal, now: float, wall_ms: int
    ) -> FlushStart:
        """Start a flush: atomically collect the state, changed keys and partitions to compact."""
        self.unsaved.failed()  # a successful flush would have been reported before this request
        quarantines = self._quarantines and not asked.has_quarantined
        if self.saved.flush < self._void_flush:
            void = VoidJournal.QUARANTINED
        needs_all = quarantines or void is VoidJournal.QUARANTINED or asked.is_incomplete
        if needs_all:
            self.unsaved.note_partitions(range(self.table.partitions))
        compacted = self._next_to_compact(asked)
        self.unsaved.begin(compacted)
        self._portions = self.unsaved.portions(self.table)
        self.flush += 1
        self._has_dropped = False
        self._has_urgent_state = False
        fields: dict[str, Any] = {
            "ring": self.ring,
            "replicas": replicas,
            "vote": self._vote,
            "boots": self.known_boots.changes,
            "fences": tuple(self.known_boots.fences.items()),
            "cluster_ids": self._cluster_ids,
            "founding": self._founding,
        }
        if fields != self._state_fields:
            self._state, self._state_fields = SavedState(**fields), fields
        return FlushStart(self.flush, now, wall_ms, self._state, compacted, quarantines, void)

    def compacted_bytes(self) -> int:
        """Return the size that the journal would have after a compaction."""
        table, retired = self.table, self.table.retired_registers
        size_bytes = table.statistics().bytes + retired.saved_bytes
        if isinstance(table, EvictingTable):
            size_bytes += table.watermarks.saved_bytes
        return size_bytes + RECORD_BYTES * len(table) + PARTITION_BYTES * table.partitions

    def _next_to_compact(self, asked: BeginTurn) -> range:
        """Return this flush's share of a compaction, which is `range(0)` if it has none."""
        table, unsaved, start = self.table, self.unsaved, asked.again_from or 0
        if unsaved.partitions == table.partitions:  # this flush already rewrites every partition
            return range(table.partitions)
        records, table_bytes = len(table) + table.retired_registers.count, self.compacted_bytes()
        # A large record counts as several. Its size is known only once it has been saved.
        pace = max(len(unsaved), unsaved.flushed_bytes * records // table_bytes)
        is_new = asked.again_from is None
        if self.trimmed:  # only the writes of this boot justify rewriting them
            asked = attrs.evolve(asked, journal_bytes=asked.journal_bytes - self.found.size_bytes)
        if (is_new or self.trimmed) and not is_due(asked, records, table_bytes, len(unsaved), pace):
            return range(0)
        rest_bytes = table_bytes * (table.partitions - start) // table.partitions
        if rest_bytes > asked.free_bytes and (is_new or not asked.disk.usable_bytes):
            return range(0)  # it could not finish, and would take the space that deletes need
        return next_partitions(table, start, saved_at_once(records, table_bytes, pace))

    def next_changes(
        self, question: JournalQuestion, start: FlushStart | None, ceiling: int
    ) -> ChangesToSave:
        """Return the next portions of the current flush."""
        portions, has_more = next_portions(self._portions)
        return ChangesToSave(
            question,
            ceiling,
            clock=self.clock.last,
            known_boots=self.known_boots.as_rows(),
            peer_journals=self.known_boots.journals.as_rows(),
            start=start,
            portions=portions,
            has_more=has_more,
            is_void=self._has_dropped,
        )

    # ------------------------------------------------------------------ saved state

    def is_behind(self, now: float) -> bool:
        """Return whether the disk lags so far behind memory that no owner may purge."""
        return now - self.saved.at > BEHIND_S or self.saved.at <= self._complete_at

    def holds_up_quorums(self, now: float, wall_ms: int) -> bool:
        """Return whether the disk is failing, or is too slow for locks and commits."""
        if self.saved.failure:
            return True
        if self.is_strict:
            return now - self.saved.at > CEILING_MS / 1000
        return self.saved.ceiling < self.clock.read(wall_ms)

    def note_saved(self, report: ChangesSaved) -> None:
        """Process a report from the journal."""
        assert self.saved.flush <= report.flush <= self.flush, "reports come in order"
        self.saved = report
        if report.flush == self.flush:
            self.unsaved.saved()

    def awaited_by(self, keys: Sequence[bytes]) -> int | None:
        """Return the flush that an answer about these keys must wait for, if any.

        A round's keys are either all reserved or all ordinary, so only the first one is checked.
        """
        if not (self.is_strict or (keys and reserved_prefix(keys[0]) == PREFIX)):
            return None
        if self.unsaved.is_noted(keys):
            return self.flush + 1
        return self.flush if self.unsaved.is_taken(keys) else None

    def evict_trimmed(self, now: float) -> None:
        """Treat the records missing from the `trimmed` partitions as evicted."""
        if not self.trimmed:
            return
        table = self.table
        limit = None if self.found.replay is None else self.found.replay.limit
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


class ReplicasOnDisk(Protocol):
    """The information that replica recovery contributes to each flush."""

    def saved_replicas(self) -> SavedReplicas:
        """Return the states of the replicas."""

    def void_journal(self) -> VoidJournal:
        """Return what to do with the journal from before the node became void."""

    def next_ceiling(self, wall_ms: int) -> int:
        """Return the ceiling to save now, or `NO_CEILING`."""


class FlushAnswers:
    """Answers the journal's requests for the replicator, and in its place once it has stopped.

    Attributes:
        is_open: whether the replicator has adopted all loaded state, so that flushes may start.
    """

    def __init__(self, ledger: JournalLedger, replicas: ReplicasOnDisk) -> None:
        self.ledger: Final = ledger
        self.is_open = False
        self._replicas: Final = replicas
        self._asked: JournalQuestion | None = None
        self._answer: ChangesToSave | None = None

    def open(self) -> None:
        """Note that the replicator has adopted all loaded state."""
        self.is_open = True

    def answer(self, question: JournalQuestion, now: float, wall_ms: int) -> ChangesToSave:
        """Answer a request. A new flush starts only if it is due or something is waiting for it."""
        ledger, replicas = self.ledger, self._replicas
        if isinstance(question, BeginTurn) and now < question.due_at and not ledger.is_flush_wanted:
            return ChangesToSave(question, replicas.next_ceiling(wall_ms))
        self._asked, self._answer = question, None
        start = None
        if isinstance(question, BeginTurn):
            states, void = replicas.saved_replicas(), replicas.void_journal()
            start = ledger.begin_flush(question, states, void, now, wall_ms)
        self._answer = ledger.next_changes(question, start, replicas.next_ceiling(wall_ms))
        return self._answer

    def answer_open(
        self, question: JournalQuestion, now: float, wall_ms: int
    ) -> ChangesToSave | None:
        """Answer the stopped replicator's pending request; None if that request crashed it."""
        return self._answer if question is self._asked else self.answer(question, now, wall_ms)

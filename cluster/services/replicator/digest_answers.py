"""Maintains the replicator's digests, answers queries about them, and purges tombstones.

The digests of a partition form a Merkle tree with a *root* and *leaves*. During a *burst* of
writes, the digests are not updated. They become *stale* and are rebuilt later.

None of this runs on the request path. Queries are queued, and the stale digests that they need are
rebuilt in slices of about 1 ms, between other messages. Deleted and expired records are checked for
purging periodically. While few records change, no timer runs unless there are tombstones, expiring
records or retired registers.
"""

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final, TypeAlias

import attrs

from actors import Context
from cluster.core.messages.digests import DigestReply, DigestRequest, RecordsReply, RecordsRequest
from cluster.core.messages.operations import NOT_REFUSED, FailureCode
from cluster.core.owners.peer_journals import UNNUMBERED, JournalPosition
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.digest_responder import DigestResponder
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.ring import RingView
from cluster.core.storage.merkle import BURST_CHECK_S, FAN_OUT, LEAVES, root_sum
from cluster.services.messages.anti_entropy import Burst
from cluster.services.messages.replicator import (
    ComparedEqual,
    DigestQuestion,
    GetDigests,
    GetRootSums,
    PurgingStatus,
)
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.internal_messages import (
    BurstCheckDue,
    DigestQueriesDue,
    DigestRebuildDue,
    PurgeDue,
)
from cluster.services.replicator.options import ReplicatorOptions
from cluster.services.timer import AT_ONCE_S, Timer

BUILD_DELAY_S: Final = 0.01
"""Pause between rebuild slices that no query is waiting for."""

PURGE_INTERVAL_S: Final = 30.0
PURGE_SLICE: Final = 2_500
"""Records checked per purge slice. A slice takes 0.5 ms, or 1 ms if all are deleted or expired."""

SLICE_RECORDS: Final = 1_250
"""Work budget for one slice of queries or rebuilding. One unit is the cost of reading a record."""

WAITING_MAX: Final = 256
"""Queue length at which further queries from peers are refused."""

BUGGIFIED_PURGE_S: Final = 1.0

_PURGED: Final = {
    "tombstones_purged": ("tombstones_purged", "Tombstones that were purged."),
    "gone_purged": ("expired_purged", "Markers of expired records that were purged."),
}


@attrs.define
class _QueuedQuery:
    """A queued query.

    Attributes:
        asker: id of the requesting node. The answer covers the partitions that both nodes own.
        question: the request message.
        ring: digest of the requester's ring; None accepts any ring.
        answer: callback that sends the answer.
        view: the ring against which the query was last validated.
        refused: the `FailureCode` that resulted from that validation, if any.
        partitions: the partitions whose digests may still need rebuilding.
    """

    asker: str
    question: DigestRequest | RecordsRequest | GetDigests
    ring: int | None
    answer: Callable[[Any], object]
    view: RingView | None = None
    refused: int = NOT_REFUSED
    partitions: Iterator[int] | None = None


DigestTimer: TypeAlias = BurstCheckDue | DigestRebuildDue | PurgeDue | DigestQueriesDue


class DigestAnswers:
    """Digest queries, digest rebuilding and purging for the replicator's table."""

    def __init__(
        self,
        node: NodeContext,
        coordinator: Coordinator,
        links: PeerLinks,
        voting: VotingReplicas,
        options: ReplicatorOptions,
    ) -> None:
        """Start without a ring; `set_view` provides it."""
        table = coordinator.replicas.table
        settings = coordinator.settings
        self._node: Final = node
        self._time: Final = coordinator.time
        self._routes: Final = coordinator.routes
        self._table: Final = table
        self._replicas: Final = coordinator.replicas
        self._answer: Final = links.answer
        self._journal: Final = options.journal
        self._compared: dict[str, float] = {}
        """See `PurgingStatus.compared`."""
        self._baseline_bytes: dict[str, int] = {}
        """See `PurgingStatus.baseline_bytes`."""
        self._voting: Final = voting
        self._was_incomplete = True
        self._responder: Final = DigestResponder(
            settings.node_id,
            settings.boot,
            table,
            reply_bytes_max=settings.reply_bytes_max,
            recovering=lambda: voting.incomplete,
            is_behind=lambda: self._is_disk_behind() or self._is_memory_behind(),
            flushes=lambda: UNNUMBERED if self._journal is None else self._journal.saved.numbered,
            interval_ms=options.sync_interval_ms,
            purges_early=bool(settings.memory_max),
        )
        self.purge: Final = TombstoneGc(
            settings.node_id,
            table,
            coordinator.replicas.promises,
            tombstone_ttl_ms=options.tombstone_ttl_ms,
            offset_ms=coordinator.clock.offset_max_ms,
            purges_early=bool(settings.memory_max),
            is_disk_behind=self._is_disk_behind,
            is_current=coordinator.routes.is_current,
            note_floor=coordinator.routes.known_boots.journals.note_floor,
        )
        self._register_metrics()
        self._waiting: deque[_QueuedQuery] = deque()
        self._answer_timer: Final = Timer(DigestQueriesDue())
        self._burst_timer: Final = Timer(BurstCheckDue())
        self._build_timer: Final = Timer(DigestRebuildDue())
        self._purge_timer: Final = Timer(PurgeDue())

    def _register_metrics(self) -> None:
        registry = self._node.registry
        table = self._table
        registry.gauge("hypercache_dist_tombstones", "Tombstones: records of deleted keys.").follow(
            lambda: table.tombstones
        )
        registry.gauge(
            "hypercache_dist_tombstone_bytes",
            "Memory used by tombstones and expiry markers; see --tombstone-bytes-max.",
        ).follow(lambda: table.marker_bytes)
        registry.gauge(
            "hypercache_dist_registers_retired",
            "Deleted or expired LINEARIZABLE keys not yet purged.",
        ).follow(lambda: table.retired_registers.count)
        registry.follow(self.purge.counters, _PURGED)

    def set_view(self, view: RingView) -> None:
        """Switch to a new ring, keeping the purge progress of peers that still share partitions."""
        self._responder.set_view(view)
        self.purge.set_view(view, self._time.wall_ms)
        peers = filter(self._responder.shared, (each.id for each in view.everyone()))
        self._compared = {node: self._compared.get(node, 0.0) for node in peers}
        self._baseline_bytes = {
            node: self._baseline_bytes.get(node, self._table.marker_bytes)
            for node in self._compared
        }

    def ask(
        self,
        ctx: Context[DigestTimer],
        sender: str,
        question: DigestRequest | RecordsRequest,
        ring: int,
    ) -> None:
        """Queue a peer's query, unless the queue is full. `ring` is the peer's ring digest."""
        if any(each.asker == sender and each.question == question for each in self._waiting):
            return  # a resend of a query that is still queued
        if len(self._waiting) < WAITING_MAX:
            self._enqueue(ctx, _QueuedQuery(sender, question, ring, partial(self._answer, sender)))
            return
        self._answer(sender, self._responder.refuse(question, FailureCode.OVERLOADED))

    def _enqueue(self, ctx: Context[DigestTimer], asked: _QueuedQuery) -> None:
        if not self._waiting:
            self._answer_timer.restart(ctx, AT_ONCE_S)
        self._waiting.append(asked)

    def watch(self, ctx: Context[DigestTimer]) -> None:
        """Schedule `check_burst`, unless it is already scheduled."""
        self._burst_timer.set_after(ctx, BURST_CHECK_S)

    def statistics(self) -> dict[str, int]:
        """Return counters and gauges by name.

        Returns:
            registers_given_up: retired registers: deleted or expired keys that are not yet purged.
            digest_keys_folded: changed keys that were added to the digests immediately.
            digest_records_rebuilt: records scanned to rebuild digests after a burst of writes.
            digest_partitions_stale: partitions without current digests.
        """
        digests = self._table.digests
        return {
            **attrs.asdict(self._responder.counters),
            **attrs.asdict(self.purge.counters),
            "registers_given_up": self._table.retired_registers.count,
            "digest_keys_folded": digests.folded,
            "digest_records_rebuilt": digests.rebuilt,
            "digest_partitions_stale": digests.stale,
        }

    # ------------------------------------------------------------------ rebuilding and purging

    def _note_new_markers(self) -> None:
        self.purge.note_new_markers(self._time.wall_ms)

    def check_burst(self, ctx: Context[DigestTimer]) -> None:
        """Detect the start or end of a write burst, and schedule rebuilding and purging."""
        self._burst_timer.fired()
        digests = self._table.digests
        was_burst = digests.in_burst
        digests.check_burst()
        anti_entropy = self._node.refs.anti_entropy
        if digests.in_burst != was_burst and anti_entropy is not None:
            anti_entropy.tell_control(Burst(digests.in_burst))
        if not digests.in_burst and digests.stale:
            self._build_timer.set_after(ctx, AT_ONCE_S)
        self._note_new_markers()
        if not self.purge.idle and self._purge_timer.due is None:
            self._purge_timer.set_after(ctx, self._purge_interval_s())

    def rebuild_some(self, ctx: Context[DigestTimer]) -> None:
        """Rebuild one slice of the stale digests, and schedule the next if any remain."""
        self._build_timer.fired()
        every = iter(range(self._table.partitions))
        are_current = self._table.digests.refresh(every, SLICE_RECORDS)
        if not are_current:
            self._build_timer.set_after(ctx, BUILD_DELAY_S)

    def purge_some(self, ctx: Context[DigestTimer]) -> None:
        """Run one slice of purging, and schedule the next unless nothing is left to purge."""
        self._purge_timer.fired()
        self._note_new_markers()
        has_more = self.purge.work(self._time.wall_ms, PURGE_SLICE)
        if has_more:
            self._purge_timer.set_after(ctx, AT_ONCE_S)
        elif not self.purge.idle:
            self._purge_timer.set_after(ctx, self._purge_interval_s())

    def _is_disk_behind(self) -> bool:
        """Whether the journal is too far behind for any owner to purge tombstones.

        If a tombstone were purged now, a crash of this node could bring back the deleted key.
        """
        return self._journal is not None and self._journal.is_behind(self._node.environment.now())

    def _is_memory_behind(self) -> bool:
        limit = self._replicas.memory_limit
        return limit is not None and limit.stays_behind(self._time.now)

    def follow_recovery(self) -> None:
        """Reset `PurgingStatus.baseline_bytes` during and just after loading or pulling replicas.

        This runs after each batch of changes.
        """
        is_incomplete = bool(self._voting.incomplete or self._voting.recovering_count)
        if is_incomplete or self._was_incomplete:
            self._baseline_bytes = dict.fromkeys(self._compared, self._table.marker_bytes)
        self._was_incomplete = is_incomplete

    def purging_status(self) -> PurgingStatus:
        """Return the memory that awaits purging, and the progress of anti-entropy comparisons."""
        journal = self._journal
        lacks_ring = journal is not None and journal.saved.state.ring != journal.ring
        is_disk_behind = lacks_ring or self._is_disk_behind()
        limit = self._replicas.memory_limit
        is_full = limit is not None and limit.has_lately_refused(self._time.now)
        return PurgingStatus(
            self._table.marker_bytes,
            dict(self._compared),
            dict(self._baseline_bytes),
            is_disk_behind,
            is_full,
        )

    def _purge_interval_s(self) -> float:
        often = self._node.environment.buggify("purge_often")
        return BUGGIFIED_PURGE_S if often else PURGE_INTERVAL_S

    def note_equal(self, result: ComparedEqual) -> None:
        """Record that a comparison found replicas equal, which allows purging tombstones."""
        self._note_new_markers()
        journals = self._routes.known_boots.journals
        if result.partitions:
            journals.note_comparison(result.node_id, result.boot, result.told_ms)
        if result.flushes and result.flushes != UNNUMBERED:
            journals.note_reached(result.node_id, JournalPosition(result.boot, result.flushes))
        if shared := self._responder.shared(result.node_id):
            equal = max(0.0, len(result.partitions) - len(result.except_leaves) / LEAVES)
            self._compared[result.node_id] += equal / len(shared)
            if equal:
                self._baseline_bytes[result.node_id] = self._table.marker_bytes
        self.purge.compared(
            result.node_id,
            result.at_ms,
            result.partitions,
            result.except_leaves,
            self._time.wall_ms,
            result.boot,
            result.lacking_leaves,
            purges_early=result.purges_early,
            flushes=UNNUMBERED if result.flushes is None else result.flushes,
        )

    # ------------------------------------------------------------------ queries

    def answer_some(self, ctx: Context[DigestTimer]) -> None:
        """Work on the queued queries for one slice. At least one query makes progress."""
        one_only = self._node.environment.buggify("digests_one_by_one")
        work_left = SLICE_RECORDS
        while self._waiting and work_left > 0:
            work_before = self._work_done
            question = self._waiting[0].question
            if (hops := self._node.trace.hops) and not isinstance(question, GetDigests):
                hops.work(question.exchange_id, type(question).__name__, ctx.path)
            can_answer = self._rebuild_for(self._waiting[0], work_left)
            if can_answer:
                asked = self._waiting.popleft()
                asked.answer(self._answer_to(asked))
                if one_only:
                    break
            work_left -= self._work_done - work_before
        if self._waiting:
            self._answer_timer.restart(ctx, AT_ONCE_S)

    @property
    def _work_done(self) -> int:
        """The total work done so far, in the units of `SLICE_RECORDS`."""
        return self._table.digests.work + self._responder.work

    def _rebuild_for(self, asked: _QueuedQuery, work_max: int) -> bool:
        """Continue rebuilding the digests that a query needs. Return whether all are current."""
        if asked.partitions is None or asked.view is not self._responder.view:
            # The query has not been validated yet, or the ring has changed since.
            asked.partitions = self._validate(asked)
        return self._table.digests.refresh(asked.partitions, work_max)

    def _validate(self, asked: _QueuedQuery) -> Iterator[int]:
        """Validate a query, and return the partitions that it needs. A refused query needs none."""
        view = self._responder.view
        asked.view = view
        question = asked.question
        if isinstance(question, GetDigests):
            if question.partition is None:
                return iter(range(self._table.partitions))
            return iter([question.partition])
        same_ring = asked.ring is None or (view is not None and view.digest == asked.ring)
        asked.refused = self._responder.judge(asked.asker, question, same_ring=same_ring)
        if asked.refused:
            return iter(())
        return iter(self._responder.needs(asked.asker, question))

    def _answer_to(self, asked: _QueuedQuery) -> DigestReply | RecordsReply | list[int]:
        """Build a query's answer. For `GetDigests`, return all roots or one partition's leaves."""
        question = asked.question
        if not isinstance(question, GetDigests):
            return self._responder.answer(asked.asker, question, asked.refused)
        digests = self._table.digests
        if question.partition is None:
            return digests.roots(range(self._table.partitions))
        rows = [digests.leaves(question.partition, each) for each in range(FAN_OUT)]
        return [leaf for row in rows for leaf in row]

    def ask_own(self, ctx: Context[DigestTimer], asked: DigestQuestion) -> None:
        """Queue a query from this node's anti-entropy actor."""
        answer = ctx.answer_later(asked).send
        self._enqueue(ctx, _QueuedQuery(asked.node_id, asked.request, asked.ring, answer))

    def get_digests(self, ctx: Context[DigestTimer], asked: GetDigests) -> None:
        """Queue a query for all roots, or for the leaves of one partition."""
        answer = ctx.answer_later(asked).send
        self._enqueue(ctx, _QueuedQuery(asker="", question=asked, ring=None, answer=answer))

    def get_root_sums(self, ctx: Context[DigestTimer], asked: GetRootSums) -> None:
        """Answer with the sum of the root digests of the partitions shared with each given peer.

        Anti-entropy skips the comparison with a peer whose sum is unchanged. If a shared partition
        has stale digests or records waiting to be purged, the comparison must not be skipped, so
        that peer is omitted from the answer.
        """
        self._note_new_markers()
        to_purge = self.purge.waiting(self._time.wall_ms)
        digests = self._table.digests
        sums = {
            node: root_sum(digests.roots(shared))
            for node, shared in asked.partitions.items()
            if digests.are_exact(shared) and to_purge.isdisjoint(shared)
        }
        ctx.answer(asked, sums)

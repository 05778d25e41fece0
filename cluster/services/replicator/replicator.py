"""The replicator: owns the record table, coordinates client requests and serves as a replica.

The actor is a thin shell around `core.replicator`. `receive` dispatches each message, and `settled`
sends the output of a whole batch of messages together: one `Outgoing` per peer and one `Replies`
per client session.

Every guarantee depends on this actor's state, so it is never restarted. If it crashes, the node
exits.
"""

from enum import Enum, auto
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Reply
from cluster.core.journal.flushes import BeginTurn, ChangesSaved, ContinueTurn
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.scheduling.fair_queue import FINISHING_S, IDLE_WAITS
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.decisions import SumsDue
from cluster.services.inboxes import ToReplicator
from cluster.services.messages.describe import Describe
from cluster.services.messages.front_door import BootProven, RootsChanged
from cluster.services.messages.peers import PeerDown, PeerProgress, PeersReset, PeerUp
from cluster.services.messages.rebalancer import (
    LookUpRoots,
    MergePage,
    PartitionsPulled,
    SubscribeToPulls,
)
from cluster.services.messages.replicator import (
    AcknowledgeLoss,
    AwaitSaved,
    BootsKnown,
    ClientBatch,
    ClientGone,
    ComparedEqual,
    CountKeys,
    Deliver,
    DigestQuestion,
    FindLargeKeys,
    Followed,
    GetDigests,
    GetEvictions,
    GetLargestState,
    GetPurging,
    GetRecord,
    GetRecovery,
    GetReplicatorStatistics,
    GetRootSums,
    GetSlowRequests,
    MergeRecords,
    PeerBatch,
    ProbeDisk,
    RescueRecords,
    RowsHalted,
    RowsHeld,
    RowsLost,
    ScanKeys,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged, VoteCast
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.followers import Followers
from cluster.services.replicator.internal_messages import (
    BurstCheckDue,
    DigestQueriesDue,
    DigestRebuildDue,
    EvictionDue,
    ExpirySweepDue,
    FollowerGone,
    FreeDroppedDue,
    InternalMessage,
    InvalidationsDue,
    JournalAnswerDue,
    OwnerWaitEnded,
    PopularityReportDue,
    PurgeDue,
    RecoveryReportsDue,
    RowsArrived,
    StrayWritesDue,
    TickDue,
    VoidCheckDue,
)
from cluster.services.replicator.memory_manager import MemoryManager
from cluster.services.replicator.memory_watch import MemoryWatch
from cluster.services.replicator.messaging.client_frames import ClientFrames
from cluster.services.replicator.messaging.journal_exchange import JournalExchange
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox
from cluster.services.replicator.messaging.peer_frames import PeerFrames
from cluster.services.replicator.messaging.popularity_reports import PopularityReports
from cluster.services.replicator.messaging.ring_follower import RingFollower
from cluster.services.replicator.messaging.timers import ReplicatorTimers
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.pushes import Pushes
from cluster.services.replicator.record_queries import RecordQueries
from cluster.services.replicator.replica_recovery import ReplicaRecovery
from cluster.services.replicator.row_account import RowAccount


class _Phase(Enum):
    """The phase of the current batch. It moves only forward, and `settled` resets it to IDLE."""

    IDLE = auto()
    """No message has been handled yet, so `BatchTime` still refers to the previous batch."""
    READING = auto()
    """The batch has contained only direct reads, so `settled` only has to send their replies."""
    CHANGING = auto()
    """The batch may have changed something, so rounds, timers and reports may be due."""


_BATCHES: Final = (ClientBatch, PeerBatch)


def weigh(message: object) -> int:
    """Return the number of bytes that a message counts against the mailbox limit."""
    return message.size_bytes if isinstance(message, _BATCHES) else 0


@attrs.frozen(kw_only=True)
class ReplicatorParts:
    """The actor's components, created by `building`. `journal` is None on a node without a disk."""

    clients: ClientFrames
    peers: PeerFrames
    ring: RingFollower
    links: PeerLinks
    outbox: ReplicatorOutbox
    timers: ReplicatorTimers
    pushes: Pushes
    digests: DigestAnswers
    recovering: ReplicaRecovery
    memory: MemoryManager
    memory_watch: MemoryWatch
    rows: RowAccount
    popular: PopularityReports
    followers: Followers
    queries: RecordQueries
    metrics: ReplicatorMetrics
    journal: JournalExchange | None


ReplicatorMessage: TypeAlias = ToReplicator | InternalMessage
_Context: TypeAlias = Context[ReplicatorMessage]


class Replicator(Behaviour[ReplicatorMessage]):
    """The actor that owns the records and coordinates requests."""

    batch_s = FINISHING_S / IDLE_WAITS
    """The time limit for one batch of messages.

    A busy node admits client requests in cycles (`core.scheduling.fair_queue`), about `IDLE_WAITS`
    event loop passes apart. With this limit, the replicator either finishes a cycle in that many
    batches, or takes so long that the next cycle is made smaller. With shorter batches, a flood of
    client requests would pile up in the replicator's mailbox, ahead of peer messages."""

    def __init__(self, node: NodeContext, coordinator: Coordinator, parts: ReplicatorParts) -> None:
        self._node: Final = node
        self._coordinator: Final = coordinator
        self._time: Final = coordinator.time
        self._routes: Final = coordinator.routes
        self._table: Final = coordinator.replicas.table
        self._parts: Final = parts
        self._announcer: Final = parts.recovering.recovery.announcer
        self._memory: Final = parts.memory
        self._checks_invariants: Final = node.environment.checks_invariants
        self._phase = _Phase.IDLE
        self._known_boots: Final = self._routes.known_boots
        self._sent_boots = self._known_boots.as_rows()
        self._sent_positions = self._known_boots.journals.as_rows()
        """The peer boots and journal positions that were last sent to the front door."""
        self._idle_waiters: list[Reply[None]] = []
        """Pending `WaitIdle` requests. A clean shutdown uses them to wait for all replies."""

    async def started(self, ctx: _Context) -> None:
        """Restore the saved state, if any, and request the current peers and ring."""
        if self._parts.journal is not None:
            self._restore(ctx, self._parts.journal)
        self._parts.links.peers.subscribe(ctx, self._node)
        self._parts.links.ring.subscribe(ctx, self._node)

    def receive(self, ctx: _Context, message: ReplicatorMessage) -> None:  # noqa: PLR0915 - one case for each message
        """Dispatch a message to its handler. The output is sent in `settled`."""
        if self._phase is _Phase.IDLE:
            # The clocks are read once for the whole batch.
            self._phase = _Phase.READING
            now = ctx.now()
            self._time.now = now
            self._time.wall_ms = self._node.environment.wall_ms(now)
        # A `ClientBatch` may consist only of direct reads, which change nothing. `serve`
        # therefore calls `_before_change` itself when needed.
        if type(message) is not ClientBatch:
            self._before_change()
        parts = self._parts
        match message:
            # Clients and peers. The two batch types are by far the most frequent, so they go first.
            case ClientBatch():
                began = ctx.now() if self._time.load.is_measured else None
                parts.clients.serve(ctx, message, self._before_change)
                if began is not None:
                    self._time.load.add(began, ctx.now())
                message.on_taken()
            case PeerBatch():
                parts.peers.serve(ctx, message)
            case TickDue():
                parts.timers.tick()
            case ClientGone():
                parts.clients.on_gone(message)
            case BootProven():
                self._routes.known_boots.note_proven(
                    message.node_id, message.boot, began_empty=message.began_empty
                )

            # The journal.
            case BeginTurn() | ContinueTurn():
                self._journal.keep_question(ctx, message)
            case JournalAnswerDue():
                self._journal.on_timer()
            case ChangesSaved():
                self._journal.on_saved(ctx, message)
            case VoteCast():
                self._journal.save_vote(message)
            case RootsChanged():
                if parts.journal is not None:  # cluster ids are only needed for saving
                    parts.journal.note_cluster_ids(message)

            # Peers and ring.
            case PeerUp():
                parts.peers.peer_up(message)
            case PeerProgress():
                self._coordinator.peer_progressed(message.node_id)
            case PeerDown() | PeersReset():
                parts.peers.peers_down(message)
            case RingChanged():
                parts.ring.enter(ctx, message)
            case Republish():
                parts.ring.republish(message)

            # The hint queue and anti-entropy.
            case Deliver():
                parts.pushes.deliver(ctx, message)
            case DigestQuestion():
                parts.digests.ask_own(ctx, message)
            case GetRootSums():
                parts.digests.get_root_sums(ctx, message)
            case MergeRecords():
                parts.queries.merge_records(ctx, message)
            case ComparedEqual():
                parts.digests.note_equal(message)
            case DigestQueriesDue():
                parts.digests.answer_some(ctx)
            case BurstCheckDue():
                parts.digests.check_burst(ctx)
            case DigestRebuildDue():
                parts.digests.rebuild_some(ctx)

            # The rebalancer, and the recovery of replicas.
            case SubscribeToPulls():
                parts.recovering.subscribe(message)
            case LookUpRoots():
                parts.recovering.look_up_roots(message)
            case MergePage():
                parts.recovering.merge_page(message)
            case PartitionsPulled():
                parts.recovering.judge_pulled(ctx, message)
            case RecoveryReportsDue():
                parts.recovering.announce(ctx)
            case VoidCheckDue():
                parts.recovering.check_void_members(ctx)
            case OwnerWaitEnded():
                parts.recovering.end_wait_for_owners()
            case RowsArrived():
                parts.recovering.on_rows(message)
            case SumsDue():
                parts.recovering.decisions.on_due(ctx)

            # Freeing memory.
            case ExpirySweepDue():
                parts.timers.sweep_expired(ctx)
            case EvictionDue():
                parts.memory.evict(ctx)
            case RowsHeld():
                parts.rows.on_held(message)  # `settled` schedules eviction
            case PopularityReportDue():
                parts.popular.report()
            case PurgeDue():
                parts.digests.purge_some(ctx)
            case FreeDroppedDue():
                parts.recovering.free_dropped(ctx)
            case StrayWritesDue():
                parts.recovering.forward_stray_writes(ctx)

            # Clients with a near cache.
            case Followed():
                parts.followers.follow(ctx, message)
            case InvalidationsDue():
                parts.followers.send_next(ctx)
            case FollowerGone():
                parts.followers.on_gone(message)

            # Inspection, statistics and clean shutdown.
            case GetRecord():
                parts.queries.get_record(ctx, message)
            case ScanKeys():
                parts.queries.scan_keys(ctx, message)
            case CountKeys():
                parts.queries.count_keys(ctx, message)
            case AwaitSaved() | ProbeDisk():
                parts.queries.await_saved(ctx, message)
            case RescueRecords():
                parts.queries.rescue_records(ctx, message)
            case FindLargeKeys():
                parts.queries.find_large_keys(ctx, message)
            case GetReplicatorStatistics():
                parts.queries.statistics(ctx, message)
            case GetDigests():
                parts.digests.get_digests(ctx, message)
            case GetEvictions():
                parts.memory.list_evictions(ctx, message)
            case GetLargestState():
                ctx.answer(message, self._coordinator.protected_room.largest_group())
            case Describe():
                ctx.answer(message, self._coordinator.describe())
            case GetPurging():
                ctx.answer(message, parts.digests.purging_status())
            case GetRecovery():
                ctx.answer(message, parts.recovering.status())
            case RowsLost():
                parts.recovering.recovery.judge.note_lost_rows()
            case RowsHalted():
                parts.recovering.recovery.announcer.note_halt()
            case AcknowledgeLoss():
                ctx.answer(message, parts.recovering.recovery.judge.acknowledge_loss())
            case SlowRequest():
                parts.metrics.slow.add(message)
            case GetSlowRequests():
                ctx.answer(message, parts.metrics.slow.slowest(self._time.wall_ms))
            case WaitIdle():
                self._idle_waiters.append(ctx.answer_later(message))
            case _:
                assert_never(message)

    def settled(self, ctx: _Context) -> None:
        """Send the output of the batch that has just ended, combined per receiver."""
        self._time.now = ctx.now()  # includes the time spent on the batch
        reached = self._phase
        self._phase = _Phase.IDLE
        if reached is not _Phase.CHANGING:
            self._parts.outbox.flush(ctx)
            if self._parts.journal is not None:
                # The reply to a read may be waiting for an earlier batch's changes to be saved.
                self._parts.journal.answer_question(ctx)
            return
        while self._coordinator.flush():
            # Send large writes before applying them here, so that all owners work in parallel.
            self._parts.outbox.flush(ctx)
        if self._idle_waiters:
            self._coordinator.send_background_work()  # the node is shutting down
        self._parts.outbox.flush(ctx)
        if self._checks_invariants:  # only in simulations
            self._coordinator.check_invariants()
        self._after_changes(ctx)

    async def stopping(self, ctx: _Context) -> None:  # noqa: ARG002 - the signature of `Behaviour`
        """Log any stray writes that have not been forwarded."""
        self._parts.recovering.on_stop()

    def _restore(self, ctx: _Context, journal: JournalExchange) -> None:
        """Restore the last saved ring, if any, as if the ring keeper had sent it.

        Comparing the saved ring with the next ring shows which replicas on the disk are still
        valid. The journal must not save anything until the ring has been restored.
        """
        last_ring = journal.last_ring()
        if last_ring is not None:
            self.receive(ctx, last_ring)
            self._parts.recovering.recovery.restored(is_whole=journal.was_found_whole)
            self.settled(ctx)
        journal.allow_flushes()

    def _before_change(self) -> None:
        """Before a batch's first change, enter the CHANGING phase and run any due memory checks."""
        if self._phase is _Phase.CHANGING:
            return
        self._phase = _Phase.CHANGING
        if self._time.now >= self._parts.memory_watch.measure_at:
            self._parts.memory_watch.measure()
        recovery = self._parts.recovering.recovery
        if self._time.now >= recovery.sizes.look_at:
            recovery.compare_sizes()

    @property
    def _journal(self) -> JournalExchange:
        assert self._parts.journal is not None, "only a node with a disk has such messages"
        return self._parts.journal

    def _after_changes(self, ctx: _Context) -> None:
        """Notify other actors of the batch's changes, and schedule the resulting work."""
        if self._announcer.has_news:
            self._parts.recovering.settled(ctx)
        if self._parts.journal is not None:
            self._parts.journal.answer_question(ctx)
        # `as_rows` returns the same object until the rows change, so identity checks suffice.
        known = self._known_boots
        if (
            known.as_rows() is not self._sent_boots
            or known.journals.as_rows() is not self._sent_positions
        ):
            self._send_new_boots()
        if self._memory.refusals.value != self._memory.refusals_recorded:
            self._memory.record_refusals(ctx)
        self._parts.timers.arm(ctx)
        self._parts.digests.follow_recovery()
        if self._table.digests.has_news:
            self._parts.digests.watch(ctx)
        if self._idle_waiters:
            self._reply_if_idle()

    def _send_new_boots(self) -> None:
        """Send new peer boots and journal positions to the front door."""
        before = self._sent_boots, *self._sent_positions
        self._sent_boots = self._known_boots.as_rows()
        self._sent_positions = self._known_boots.journals.as_rows()
        news = (
            tuple(sorted(set(rows).difference(told)))
            for rows, told in zip((self._sent_boots, *self._sent_positions), before, strict=True)
        )
        self._node.refs.front_door.tell_control(BootsKnown(*news))

    def _reply_if_idle(self) -> None:
        """Answer `WaitIdle` if no request is pending and no reply is waiting for the disk."""
        if self._coordinator.pending or self._parts.outbox.waits_for_disk:
            return
        waiters = self._idle_waiters
        self._idle_waiters = []
        for waiter in waiters:
            waiter.send(None)

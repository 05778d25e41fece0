"""The replicator: owns the record table, coordinates client operations, serves replica operations.

A shell: it passes mail to `core.replicator.requests.coordinator` and `core.replicator.dispatch`,
and sends their output. All output of one drained batch of mail leaves together, as one `Outgoing`
per peer and one `Replies` per client session (`settled`).

All guarantees depend on the state of this actor, so if it crashes, the node exits: it is supervised
without restarts.
"""

from enum import Enum, auto
from typing import Final, TypeAlias, assert_never

import attrs

from actors import Behaviour, Context, Reply
from cluster.core.identity.fair_line import FINISHING_S, IDLE_WAITS
from cluster.core.journal.flushes import BeginTurn, ChangesSaved, ContinueTurn
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.decisions import SumsDue
from cluster.services.inboxes import ToReplicator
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
    GetPurging,
    GetRecord,
    GetRecovery,
    GetReplicatorStatistics,
    GetRootSums,
    GetSlowRequests,
    MergeRecords,
    PeerBatch,
    ScanKeys,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged, VoteCast
from cluster.services.node_context import NodeContext
from cluster.services.replicator.digest_answers import (
    DigestAnswers,
    DigestTimer,
    _Answer,
    _Build,
    _Calm,
    _Purge,
)
from cluster.services.replicator.followers import Followers, _Gone, _Tell
from cluster.services.replicator.mail import PeerMail
from cluster.services.replicator.memory_manager import Evict, MemoryManager
from cluster.services.replicator.memory_watch import MemoryWatch
from cluster.services.replicator.messaging.client_frames import ClientFrames
from cluster.services.replicator.messaging.journal_exchange import JournalExchange, _AnswerDue
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox
from cluster.services.replicator.messaging.peer_frames import PeerFrames
from cluster.services.replicator.messaging.popularity_reports import PopularityReports, _Report
from cluster.services.replicator.messaging.ring_follower import RingFollower
from cluster.services.replicator.messaging.timers import ReplicatorTimers, _Expire, _Tick
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.pushes import Pushes
from cluster.services.replicator.record_queries import RecordQueries
from cluster.services.replicator.replica_recovery import (
    RecoveryTimer,
    ReplicaRecovery,
    _CheckNeed,
    _FreeDropped,
    _News,
    _PassOnStrays,
    _WaitOver,
)


class _Phase(Enum):
    """How far a batch of mail has come. It moves down this list, and `settled` resets it."""

    IDLE = auto()
    """No message has come yet, so the cores still have the time of the batch before."""
    READING = auto()
    """The batch has served only direct reads, which leave nothing to do but to reply."""
    CHANGING = auto()
    """The batch may have changed something, so rounds, timers and reports may be due."""


_BATCHES: Final = (ClientBatch, PeerBatch)


def weigh(message: object) -> int:
    """Return how many bytes a message holds while it waits for the replicator."""
    return message.size_bytes if isinstance(message, _BATCHES) else 0


@attrs.frozen(kw_only=True)
class ReplicatorParts:
    """The parts of the shell, which `building` makes. A node without a disk has no `journal`."""

    clients: ClientFrames
    peers: PeerFrames
    ring: RingFollower
    mail: PeerMail
    outbox: ReplicatorOutbox
    timers: ReplicatorTimers
    pushes: Pushes
    digests: DigestAnswers
    recovering: ReplicaRecovery
    memory: MemoryManager
    memory_watch: MemoryWatch
    popular: PopularityReports
    followers: Followers
    queries: RecordQueries
    metrics: ReplicatorMetrics
    journal: JournalExchange | None


ReplicatorMessage: TypeAlias = (
    ToReplicator
    | _Tick
    | _Expire
    | Evict
    | _Report
    | _Tell
    | _Gone
    | DigestTimer
    | RecoveryTimer
    | _AnswerDue
)
_Context: TypeAlias = Context[ReplicatorMessage]


class Replicator(Behaviour[ReplicatorMessage]):
    """The actor that owns the records, and coordinates requests; see the module."""

    batch_s = FINISHING_S / IDLE_WAITS
    """The ports begin a cycle of new work after that many passes of the event loop at most. Within
    these, the replicator has either finished the last cycle, or has taken so long that the next one
    shrinks. With shorter batches, a flood would pile up in its mailbox, ahead of the peers.
    """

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
        self._boots_told = self._known_boots.as_rows()
        self._positions_told = self._known_boots.journals.as_rows()
        """The boots of peers that the front door knows of."""
        self._idle_waiters: list[Reply[None]] = []
        """The callers that wait until every request is answered, for a clean shutdown."""

    async def started(self, ctx: _Context) -> None:
        """Restore the state that the disk has, if there is one, and ask for peers and ring."""
        if self._parts.journal is not None:
            self._restore(ctx, self._parts.journal)
        self._parts.mail.peers.catch_up(ctx, self._node.refs)
        self._parts.mail.ring.catch_up(ctx, self._node.refs)

    def receive(self, ctx: _Context, message: ReplicatorMessage) -> None:  # noqa: PLR0915 - one case for each message
        """Pass a message to the part that handles it; the output leaves in `settled`."""
        if self._phase is _Phase.IDLE:
            # The clocks are read once for the whole batch.
            self._phase = _Phase.READING
            now = ctx.now()
            self._time.now = now
            self._time.wall_ms = self._node.environment.wall_ms(now)
        # A client's batch may have only direct reads; if not, `serve` calls `_before_change`.
        if type(message) is not ClientBatch:
            self._before_change()
        parts = self._parts
        match message:
            # Clients and peers. These two are nearly all mail, so they come first.
            case ClientBatch():
                began = ctx.now() if self._time.load.is_measured else None
                parts.clients.serve(ctx, message, self._before_change)
                if began is not None:
                    self._time.load.add(began, ctx.now())
                message.on_taken()
            case PeerBatch():
                parts.peers.serve(ctx, message)
            case _Tick():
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
            case _AnswerDue():
                self._journal.on_timer()
            case ChangesSaved():
                self._journal.on_saved(ctx, message)
            case VoteCast():
                self._journal.save_vote(message)
            case RootsChanged():
                if parts.journal is not None:  # cluster ids come here only to be saved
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
            case _Answer():
                parts.digests.answer_some(ctx)
            case _Calm():
                parts.digests.check_calm(ctx)
            case _Build():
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
            case _News():
                parts.recovering.announce(ctx)
            case _CheckNeed():
                parts.recovering.check_need(ctx)
            case _WaitOver():
                parts.recovering.end_wait_for_owners()
            case SumsDue():
                parts.recovering.decisions.on_due(ctx)

            # Freeing memory.
            case _Expire():
                parts.timers.sweep_expired(ctx)
            case Evict():
                parts.memory.evict(ctx)
            case _Report():
                parts.popular.report()
            case _Purge():
                parts.digests.purge_some(ctx)
            case _FreeDropped():
                parts.recovering.free_dropped(ctx)
            case _PassOnStrays():
                parts.recovering.pass_on_stray_writes(ctx)

            # Clients with a near cache.
            case Followed():
                parts.followers.follow(ctx, message)
            case _Tell():
                parts.followers.send_next(ctx)
            case _Gone():
                parts.followers.on_gone(message)

            # People who look in, and the clean shutdown.
            case GetRecord():
                parts.queries.get_record(ctx, message)
            case ScanKeys():
                parts.queries.scan_keys(ctx, message)
            case CountKeys():
                parts.queries.count_keys(ctx, message)
            case FindLargeKeys():
                parts.queries.find_large_keys(ctx, message)
            case GetReplicatorStatistics():
                parts.queries.statistics(ctx, message)
            case GetDigests():
                parts.digests.get_digests(ctx, message)
            case GetEvictions():
                parts.memory.list_evictions(ctx, message)
            case GetPurging():
                ctx.answer(message, parts.digests.purging_status())
            case GetRecovery():
                ctx.answer(message, parts.recovering.status())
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
        """Send all output of the last batch of mail, one item per receiver."""
        self._time.now = ctx.now()  # includes the time that the mail took
        reached = self._phase
        self._phase = _Phase.IDLE
        if reached is not _Phase.CHANGING:
            self._parts.outbox.flush(ctx)
            if self._parts.journal is not None:  # a read may wait for changes of an earlier batch
                self._parts.journal.answer_question(ctx)
            return
        while self._coordinator.flush():  # true while large writes remain to be applied here
            self._parts.outbox.flush(ctx)  # the other owners work on them meanwhile
        if self._idle_waiters:
            self._coordinator.send_background_work()  # the node shuts down: delay nothing
        self._parts.outbox.flush(ctx)
        if self._checks_invariants:  # only in simulations
            self._coordinator.check_invariants()
        self._follow_changes(ctx)

    async def stopping(self, ctx: _Context) -> None:  # noqa: ARG002 - the signature of `Behaviour`
        """Log the writes that only the memory of this node has."""
        self._parts.recovering.on_stop()

    def _restore(self, ctx: _Context, journal: JournalExchange) -> None:
        """Begin with the ring that this node used last, as if the ring keeper had sent it.

        By comparing that with the next ring that it gets, the node finds out which of the replicas
        from its disk belong there. The journal may save only after this.
        """
        last_ring = journal.last_ring()
        if last_ring is not None:
            self.receive(ctx, last_ring)
            self._parts.recovering.recovery.restored(is_whole=journal.was_found_whole)
            self.settled(ctx)
        journal.allow_flushes()

    def _before_change(self) -> None:
        """Enter the phase CHANGING, with a memory limit that is up to date."""
        if self._phase is _Phase.CHANGING:
            return
        self._phase = _Phase.CHANGING
        if self._time.now >= self._parts.memory_watch.look_at:
            self._parts.memory_watch.look()
        recovery = self._parts.recovering.recovery
        if self._time.now >= recovery.sizes.look_at:
            recovery.compare_sizes()

    @property
    def _journal(self) -> JournalExchange:
        assert self._parts.journal is not None, "only a node with a disk has such messages"
        return self._parts.journal

    def _follow_changes(self, ctx: _Context) -> None:
        """Tell other actors what a batch has changed, and plan the work that follows from it."""
        if self._announcer.has_news:
            self._parts.recovering.settled(ctx)
        if self._parts.journal is not None:
            self._parts.journal.answer_question(ctx)
        # The rows stay the same objects until they change.
        known = self._known_boots
        if (
            known.as_rows() is not self._boots_told
            or known.journals.as_rows() is not self._positions_told
        ):
            self._tell_new_boots()
        if self._memory.refusals.value != self._memory.refusals_recorded:
            self._memory.record_refusals(ctx)
        self._parts.timers.arm(ctx)
        self._parts.digests.follow_recovery()
        if self._table.digests.has_news:
            self._parts.digests.watch(ctx)
        if self._idle_waiters:
            self._reply_if_idle()

    def _tell_new_boots(self) -> None:
        """Send the front door the boots and journal positions of peers that have changed."""
        before = self._boots_told, *self._positions_told
        self._boots_told = self._known_boots.as_rows()
        self._positions_told = self._known_boots.journals.as_rows()
        news = (
            tuple(sorted(set(rows).difference(told)))
            for rows, told in zip((self._boots_told, *self._positions_told), before, strict=True)
        )
        self._node.refs.front_door.tell_control(BootsKnown(*news))

    def _reply_if_idle(self) -> None:
        """Answer `WaitIdle` if no request is under way and no reply waits for the disk."""
        if self._coordinator.pending or self._parts.outbox.waits_for_disk:
            return
        waiters = self._idle_waiters
        self._idle_waiters = []
        for waiter in waiters:
            waiter.send(None)

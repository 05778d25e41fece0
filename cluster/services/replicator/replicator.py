"""The replicator: owns the record table, coordinates client operations, serves replica operations.

A shell: it passes mail to `core.requests.coordinator` and `core.dispatch`, and sends their
output. All output of one drained batch of mail leaves together, as one `Outgoing` per peer and one
`Replies` per client session (`settled`).

All guarantees depend on the state of this actor, so if it crashes, the node exits: it is supervised
without restarts.
"""

from collections.abc import Callable
from typing import Any, Final

import attrs

from actors import Behaviour, Context, Reply
from cluster.core.dispatch import Dispatcher
from cluster.core.journal.turns import (
    BeginTurn,
    ChangesSaved,
    ContinueTurn,
    GetCeiling,
    JournalQuestion,
)
from cluster.core.messages.operations import (
    ClientRequest,
    DirectMissed,
    DirectRead,
    DirectWrite,
    ReplicaReadReply,
    ReplicaWriteReply,
    Settled,
    chain_of,
)
from cluster.core.messages.paxos import (
    RegisterAccepted,
    RegisterPromise,
)
from cluster.core.replication.context import Effects, NodeReply, NodeRequest
from cluster.core.requests.coordinator import Coordinator
from cluster.core.requests.reply_cache import without_values
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.limit import make_memory_limit, make_table
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.messages.failure_detector import ProbeNow
from cluster.services.messages.front_door import BootProven, CloseSlowClient, Replies, RootsChanged
from cluster.services.messages.journal import SaveNow
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import (
    BootsKnown,
    ClientBatch,
    ClientGone,
    Deliver,
    GetEvictions,
    GetSlowRequests,
    PeerBatch,
    RecoveryMessage,
    RepairMessage,
    WaitIdle,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import FrameObserved, RingChanged, RingHeard, VoteCast
from cluster.services.node_context import NodeContext
from cluster.services.replicator.copy_recovery import CopyRecovery
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.followers import Followers
from cluster.services.replicator.held_replies import HeldReplies, ReservedReplies
from cluster.services.replicator.mail import PeerMail, ReplyRoutes
from cluster.services.replicator.memory_manager import Evict, FreeMarkers, MemoryManager
from cluster.services.replicator.memory_watch import MemoryWatch
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.options import ReplicatorOptions, buggified
from cluster.services.replicator.pushes import Pushes, record_missed
from cluster.services.replicator.record_queries import RecordQueries
from cluster.services.replicator.request_spans import RequestSpans
from cluster.wire.client_messages import FrameHeader

EXPIRE_INTERVAL_S: Final = 0.5
EXPIRE_INTERVAL_MAX_S: Final = 5.0
"""How long an expired value may be kept, at most: the next sweep may have been planned when all
records expired later."""

EXPIRE_SLICE: Final = 500
"""Records checked between two messages while the values of expired records are removed."""

BUGGIFIED_LATE_S: Final = 0.05
"""How late a timer fires, or how soon expired values are swept, when buggify chooses so."""


@attrs.frozen
class _Tick:
    """A deadline or a resend is due."""


@attrs.frozen
class _Expire:
    """Time to remove the values of expired records."""


_REPLIES: Final = (ReplicaWriteReply, ReplicaReadReply, RegisterPromise, RegisterAccepted)
_TICK: Final = _Tick()
_EXPIRE: Final = _Expire()


def weigh(message: Any) -> int:
    """Return how many bytes a message holds while it waits for the replicator."""
    return message.size_bytes if isinstance(message, (ClientBatch, PeerBatch)) else 0


def _outcome_of(answer: NodeReply | None) -> str:
    """Return what an owner notes about a request."""
    if answer is None:
        return "expired"
    return "refused" if answer.refused else "newer" if getattr(answer, "higher", None) else "ok"


class Replicator(Behaviour[Any]):
    """The actor that owns the record table, and serves clients and peers; see the module."""

    never_waits = True
    _is_timed = False
    """Whether the context has the time of the current batch of mail."""
    _has_only_read = True
    """Whether that batch has only served direct reads so far, which leave nothing to do."""

    def __init__(self, node: NodeContext, options: ReplicatorOptions) -> None:
        self._node: Final = node
        self._environment: Final = node.environment
        self._options: Final = options
        settings = buggified(options.settings, node.environment)
        limit, evicts = settings.memory_max, settings.evicts
        self._clock: Final = HybridClock(options.clock_offset_max_ms)
        self._table: Final = make_table(
            options.partitions,
            limit,
            evicts=evicts,
            saved_slots=0 if options.journal is None else options.journal.watermark_slots,
        )
        self._journal: Final = options.journal
        if self._journal is not None:
            self._journal.attach(self._table, self._clock, node.environment.now())
        memory_limit = make_memory_limit(
            self._table, limit, evicts=evicts, uncounted_bytes_max=options.tombstone_max_bytes
        )
        self._coordinator: Final = Coordinator(
            settings, self._clock, self._table, node.new_id, memory_limit
        )
        self._context: Final = self._coordinator.context
        if self._journal is not None:
            self._context.routes.known_boots = self._journal.known_boots
        self._boots: Final = self._context.routes.known_boots
        self._boots_told = self._boots.as_rows()
        self._question: tuple[JournalQuestion, int] | None = None
        """The journal's open question, and the id of that message."""
        self._mail: Final = PeerMail(self._context)
        self._memory: Final = MemoryManager(node, self._coordinator, self._table, memory_limit)
        self._memory_watch: Final = MemoryWatch(node, self._context, options.machine)
        self._dispatcher: Final = Dispatcher(
            self._coordinator, self._journal, tombstone_ttl_ms=options.tombstone_ttl_ms
        )
        self._recovering: Final = CopyRecovery(
            node,
            self._dispatcher,
            self._mail,
            on_change=self._look_if_serving,
            journal=self._journal,
        )
        self._recovery: Final = self._recovering.recovery
        voting = self._recovering.voting
        self._coordinator.boot_gossip.on_fenced = options.on_fenced
        self._digests: Final = DigestAnswers(node, self._context, self._mail, voting, options)
        self._replica: Final = self._dispatcher.replica
        self._direct: Final = self._dispatcher.direct
        self._pushes: Final = Pushes(
            self._coordinator.pusher,
            node.new_id,
            partitions=options.partitions,
            repair_actors=lambda: node.present("hint_queue", "anti_entropy"),
        )
        self._metrics: Final = ReplicatorMetrics(
            node, self._coordinator.counters, self._context.early_sessions
        )
        options.copy_reader.attach(self._context, self._metrics, self._journal)
        self._reply_routes: Final = ReplyRoutes()
        self._held: HeldReplies | None = None
        self._reserved: ReservedReplies | None = None
        if self._journal is not None:
            self._held = HeldReplies(self._journal, node.actor("journal"))
            if not self._journal.is_strict:
                self._reserved = ReservedReplies(self._journal, self._held, self._context)
        self._spans: Final = None if node.spans is None else RequestSpans(node.spans)
        self._followers: Final = Followers(self._table, node.registry)
        questions = RecordQueries(
            self._coordinator, self._replica, self._digests, self._recovery.counters, voting
        )
        self._serving = False
        self._wake_at: float | None = None
        self._expire_is_set = False
        self._wait_idle: list[Reply[None]] = []
        self._handlers: Final[dict[type, Callable[[Context[Any], Any], None]]] = {
            **self._own_handlers(),
            Evict: self._memory.evict,
            FreeMarkers: self._memory.free_markers,
            GetEvictions: self._memory.tell,
            GetSlowRequests: lambda ctx, _: ctx.reply(
                self._metrics.slow.slowest(self._context.wall_ms)
            ),
            SlowRequest: lambda _, call: self._metrics.slow.add(call),
            Deliver: self._pushes.deliver,
            **self._digests.handlers,
            **self._recovering.handlers,
            **questions.handlers,
            **self._followers.handlers,
        }

    def _own_handlers(self) -> dict[type, Callable[[Context[Any], Any], None]]:
        return {
            ClientBatch: self._on_client,
            PeerBatch: self._on_peer,
            _Tick: self._on_tick,
            _Expire: self._on_expire,
            ClientGone: self._on_client_gone,
            PeerUp: self._on_peer_up,
            PeerDown: self._on_peer_down,
            PeersReset: self._on_peers_reset,
            Republish: self._on_tell_again,
            RingChanged: self._on_ring,
            WaitIdle: self._on_wait_idle,
            ChangesSaved: self._on_saved,
            **dict.fromkeys((BeginTurn, ContinueTurn, GetCeiling), self._on_question),
            VoteCast: self._on_vote,
            RootsChanged: self._on_roots,
            BootProven: lambda _, told: self._boots.note_proven(told.node_id, told.boot),
        }

    async def started(self, ctx: Context[Any]) -> None:
        """Ask for the ring. A node with a journal begins with the one that it used last.

        By comparing the two, it finds out which of its copies belong to the ring that it gets.
        """
        journal = self._journal
        ring = None if journal is None else journal.ring_found
        if journal is not None and journal.found is not None and ring is not None:
            view = RingView.of(ring)
            self.receive(ctx, RingChanged(view, (), confirmed=False))
            self._recovery.restored(is_whole=journal.found.is_whole)
            self.settled(ctx)
        if journal is not None:
            journal.is_open = True
        self._node.actor("ring_keeper").tell_control(Republish(ctx.ref))

    def receive(self, ctx: Context[Any], message: Any) -> None:
        """Pass a message to the core; its output leaves in `settled`."""
        if not self._is_timed:
            self._is_timed = True
            self._context.now = now = ctx.now()
            self._context.wall_ms = self._environment.wall_ms(now)
        if self._has_only_read and type(message) is not ClientBatch:
            self._begin_changes()
        self._handlers[type(message)](ctx, message)

    def _begin_changes(self) -> None:
        """Prepare for the first message of a batch that may change something."""
        self._has_only_read = False
        if self._context.now >= self._memory_watch.look_at:
            self._memory_watch.look()

    def settled(self, ctx: Context[Any]) -> None:
        """Send all output of the last batch of mail, one item per receiver."""
        self._context.now = ctx.now()  # includes the time that the mail took
        self._is_timed = False
        if self._has_only_read:
            self._let_out(ctx)
        else:
            self._has_only_read = True
            self._settle_changes(ctx)

    def _settle_changes(self, ctx: Context[Any]) -> None:
        """Begin the rounds of a batch, send its output, and plan what follows from its changes."""
        coordinator = self._coordinator
        while coordinator.flush():
            self._let_out(ctx)  # other nodes work on it while this one continues
        if self._wait_idle:
            coordinator.send_background_work()
        self._let_out(ctx)
        if self._recovery.has_news:
            self._recovering.settled(ctx)
        if self._question is not None and self._journal is not None:
            (question, cause), self._question = self._question, None
            self._node.actor("journal").tell_control(self._journal.answer(question), cause=cause)
        if (rows := self._boots.as_rows()) is not self._boots_told:
            told, self._boots_told = set(self._boots_told), rows
            news = tuple(row for row in rows if row not in told)
            self._node.actor("front_door").tell_control(BootsKnown(news))
        self._arm(ctx)
        if not self._digests.watches and self._table.digests.has_news:
            self._digests.watch(ctx)
        if self._wait_idle and not coordinator.pending and not self._held:
            waiting, self._wait_idle = self._wait_idle, []
            for reply in waiting:
                reply.send(None)

    def _let_out(self, ctx: Context[Any]) -> None:
        context, mail = self._context, self._mail
        output, answers, replies = context.take_output(), mail.answers, context.replies
        if output is None and not answers and not replies:
            return
        mail.answers, context.replies = {}, {}
        if output is None and self._pushes.untold:
            output = Effects()
        if self._reserved is not None:
            if self._reserved.sessions:
                self._reserved.hold_own(output, replies, context.now)
        elif self._held is not None and self._held.hold_all(answers, replies, context.now):
            answers, replies = {}, {}
        header = mail.header()
        if output is not None:
            self._send(ctx, output, answers, header)
        self._reply(header, replies)
        if output is not None:
            self._report(ctx, output)
        for node, some in answers.items():
            mail.send(node, Outgoing(header, some))

    def _on_question(self, ctx: Context[Any], question: JournalQuestion) -> None:
        """Keep the question for `settled`, so that the journal never sees half of a batch."""
        self._question = question, ctx.message_id

    def _on_roots(self, _ctx: Context[Any], message: RootsChanged) -> None:
        if self._journal is not None:
            self._journal.note_roots(message.address, message.roots)

    def _on_vote(self, ctx: Context[Any], vote: VoteCast) -> None:
        assert self._journal is not None, "else no vote is saved"
        self._journal.vote = vote.row
        self._node.actor("journal").tell_control(SaveNow(), cause=ctx.message_id)

    def _on_saved(self, ctx: Context[Any], message: ChangesSaved) -> None:
        """Send the replies and reports that waited for the disk."""
        assert self._journal is not None, "else nothing is saved"
        assert self._held is not None, "there is a journal"
        self._journal.note_saved(message)
        self._recovering.on_saved()
        if self._journal.is_strict:
            self._held.save(self._journal.next_saved)
        for batch in self._held.release(message.turn):
            header, took_s = self._mail.header(), self._context.now - batch.at
            batch.trace_wait(self._node.trace, ctx.path, took_s, message.disk_s)
            for node, answers in batch.answers.items():
                self._mail.send(node, Outgoing(header, answers))
            self._reply(header, batch.replies, took_s)

    # ------------------------------------------------------------------ data path

    def _on_client(self, ctx: Context[Any], batch: ClientBatch) -> None:
        batch.take()
        context, session_id = self._context, batch.session_id
        if not self._reply_routes.heard(session_id, batch.connection, batch.reply_to):
            return  # the connection has ended: an answer would not arrive
        is_sure = self._dispatcher.hear_client(batch.header.clock)
        same_ring = is_sure and batch.header.digest == self._mail.ring_digest
        requests: list[ClientRequest | Settled] = []
        unanswered = 0
        for request in batch.requests:
            if type(request) is not DirectRead and self._has_only_read:
                self._begin_changes()
            if isinstance(request, (DirectRead, DirectWrite)):
                unanswered += not self._serve_direct(ctx, session_id, request, same_ring=same_ring)
            elif isinstance(request, DirectMissed):
                self._direct.report_missed(request, same_ring=same_ring)
            else:
                requests.append(request)
        if self._spans is not None:
            self._spans.received(session_id, requests, context.now)
        if requests:
            chains = [
                chain_of(session_id, request.request_id)
                for request in requests
                if not isinstance(request, Settled)
            ]
            ctx.notes("ClientRequest", chains, message_id=None, cause=ctx.message_id)
            unanswered += self._submit(batch, requests)
        if unanswered:
            batch.on_unanswered(unanswered)

    def _serve_direct(
        self,
        ctx: Context[Any],
        session_id: int,
        request: DirectRead | DirectWrite,
        *,
        same_ring: bool,
    ) -> bool:
        """Answer a request on the direct path; returns False if it came too late for that."""
        reply = self._direct.serve(session_id, request, same_ring=same_ring)
        chain = chain_of(session_id, request.request_id)
        name = type(request).__name__
        ctx.note(
            name, chain=chain, cause=chain, outcome=_outcome_of(reply), bytes=len(request.keys)
        )
        if reply is None:
            return False
        if isinstance(reply, ReplicaReadReply):
            self._metrics.read(reply.records, self._context.wall_ms)
        self._context.answer(session_id, reply)
        return True

    def _submit(self, batch: ClientBatch, requests: list[ClientRequest | Settled]) -> int:
        if batch.is_ordered and self._reserved is not None:
            self._reserved.asked(batch.session_id, requests)
        return self._coordinator.submit(
            batch.session_id, requests, wants_early=batch.wants_early, is_ordered=batch.is_ordered
        )

    def _on_peer(self, ctx: Context[Any], batch: PeerBatch) -> None:
        coordinator, dispatcher, header = self._coordinator, self._dispatcher, batch.header
        own_digest = self._mail.ring_digest
        same_ring = header.digest == own_digest
        counts = dispatcher.hear(batch.sender, batch.boot, header.clock, same_ring)
        if not same_ring and dispatcher.note_other_ring(batch.sender, header.digest, own_digest):
            observed = FrameObserved(batch.sender, header.epoch, header.digest)
            ctx.tell(self._node.actor("ring_keeper"), observed)
        for message in batch.messages if counts else ():
            if isinstance(message, _REPLIES):
                ctx.note(type(message).__name__, cause=message.round_id, outcome=batch.sender)
                coordinator.on_reply(batch.sender, message)
                continue
            if isinstance(message, RepairMessage):
                self._serve_repair(ctx, batch, message, same_ring=same_ring)
                continue
            if isinstance(message, RecoveryMessage):
                told = self._recovering.on_peer(ctx, batch, message, same_ring=same_ring)
                for each in told:
                    self._mail.answer(batch.sender, each)
                continue
            answer = dispatcher.serve(batch.sender, message, same_ring=same_ring)
            if answer is not None:
                self._answer(batch.sender, message, answer)
            self._note_served(ctx, batch.sender, message, _outcome_of(answer))

    def _answer(self, node: str, message: NodeRequest, answer: NodeReply) -> None:
        reserved = self._reserved
        if reserved is None or not reserved.hold_answer(node, message, answer, self._context.now):
            self._mail.answer(node, answer)

    def _serve_repair(
        self, ctx: Context[Any], batch: PeerBatch, message: RepairMessage, *, same_ring: bool
    ) -> None:
        """Serve an actor of a peer that repairs copies."""
        if isinstance(message, DirectMissed):
            self._direct.report_missed(message, same_ring=same_ring)
        else:
            self._digests.ask(ctx, batch.sender, message, batch.header.digest)

    def _note_served(self, ctx: Context[Any], sender: str, message: Any, outcome: str) -> None:
        name, keys = type(message).__name__, len(message.keys)
        ctx.notes(name, message.chains, cause=message.round_id, outcome=outcome, bytes=keys)
        if self._spans is not None and message.traces:
            self._spans.served(message, sender, self._context.now, ctx.now(), outcome)

    def _send(
        self,
        ctx: Context[Any],
        output: Effects,
        answers: dict[str, list[Any]],
        header: FrameHeader,
    ) -> None:
        for chain, took_s in output.contention.items():
            self._node.trace.add(
                "wait", ctx.path, "contention", chain=chain, cause=chain, took=took_s
            )
        if self._spans is not None:
            self._spans.sent(output.sends, self._context.now)
        for node, requests in output.sends.items():
            for sent in requests:
                name, keys, round_id = type(sent).__name__, len(sent.keys), sent.round_id
                ctx.notes(name, sent.chains, message_id=round_id, outcome=node, bytes=keys)
            self._mail.send(node, Outgoing(header, [*answers.pop(node, ()), *requests]))

    def _report(self, ctx: Context[Any], output: Effects) -> None:
        """Report missed writes and finished requests."""
        if output.delivered or output.missed or output.doubtful or self._pushes.untold:
            self._pushes.tell(output)
            record_missed(self._node, ctx, output)
        for done in output.finished:
            chain, outcome, keys = done.chain, done.outcome, len(done.keys)
            self._metrics.finished(done, outcome, self._context.wall_ms)
            ctx.note(
                done.op, chain=chain, cause=chain, outcome=outcome, took=done.took_s, bytes=keys
            )

    def _reply(
        self, header: FrameHeader, by_session: dict[int, list[Any]], disk_s: float = 0.0
    ) -> None:
        for session_id, replies in by_session.items():
            session = self._reply_routes.get(session_id)
            if session is not None and not session.hand_over(Replies(header, replies, 0, disk_s)):
                refusals = [without_values(reply) for reply in replies]
                if not session.hand_over(Replies(header, refusals)):
                    session.tell_control(CloseSlowClient())
            if self._spans is not None:
                self._spans.answered(session_id, replies, self._context.now)

    # ------------------------------------------------------------------ time

    def _arm(self, ctx: Context[Any]) -> None:
        wanted = self._coordinator.wake_at
        if wanted is not None and (self._wake_at is None or wanted < self._wake_at):
            self._wake_at = wanted
            late_s = BUGGIFIED_LATE_S if self._environment.buggify("replicator_ticks_late") else 0.0
            ctx.set_timer("tick", wanted - self._context.now + late_s, _TICK)
        if self._memory.evictor is not None:
            self._memory.arm(ctx)
        if self._table.expiring and not self._expire_is_set:
            self._expire_is_set = True
            ctx.set_timer("expire", EXPIRE_INTERVAL_S, _EXPIRE)

    def _on_tick(self, ctx: Context[Any], _: _Tick) -> None:
        self._wake_at = None
        self._coordinator.tick()
        for node in self._coordinator.take_unresponsive():
            for detector in self._node.present("failure_detector"):
                ctx.tell(detector, ProbeNow(node))

    def _on_expire(self, ctx: Context[Any], _: _Expire) -> None:
        """Remove some expired values, and plan the next slice, unless no record expires."""
        if not self._recovering.is_clock_trusted:
            ctx.set_timer("expire", EXPIRE_INTERVAL_S, _EXPIRE)
            return
        wall_ms = self._context.wall_ms
        self._memory.expired(self._table.expire(wall_ms, EXPIRE_SLICE))
        due_ms = self._table.next_sweep_ms()
        self._expire_is_set = due_ms is not None
        if due_ms is None:
            return
        wait_s = (due_ms - wall_ms) / 1000
        if self._environment.buggify("replicator_sweeps_at_once"):
            wait_s = BUGGIFIED_LATE_S
        elif wait_s > 0.0:
            wait_s = min(max(wait_s, EXPIRE_INTERVAL_S), EXPIRE_INTERVAL_MAX_S)
        ctx.set_timer("expire", wait_s, _EXPIRE)

    # ------------------------------------------------------------------ ring, peers, clients

    def _on_ring(self, ctx: Context[Any], message: RingChanged) -> None:
        if self._journal is not None:
            self._journal.ring = message.view.as_wire()
        self._mail.set_view(message.view)
        self._coordinator.set_view(message.view)
        self._digests.set_view(message.view)
        self._recovering.enter_ring(
            ctx, message.view, dict(message.founding), confirmed=message.confirmed
        )
        self._look_if_serving()

    def _on_peer_up(self, _ctx: Context[Any], message: PeerUp) -> None:
        self._mail.links[message.node_id] = message.link
        self._dispatcher.peer_up(message.node_id, message.boot)
        self._look_if_serving()

    def _look_if_serving(self) -> None:
        """Report once that a quorum is reachable for every key and no local copy is missing."""
        if (
            not self._serving
            and not self._recovering.voting.recovering_bits
            and self._coordinator.serving
        ):
            self._serving = True
            self._options.on_serving()

    def _on_peer_down(self, _ctx: Context[Any], message: PeerDown) -> None:
        self._mail.links.pop(message.node_id, None)
        self._dispatcher.peer_down(message.node_id)

    def _on_peers_reset(self, _ctx: Context[Any], _: PeersReset) -> None:
        nodes = list(self._mail.links)
        self._mail.links.clear()
        for node in nodes:
            self._dispatcher.peer_down(node)

    def _on_tell_again(self, ctx: Context[Any], message: Republish) -> None:
        """Send the current ring to the ring keeper, which has lost its own in a restart."""
        view = self._coordinator.view
        if view is not None:
            message.to.tell_control(
                RingHeard(self._node.node_id, list(view.as_wire())),
                cause=ctx.message_id,
            )

    def _on_client_gone(self, _ctx: Context[Any], message: ClientGone) -> None:
        if self._reply_routes.gone(message.session_id, message.connection):
            self._coordinator.client_gone(message.session_id)
            if self._spans is not None:
                self._spans.client_gone(message.session_id, self._context.now)

    def _on_wait_idle(self, ctx: Context[Any], _: WaitIdle) -> None:
        self._wait_idle.append(ctx.take_reply())

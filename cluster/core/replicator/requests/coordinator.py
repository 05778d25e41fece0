"""The coordinator: takes client requests, runs quorum rounds, answers each request once.

Any node coordinates for any key. A request is checked, stamped and put into rounds. `flush` sends
the rounds: one batch per node for everything that came in one batch of mail. Output gathers in
`context`, and `wake_at` says when `tick` is needed next.

`rounds` exchanges all messages with owners. What to ask, and when the answers are enough, is
decided by `writes`, `reads` and, for level LINEARIZABLE, `proposer`. See `quorum` for how answers
count, `reply_cache` for retries of a client, and `admission` for what is refused at once.
"""

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import Final

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    ClientRequest,
    Delete,
    Expire,
    FailureCode,
    Origin,
    Read,
    Refused,
    Settled,
    Touch,
    Write,
)
from cluster.core.owners.routes import Routes
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.eviction.evictor import Evictor
from cluster.core.replicator.paxos.abandoned_promises import PromiseCleaner
from cluster.core.replicator.paxos.acceptor import Acceptor
from cluster.core.replicator.paxos.intake import StepIntake
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.outcomes import StepOutcomes
from cluster.core.replicator.paxos.proposer import Proposer
from cluster.core.replicator.paxos.rounds import PaxosRound, PaxosRounds
from cluster.core.replicator.replication.admission import RETRY_AFTER_MS, refusal
from cluster.core.replicator.replication.context import (
    CoordinatorContext,
    Counters,
    NodeReply,
    Settings,
)
from cluster.core.replicator.replication.mixed_reads import MixedReadRound
from cluster.core.replicator.replication.push import Pusher
from cluster.core.replicator.replication.quorum import ReadRound, WriteRound
from cluster.core.replicator.replication.reads import ReadCoordinator
from cluster.core.replicator.replication.request import (
    ATOMIC,
    DELETE,
    DELIVER,
    EXPIRE,
    GET,
    SET,
    TOUCH,
    UPKEEP,
    PendingRequest,
)
from cluster.core.replicator.replication.rounds import Rounds
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.replication.write_back import WriteBack
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.replicator.requests.backlog import Backlog
from cluster.core.replicator.requests.boot_gossip import BootGossip
from cluster.core.replicator.requests.direct import may_continue
from cluster.core.replicator.requests.reply_cache import ReplyCache, SessionReplies
from cluster.core.replicator.requests.room_elsewhere import RoomElsewhere
from cluster.core.replicator.requests.undecided_guesses import UndecidedGuesses
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    LOWEST_BALLOT,
    HybridClock,
    final_stamp,
    hlc_of,
    is_ballot,
    stamp,
    stamps_in,
)
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.sealing import is_unsealed_register
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS, BootId, Level, NodeId, Stamp

_OPS: Final = {
    Write: SET,
    Delete: DELETE,
    Read: GET,
    Touch: TOUCH,
    Expire: EXPIRE,
    Atomic: ATOMIC,
}


class Coordinator:
    """The client operations of one node; its context has the current time."""

    def __init__(
        self,
        settings: Settings,
        clock: HybridClock,
        table: RecordTable,
        new_id: Callable[[], int],
        memory_limit: MemoryLimit | None = None,
    ) -> None:
        self.context: Final = CoordinatorContext(settings, clock, table, new_id, memory_limit)
        self._context: Final = self.context
        self._rounds: Final = Rounds(self._context)
        settled = self._on_settled
        seek_room = RoomElsewhere(self._context, self._rounds, settled).seek
        self._writes: Final = WriteCoordinator(self._context, self._rounds, seek_room, settled)
        self._write_back: Final = WriteBack(self._context, self._rounds, self._writes)
        self._reads: Final = ReadCoordinator(
            self._context, self._rounds, self._write_back, self._writes.write_final, settled
        )
        self._writes.read_again = self._reads.add
        self._undecided: Final = UndecidedGuesses(self._context, self._reads, self._writes)
        self._writes.on_undecided = self._undecided.read
        self.acceptor: Final = Acceptor(table, self._context.promises)
        open_steps = OpenSteps(settled)
        self._key_queues: Final = KeyQueues()
        self._intake: Final = StepIntake(self._context, self._key_queues, open_steps, seek_room)
        self._context.registers = self._intake
        self.acceptor.on_replaced = self._intake.keep_replaced
        self._proposer: Final = Proposer(
            self._context,
            self._key_queues,
            open_steps,
            StepOutcomes(self._context, open_steps, self._reads, self._writes),
            partial(
                PaxosRounds, self._context, self._rounds, self.acceptor, self._reads, self._writes
            ),
        )
        self._promise_cleaner: Final = PromiseCleaner(self._context)
        self._reply_cache: Final = ReplyCache()
        self._backlog: Final = Backlog(self._context, self._start_request, self._refuse)
        self._taken_over = 0
        """The highest reading that clients have handed over: the clock may not have followed it."""
        self.boot_gossip: Final = BootGossip(self._context, self.learn_boot)
        self.pusher: Final = Pusher(self._context, self._writes)

    def evictor(
        self, memory_limit: MemoryLimit, popularity: Popularity, rng: random.Random
    ) -> Evictor:
        """Create the evictor of this node's table."""
        return Evictor(
            self._context, self._writes, self._intake.evict, memory_limit, popularity, rng
        )

    # ------------------------------------------------------------------ requests

    def submit(
        self,
        session_id: int,
        requests: Sequence[ClientRequest | Settled],
        *,
        wants_early: bool = False,
        is_ordered: bool = False,
    ) -> int:
        """Take the requests of one frame of a client. They are sent with the next `flush`.

        With `wants_early`, the session takes an `EarlyWriteReply`. With `is_ordered`, it may use
        reserved keys.

        Returns:
            How many get no answer of their own: retries of writes that are under way or settled.
        """
        context, unanswered = self._context, 0
        context.asked_at = context.now
        if wants_early:
            context.early_sessions.add(session_id)
        session = self._reply_cache.get(session_id)
        for request in requests:
            if isinstance(request, Settled):
                self._reply_cache.settle(session, request.below)
            elif isinstance(request, Read):
                self._begin(session, request, is_ordered=is_ordered)
            elif request.request_id in session.outcomes:
                unanswered += not self._repeat(session, request)
            elif request.request_id < session.settled_below:
                unanswered += 1
                context.counters.requests_repeated += 1  # a late copy of a settled write
            elif self._reply_cache.begin(session, request.request_id):
                self._begin(session, request, is_ordered=is_ordered)
            else:
                self._too_many(session, request)
        return unanswered

    def flush(self) -> bool:
        """Send everything that was taken.

        Returns:
            Whether large writes are still to be applied to the local copies. The next call does
            that, while the other owners work on them, too.
        """
        context = self._context
        overwritten = context.table.overwritten
        if overwritten.is_due(context.now):  # of two clocks, either may be far ahead
            overwritten.forget(
                context.now, min(context.clock.last, context.wall_ms << COUNTER_BITS)
            )
        has_limit = context.memory_limit is not None
        if has_limit:
            self._backlog.flush()
        if self._writes.unapplied:
            self._writes.apply_large()
        queues = self._key_queues
        rounds = self._rounds
        # Start the gathered rounds, and those that they lead to at once.
        while (queues.ready and queues.has_room) or rounds.gathered:
            if queues.ready:
                self._proposer.propose()
            rounds.flush()
        if context.memory_limit is not None:
            self._backlog.started()
            evicts = context.memory_limit.evicts
            context.memory_limit.begun = 0 if evicts else self._writes.unapplied_growth()
        return bool(self._writes.unapplied)

    def take_unresponsive(self) -> tuple[NodeId, ...]:
        """Take the nodes that needed a resend since the last call."""
        doubted = tuple(self._context.unresponsive)
        self._context.unresponsive.clear()
        return doubted

    def send_background_work(self) -> None:
        """Send at once what gathers in the background, since this node is about to stop."""
        self._proposer.late_accepts.flush()
        self._context.send_held()

    def client_gone(self, session_id: int) -> None:
        """Note that a client's connection has ended; its outcomes are kept for a while."""
        self._context.early_sessions.discard(session_id)
        self._reply_cache.session_ended(session_id, self._context.now)

    def _begin(self, session: SessionReplies, request: ClientRequest, *, is_ordered: bool) -> None:
        context = self._context
        context.counters.requests += 1
        refused = refusal(context, request, is_ordered=is_ordered)
        if refused is not None:
            self._refuse(session, refused, is_read=isinstance(request, Read))
        elif context.memory_limit is None or not self._backlog.queue_if_full(session, request):
            self._start_request(session, request, context.now)

    def _refuse(self, session: SessionReplies, refused: Refused, *, is_read: bool = False) -> None:
        """Answer a request with a refusal; for a write, keep it in the reply cache."""
        self._context.answer(session.session_id, refused)
        if not is_read:
            self._reply_cache.end(session.session_id, refused.request_id, refused)

    def _start_request(self, session: SessionReplies, request: ClientRequest, since: float) -> None:
        """Begin a request that came at the time `since`."""
        context = self._context
        kind, keys = type(request), request.keys
        pending = PendingRequest(
            _OPS[kind],
            session.session_id,
            request.request_id,
            request.level,
            min(request.deadline, context.now + context.settings.timeout_max_s),
            since,
            keys,
        )
        context.pending += 1
        groups = context.routes.groups_of(keys)
        if request.level == Level.LINEARIZABLE:
            if isinstance(request, Atomic):
                pending.kind = AtomicKind(request.kind)
            self._intake.submit(pending, groups, request)
        elif isinstance(request, (Write, Delete)):
            (self._take_over if request.tried else self._write)(pending, groups, request)
        elif isinstance(request, Read):
            pending.known = request.known
            self._reads.submit(pending, groups)
        else:
            if request.ttl_ms:
                pending.expiry_ms = context.wall_ms + request.ttl_ms
            if not touch_registers(context, pending):
                self._reads.submit(pending, groups)
        if pending.open_parts == 0:
            self._on_settled(pending)

    def _repeat(self, session: SessionReplies, request: ClientRequest) -> bool:
        """Answer a retry with the outcome of the first attempt.

        Returns:
            Whether there is an outcome yet. If not, the answer to the first attempt is that to the
            retry.
        """
        self._context.counters.requests_repeated += 1
        outcome = session.outcomes[request.request_id]
        if outcome is not None:
            self._context.answer(session.session_id, outcome)
        return outcome is not None

    def _too_many(self, session: SessionReplies, request: ClientRequest) -> None:
        """Refuse a write without noting it: a write that is not noted must not be begun."""
        context = self._context
        context.counters.requests += 1
        context.counters.requests_overloaded += 1
        text = f"{session.under_way} writes of this client are under way: wait for their outcomes"
        refused = Refused(request.request_id, FailureCode.OVERLOADED, text, RETRY_AFTER_MS)
        context.answer(session.session_id, refused)

    def _write(
        self, pending: PendingRequest, groups: Mapping[int, Sequence[int]], request: Write | Delete
    ) -> None:
        """Begin a write: guess the stamp of keys whose owners are calm, and else ask them first."""
        context = self._context
        reading = context.clock.tick(context.wall_ms)
        is_final = pending.level == Level.ONE and self._is_above_own_copies(reading, groups)
        pending.stamp = (final_stamp if is_final else stamp)(reading, context.settings.boot)
        records = _records_of(request, pending.stamp, context.wall_ms)
        if is_final:
            self._writes.submit(pending, groups, records, WriteKind.FINAL)
            return
        asking = {group: each for group, each in groups.items() if self._must_ask(group, pending)}
        if asking:
            reach(Rare.ASKED_FIRST)
            context.counters.writes_asked_first += sum(map(len, asking.values()))
            pending.unsent = records
            if isinstance(request, Write):
                self._backlog.reserve(pending, request)
            self._reads.submit(pending, self._writes.admit_to_ask(pending, asking))
            groups = {group: each for group, each in groups.items() if group not in asking}
        self._writes.submit(pending, groups, records)

    def _is_above_own_copies(self, reading: int, groups: Iterable[int]) -> bool:
        """Whether this node is the one owner that a write at ONE would ask, and need not."""
        routes = map(self._context.routes.route, groups)
        return reading > self._taken_over and all(each.local and each.mixes for each in routes)

    def _must_ask(self, group: int, pending: PendingRequest) -> bool:
        """Whether an owner is away, recovers, is being replaced or has lately refused messages."""
        context, route = self._context, self._context.routes.route(group)
        if context.is_disk_stuck:
            route = context.route_for(pending.keys[0], route)
        if not route.mixes or route.reachable < len(route.owners):
            return route.serves[pending.level]  # else the write fails at once
        if context.calm.holds_among(route.owners, context.now):
            return False
        reach(Rare.ASKED_AFTER_REFUSAL)
        return True

    def _take_over(
        self, pending: PendingRequest, groups: Mapping[int, Sequence[int]], request: Write | Delete
    ) -> None:
        """Continue a write that its client has begun, under the last stamp that it has tried."""
        self._context.counters.direct_taken_over += 1
        stamps, indices = stamps_in(request.tried), range(len(pending.keys))
        if not may_continue(self._context, pending.session_id, stamps[-1]):
            text = (
                f"{pending.op} at {pending.level_name}: the client's stamp does not fit the clock "
                "of this node; it may or may not have taken effect: read it back or do it again"
            )
            pending.fail(indices, FailureCode.TIMEOUT, text)
            return
        reach(Rare.CLIENT_HANDED_OVER)
        self._taken_over = max(self._taken_over, hlc_of(stamps[-1]))
        pending.stamp, pending.earlier = stamps[-1], {index: [*stamps] for index in indices}
        latest_ms = self._context.wall_ms + 2 * self._context.clock.offset_max_ms
        written_ms = min(hlc_of(pending.stamp) >> COUNTER_BITS, latest_ms)
        records = _records_of(request, pending.stamp, written_ms)
        self._writes.submit(pending, groups, records, begun=True)

    # ------------------------------------------------------------------ answers

    def on_reply(self, sender: NodeId, reply: NodeReply) -> None:
        """Take the answer of a replica."""
        self.learn_boot(sender, reply.boot)
        if not reply.boots or self.boot_gossip.learn_from(sender, reply.boots):
            self._rounds.on_reply(sender, reply)

    def _on_settled(self, request: PendingRequest) -> None:
        """Answer a request whose parts are all closed.

        A touch or an expire may continue with its second stage first, and a read with seals.
        """
        context = self._context
        if request.op == DELIVER:
            context.delivered(request)
            return
        if request.op == UPKEEP:
            return
        if request in self._undecided.reading:
            self._undecided.on_read(request)
            return
        if request.unsent:
            self._backlog.release(request)
        is_read = request.op in (TOUCH, EXPIRE) and request.level != Level.LINEARIZABLE
        if is_read and not request.writing and write_expiries(context, self._writes, request):
            return
        if request.op == GET and seal_expired(context, request):
            return
        if request.failures:
            context.counters.requests_timed_out += request.outcome == "timeout"
            context.counters.requests_unavailable += request.outcome == "unavailable"
        reply = context.finish(request)
        if request.op != GET:
            self._reply_cache.end(request.session_id, request.request_id, reply)

    # ------------------------------------------------------------------ time, peers and ring

    def tick(self) -> None:
        """Run deadlines, resends and other work that is due."""
        if self._context.memory_limit is not None:
            self._backlog.tick()
        if self._context.promises.open:
            self._promise_cleaner.tick()
        if self._key_queues.by_key:
            self._proposer.tick()
        self._rounds.tick()
        if (self._context.held_until or inf) <= self._context.now:
            self._context.send_held()
        if self._proposer.late_accepts.wake_at is not None:
            self._proposer.late_accepts.tick()
        if self._write_back.repairs.wake_at is not None:
            self._write_back.repairs.tick()

    @property
    def wake_at(self) -> float | None:
        """When `tick` is needed next; None if nothing waits."""
        times = (
            self._rounds.wake_at,
            self._context.held_until,
            self._proposer.wake_at if self._key_queues.by_key else None,
            self._promise_cleaner.look_at if self._context.promises.open else None,
            self._proposer.late_accepts.wake_at,
            self._write_back.repairs.wake_at,
            self._backlog.wake_at if self._context.memory_limit is not None else None,
        )
        return min(filter(None, times), default=None)

    def set_view(self, view: RingView) -> None:
        """Route by this ring from now on.

        If the ring has changed, open rounds begin again: owners answer at one epoch only.
        """
        context, known = self._context, self._context.routes.view
        while self.flush():
            pass
        context.routes.set_view(view)
        if known is not None and known.digest != view.digest:
            if view.table_number != known.table_number:
                context.old_peers.changed_at = context.clock.read(context.wall_ms) + 1
            context.send_held()
            context.effects.sends.clear()  # they would be sent as if made for the new ring
            self._rounds.restart()
            self._proposer.restart()
            self._write_back.repairs.ring_changed()

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Add a peer that can be reached, in this boot."""
        self.flush()
        self._context.routes.peer_up(node, boot)
        self.learn_boot(node, boot)
        self._rounds.peer_up(node)

    def peer_down(self, node: NodeId) -> None:
        """Remove a peer that can no longer be reached."""
        self.flush()
        self._context.send_held()
        self._context.routes.peer_down(node)
        self._reads.peer_down(node)
        self._writes.peer_down(node)
        self._write_back.repairs.forget(node)

    def ring_matches(self, node: NodeId) -> None:
        """Resend to a node the messages that it refused while its ring was different."""
        self._rounds.ring_matches(node)

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Learn a boot of a node: answers of its older boots no longer count."""
        if self._context.routes.learn_boot(node, boot):
            self._context.old_peers.changed_at = self._context.clock.last + 1
            self._rounds.void(node, boot)

    def own_copies_opened(self) -> None:
        """Note that this node, as a new owner, accepts writes for more partitions."""
        self._writes.own_copies_opened()

    def set_warming(self, node: NodeId, bits: int) -> None:
        """Note which partitions a node, this one or a peer, is recovering, as a bitmap."""
        # No flush: after a ring change, rounds must not start before the local copies are marked.
        self._context.routes.set_warming(node, bits)
        if node != self._context.settings.node_id:
            self._writes.recovered(node)

    # ------------------------------------------------------------------ looking in

    @property
    def routes(self) -> Routes:
        """The reachable peers, their boots, and the partitions that they are recovering."""
        return self._context.routes

    @property
    def view(self) -> RingView | None:
        """The current ring; None before there is one."""
        return self._context.routes.view

    @property
    def pending(self) -> int:
        """Client requests that are not answered yet."""
        return self._context.pending

    @property
    def serving(self) -> bool:
        """Whether a quorum of owners can be reached for every key."""
        routes, view = self._context.routes, self._context.routes.view
        if view is None:
            return False
        found = map(routes.route, sorted(set(routes.groups)))  # lazy: stops at the first failure
        return all(route.serves[Level.QUORUM] for route in found)

    @property
    def counters(self) -> Counters:
        """Events since the start."""
        self._context.counters.outcomes_forgotten = self._reply_cache.forgotten
        return self._context.counters

    @property
    def delayed(self) -> int:
        """Writes that have waited for memory since the start."""
        return self._backlog.delayed

    def gauges(self) -> dict[str, int]:
        """Current quantities, by name.

        Returns:
            writes_waiting: client writes that wait now until eviction has freed memory.
            requests_pending: requests that are pending now.
            rounds_write: rounds of writes in progress now.
            rounds_read: rounds of reads in progress now.
            rounds_register: rounds at `LINEARIZABLE` in progress now.
            registers_busy: keys with a proposal now.
            register_promises: open promises of this node.
            read_repairs_waiting: read repairs that wait for their batch now.
            peers_slow: peers that are asked last now.
            sessions: client sessions that the node knows now.
        """
        return {
            "writes_waiting": len(self._backlog),
            "requests_pending": self._context.pending,
            "rounds_write": len(self._rounds.of(WriteRound)),
            "rounds_read": len(self._rounds.of(ReadRound)) + len(self._rounds.of(MixedReadRound)),
            "rounds_register": len(self._rounds.of(PaxosRound)),
            "registers_busy": len(self._key_queues.by_key),
            "register_promises": self.acceptor.promises,
            "read_repairs_waiting": len(self._write_back.repairs),
            "peers_slow": self._rounds.peer_latency.slow,
            "sessions": len(self._reply_cache),
        }


def _records_of(request: Write | Delete, at: Stamp, wall_ms: int) -> list[bytes]:
    """The records of a write with this stamp, whose time to live begins at `wall_ms`."""
    if isinstance(request, Delete):
        return [rec.tombstone(at)] * len(request.keys)
    if request.ttl_ms:
        expiry_ms = rec.expiry_after(wall_ms, request.ttl_ms)
        return [rec.make(at, body, expiry_ms) for body in request.bodies]
    return [at + body for body in request.bodies]


def seal_expired(context: CoordinatorContext, read: PendingRequest) -> bool:
    """Let a read seal the registers that it has found expired; False: there are none."""
    if max(filter(None, read.records), default=b"") < LOWEST_BALLOT:
        return False
    if read.level == Level.ONE:
        return False
    wall_ms = context.judged_at_ms(read)
    for index, record in enumerate(read.records):
        if is_unsealed_register(record, wall_ms) and index not in (read.failures or ()):
            context.registers.continue_as_register(read, index)
    return read.open_parts > 0


def touch_registers(context: CoordinatorContext, request: PendingRequest) -> bool:
    """Touch the keys as registers if all local copies are registers; returns False otherwise."""
    copies = [context.table.get(key) for key in request.keys]
    if not all(copy is not None and is_ballot(copy) for copy in copies):
        return False
    request.writing, request.records = True, [None] * len(copies)
    for index in range(len(copies)):
        context.registers.continue_as_register(request, index)
    return True


def write_expiries(
    context: CoordinatorContext, writes: WriteCoordinator, request: PendingRequest
) -> bool:
    """Write the records that were read with their new expiry; False: there is nothing to write.

    This is the second stage of a touch or an expire; see docs/protocol/reads-and-writes.md.
    """
    request.writing = True
    ending = rec.prolonged if request.op == TOUCH else rec.expiring_at
    started_ms = context.started_ms(request)
    written: dict[int, bytes] = {}
    for index, record in enumerate(request.records):
        if record is None or (request.failures is not None and index in request.failures):
            continue
        is_visible = rec.is_visible(record, context.wall_ms)
        # A value that has expired during the read may have been replaced or prolonged in time.
        is_in_doubt = request.level != Level.ONE and rec.is_visible(record, started_ms)
        if not (is_visible or is_in_doubt or is_unsealed_register(record, context.wall_ms)):
            continue
        if is_ballot(record) or not is_visible:
            request.records[index] = None  # the step of the register decides the answer
            context.registers.continue_as_register(request, index)
            continue
        after = ending(record, request.expiry_ms)
        if after is not record or request.level == Level.ALL:  # else enough owners have it
            request.records[index] = after
            written[index] = rec.stamp_of(after)
    request.restamped = written
    groups: dict[int, list[int]] = {}
    for group, members in context.routes.groups_of(request.keys).items():
        present = [index for index in members if index in written]
        if present:
            groups[group] = present
    if groups:
        writes.submit(request, groups, request.records, WriteKind.FINAL, Origin.WRITE_BACK)
    return request.open_parts > 0

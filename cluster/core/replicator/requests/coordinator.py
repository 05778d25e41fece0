"""The coordinator: runs quorum rounds for client requests, and answers each request once.

Any node can coordinate any key. The sections of `Coordinator` follow the path of a request:

1. `submit` validates it, sets its first stage, and adds its keys to rounds or to per-key Paxos
   queues. Each round or queued step is an open *part* of the request.
2. `flush` starts the rounds, so that requests from one batch of messages share their frames.
3. `on_reply` and `tick` pass each answer and timeout to its round's handler. The handler adds
   follow-ups to the agenda, such as closing a part, or rereading or restamping a key.
4. `_follow_agenda` executes the follow-ups.
5. When the last part closes, `_end_stage` answers the request or starts its next stage.

    set, delete       WRITING, or ASKING_FIRST if an owner is not healthy  `writes`
    get               READING                                              `reads`
    touch, expire     READING_VALUES, then WRITING_EXPIRIES                `reads`, `expiries`
    add at QUORUM     READING_GAPS, then FILLING                           `reads`, `fills`
    incr, add, ...    PROPOSING                                            `intake`, `proposer`

For example, an `incr` waits in its key's queue until `flush` turns it into a proposal. Whenever
enough owners have answered, `Advance` moves the proposal to its next phase: prepare, accept,
result. `StepDone` then closes the request's part.

Messages and replies accumulate in `output`, and `wake_at` is the time of the next `tick`. See
`quorum` for counting answers, `reply_cache` for client retries, and `admission` for refusals.

A write usually *guesses* its stamp: it takes one from the local clock, and is restamped if a
majority of the owners have newer records. That decision can require an answer from every owner. If
an owner might not answer, the write therefore *asks first* for the owners' highest stamps, and then
takes a higher, *final* stamp. A *register* is a key that was written at level LINEARIZABLE.
"""

import random
from collections.abc import Callable, Iterable, Mapping, Sequence
from math import inf
from typing import Final, TypeAlias, assert_never

from cluster.core.messages.operations import (
    INQUIRY_IDS_MAX,
    AboutRequests,
    Atomic,
    AtomicKind,
    ClientRequest,
    Delete,
    Expire,
    Failure,
    FailureCode,
    Inquiry,
    InquiryReply,
    Origin,
    Read,
    Refused,
    Settled,
    Touch,
    Write,
)
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import NodeReply
from cluster.core.replicator.common.request import (
    ATOMIC,
    DELETE,
    EXPIRE,
    GET,
    SET,
    TOUCH,
    PendingRequest,
    RequestStage,
)
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.eviction.evictor import Evictor
from cluster.core.replicator.paxos.follow_ups import (
    Advance,
    AskApart,
    EndProposal,
    FollowUp,
    QueueSteps,
    StepDone,
)
from cluster.core.replicator.paxos.rounds import PaxosRound
from cluster.core.replicator.replication.admission import RETRY_AFTER_MS
from cluster.core.replicator.replication.follow_ups import (
    AdoptLateWrite,
    CheckGuesses,
    GoOnAsRegister,
    PartDone,
    PushRecords,
    ReadAgain,
    ReadApart,
    RepairLater,
    Restamp,
    TellEarly,
    WriteAgain,
    WriteFinal,
)
from cluster.core.replicator.replication.mixed_reads import MixedReadRound
from cluster.core.replicator.replication.quorum import ReadRound, Round, WriteRound
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.requests.backlog import answer_by
from cluster.core.replicator.requests.boot_gossip import BootGossip
from cluster.core.replicator.requests.components import CoordinatorParts
from cluster.core.replicator.requests.direct import may_continue
from cluster.core.replicator.requests.fills import write_absent
from cluster.core.replicator.requests.invariants import check_invariants
from cluster.core.replicator.requests.reply_cache import ReplyCache, SessionReplies
from cluster.core.ring.ring import RingView
from cluster.core.snapshot import StateSnapshot
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    HybridClock,
    final_stamp,
    hlc_of,
    stamp,
    stamps_in,
    wall_ms_of,
)
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, BootId, Level, NodeId, Stamp

Groups: TypeAlias = Mapping[int, Sequence[int]]
"""The indices of a request's keys, by partition group; see `Routes.groups`."""

_OP_AND_FIRST_STAGE: Final = {
    Write: (SET, RequestStage.WRITING),
    Delete: (DELETE, RequestStage.WRITING),
    Read: (GET, RequestStage.READING),
    Touch: (TOUCH, RequestStage.READING_VALUES),
    Expire: (EXPIRE, RequestStage.READING_VALUES),
    Atomic: (ATOMIC, RequestStage.PROPOSING),
}
"""The operation name and usual first stage of each request type."""

_OUT_OF_TIME: Final = frozenset((FailureCode.TIMEOUT, FailureCode.UNAVAILABLE))
_DISK_ADVICE: Final = "keep the node running, and see hypercache doctor"


class Coordinator:
    """Coordinates one node's client requests. The actor sets `time` before each batch."""

    def __init__(
        self,
        settings: Settings,
        clock: HybridClock,
        table: RecordTable,
        new_id: Callable[[], int],
        memory_limit: MemoryLimit | None = None,
        *,
        known_boots: KnownBoots | None = None,
        on_fenced: Callable[[NodeId, BootId], None] = lambda *_: None,
    ) -> None:
        """Start without a ring.

        See `Routes` for `known_boots`, and `BootGossip` for `on_fenced`.
        """
        parts = CoordinatorParts(settings, clock, table, new_id, memory_limit, known_boots)
        self.settings: Final = settings
        self.clock: Final = clock
        self.time: Final = parts.time
        self.routes: Final = parts.routes
        self.replicas: Final = parts.replicas
        self.output: Final = parts.output
        self.acceptor: Final = parts.acceptor
        self.pusher: Final = parts.pusher
        self.protected_room: Final = parts.intake.protected_room
        self.boot_gossip: Final = BootGossip(
            settings, parts.time, clock, parts.routes, parts.counters, self.learn_boot, on_fenced
        )
        self._parts: Final = parts
        self._agenda: Final = parts.agenda
        self._rounds: Final = parts.rounds
        self._counters: Final = parts.counters
        self._reply_cache: Final = ReplyCache()
        self._begun = 0
        """The number of client requests that have started and are not yet answered."""
        self._has_only_disk = False
        """Whether this node has a disk, and each key has a single replica."""
        self._taken_over = 0
        """The highest clock reading among the writes taken over from the direct path. It may be
        ahead of the local clock."""

    # ------------------------------------------------------------------ 1. a request begins

    def submit(
        self,
        session_id: int,
        requests: Sequence[ClientRequest | AboutRequests],
        *,
        wants_early: bool = False,
        is_ordered: bool = False,
    ) -> int:
        """Accept the requests of one client frame. Their rounds start with the next `flush`.

        With `wants_early`, the session accepts `EarlyWriteReply`. With `is_ordered`, the requests
        come from an ordered database and may use reserved keys.

        Returns:
            The number of requests that get no reply of their own: retries of pending or settled
                writes, and inquiries that find no lost request.
        """
        self.time.asked_at = self.time.now
        if wants_early:
            self.output.early_sessions.add(session_id)
        session = self._reply_cache.get(session_id)
        unanswered = 0
        for request in requests:
            if isinstance(request, Settled):
                self._reply_cache.settle(session, request.below)
            elif isinstance(request, Read):
                session.reads.add(request.request_id)
                self._admit(session, request, is_ordered=is_ordered)
            elif isinstance(request, Inquiry):
                unanswered += not self._answer_inquiry(session, request)
            elif request.request_id in session.outcomes:  # a retry
                unanswered += not self._repeat(session, request)
            elif request.request_id < session.settled_below:
                unanswered += 1
                self._counters.requests_repeated += 1  # a late copy of a settled write
            elif request.request_id < session.forgotten_below:
                self._refuse_as_forgotten(session, request)
            elif self._reply_cache.begin(session, request.request_id):
                self._admit(session, request, is_ordered=is_ordered)
            else:
                self._refuse_as_overloaded(session, request)
        return unanswered

    def _admit(self, session: SessionReplies, request: ClientRequest, *, is_ordered: bool) -> None:
        """Start a new request, unless it is refused or must wait for memory."""
        parts = self._parts
        self._counters.requests += 1
        refused = parts.admission.refusal(request, self.pending, is_ordered=is_ordered)
        if refused is not None:
            self._refuse(session, request, refused)
        elif self.replicas.memory_limit is None or not parts.backlog.queue_if_full(
            session, request
        ):
            self._begin(session, request, self.time.now)

    def _begin(self, session: SessionReplies, request: ClientRequest, since: float) -> None:
        """Start the first stage of a request that arrived at `since`."""
        op, stage = _OP_AND_FIRST_STAGE[type(request)]
        deadline = min(request.deadline, self.time.now + self.settings.timeout_max_s)
        # Answer early, so that partial results, or an error that names the disk, arrive in time.
        if len(request.keys) > 1 or self._has_only_disk:
            deadline = answer_by(deadline, self.time.now)
        pending = PendingRequest(
            op,
            session.session_id,
            request.request_id,
            request.level,
            deadline,
            since,
            request.keys,
            stage,
        )
        pending.ttl_ms = getattr(request, "ttl_ms", 0)
        pending.purpose = getattr(request, "purpose", 0)
        self._begun += 1
        groups = self.routes.groups_of(request.keys)
        if request.level == Level.LINEARIZABLE:
            self._begin_proposing(pending, groups, request)
        elif isinstance(request, Read):
            pending.known = request.known
            self._parts.reads.submit(pending, groups)
        elif not isinstance(request, (Write, Delete)):
            if isinstance(request, Atomic):
                self._begin_fill(pending, groups, request)
            else:
                self._begin_touch(pending, groups, request.ttl_ms)
        elif request.tried:  # the client started it on the direct path
            self._take_over(pending, groups, request)
        else:
            self._begin_write(pending, groups, request)
        if pending.open_parts == 0:  # all its keys failed immediately
            self._end_stage(pending)

    def _begin_proposing(
        self, pending: PendingRequest, groups: Groups, request: ClientRequest
    ) -> None:
        """Start a LINEARIZABLE request by queueing one step for each key."""
        if not isinstance(request, Read):  # a get stays in READING at every level
            pending.stage = RequestStage.PROPOSING
        if isinstance(request, Atomic):
            pending.kind = AtomicKind(request.kind)
        self._parts.intake.submit(pending, groups, request)

    def _begin_fill(self, pending: PendingRequest, groups: Groups, request: Atomic) -> None:
        """Start a fill by reading its keys.

        If this node has no room for the records, run a LINEARIZABLE `add` instead, because an `add`
        can succeed on the other owners alone.
        """
        records = _records_of(request, stamp(0, 0), self.time.wall_ms)
        limit = self.replicas.memory_limit
        if limit is None or limit.has_room_for(request.keys, records, Origin.CLIENT):
            pending.kind, pending.stage = AtomicKind.ADD, RequestStage.READING_GAPS
            pending.unsent = records
            self._parts.backlog.reserve(pending, request)
            self._parts.reads.submit(pending, groups)
        else:
            pending.level = Level.LINEARIZABLE
            self._begin_proposing(pending, groups, request)

    def _begin_touch(self, pending: PendingRequest, groups: Groups, ttl_ms: int) -> None:
        """Start a touch or expire by reading its keys, unless all are known to be registers."""
        if ttl_ms:
            pending.expiry_ms = self.time.wall_ms + ttl_ms
        if self._parts.expiries.has_only_registers(pending):
            pending.stage = RequestStage.WRITING_EXPIRIES
            self._parts.expiries.propose(pending)
        else:
            self._parts.reads.submit(pending, groups)

    def _begin_write(
        self, pending: PendingRequest, groups: Groups, request: Write | Delete
    ) -> None:
        """Start a write.

        Keys whose owners are all healthy get a guessed stamp. For the other keys, the owners are
        first asked for their highest stamps. A write at ONE does neither if this node can choose a
        final stamp on its own.
        """
        parts = self._parts
        wall_ms = self.time.wall_ms
        reading = self.clock.tick(wall_ms)
        if pending.level == Level.ONE and self._can_stamp_locally(reading, groups):
            # The local replica alone satisfies ONE, so the stamp is final without asking others.
            pending.stamp = final_stamp(reading, self.settings.boot)
            records = _records_of(request, pending.stamp, wall_ms)
            parts.writes.submit(pending, groups, records, WriteKind.FINAL)
            return
        pending.stamp = stamp(reading, self.settings.boot)
        records = _records_of(request, pending.stamp, wall_ms)
        asking = {group: each for group, each in groups.items() if self._must_ask(group, pending)}
        if asking:
            reach(Rare.ASKED_FIRST)
            self._counters.writes_asked_first += sum(map(len, asking.values()))
            pending.stage = RequestStage.ASKING_FIRST
            pending.unsent = records
            if isinstance(request, Write):
                parts.backlog.reserve(pending, request)
            admitted = parts.writes.admit_to_ask(pending, asking)
            parts.reads.submit(pending, admitted)  # `WriteFinal` follows the answers
            # The remaining groups still use the guessed stamp.
            groups = {group: each for group, each in groups.items() if group not in asking}
        parts.writes.submit(pending, groups, records, WriteKind.GUESS)

    def _can_stamp_locally(self, reading: int, groups: Iterable[int]) -> bool:
        """Whether `reading` can be the final stamp of a write at ONE, without asking any peer.

        This node must be a voting owner of every key, and no owner may be recovering or changing.
        `reading` must also exceed the stamps of all writes taken over from the direct path, which
        may be ahead of the local clock.
        """
        routes = map(self.routes.route, groups)
        return reading > self._taken_over and all(each.local and each.is_stable for each in routes)

    def _must_ask(self, group: int, pending: PendingRequest) -> bool:
        """Whether a write must ask a group's owners for their stamps instead of guessing.

        The write must ask if an owner is unreachable, silent, recovering or being replaced, or has
        recently refused a message. If too few owners are available, the write fails without asking.
        """
        route = self.routes.route(group)
        if not route.is_stable or route.reachable < len(route.owners):
            return route.serves[pending.level]
        if self._rounds.silent and not self._rounds.silent.isdisjoint(route.owners):
            return True  # the failure detector can take many seconds to suspect a hung owner
        if self._rounds.recent_refusals.are_healthy(route.owners, self.time.now):
            return False
        reach(Rare.ASKED_AFTER_REFUSAL)
        return True

    def _take_over(self, pending: PendingRequest, groups: Groups, request: Write | Delete) -> None:
        """Continue a write from the direct path, under the last stamp that its client tried."""
        self._counters.direct_taken_over += 1
        stamps = stamps_in(request.tried)
        indices = range(len(pending.keys))
        if not may_continue(self.clock, self.time.wall_ms, pending.session_id, stamps[-1]):
            text = (
                f"{pending.op} at {pending.level_name}: the client's stamp does not fit the clock "
                "of this node; it may or may not have taken effect: read it back or do it again"
            )
            pending.fail(indices, FailureCode.TIMEOUT, text)
            return
        reach(Rare.CLIENT_HANDED_OVER)
        self._taken_over = max(self._taken_over, hlc_of(stamps[-1]))
        pending.stamp = stamps[-1]
        pending.earlier = {index: [*stamps] for index in indices}  # owners may hold any of these
        # The TTL counts from the client's stamp, which is capped in case it is far in the future.
        latest_ms = self.time.wall_ms + 2 * self.clock.offset_max_ms
        written_ms = min(wall_ms_of(pending.stamp), latest_ms)
        records = _records_of(request, pending.stamp, written_ms)
        served = self._parts.admission.admit_handed_over(pending, groups)
        self._parts.writes.submit(pending, served, records, is_admitted=True)

    def _repeat(self, session: SessionReplies, request: ClientRequest) -> bool:
        """Answer a retry with the outcome of the first attempt.

        Returns:
            Whether that outcome is known. If not, the first attempt's reply also answers the retry.
        """
        self._counters.requests_repeated += 1
        outcome = session.outcomes[request.request_id]
        if outcome is not None:
            self.output.answer(session.session_id, outcome)
        return outcome is not None

    def _answer_inquiry(self, session: SessionReplies, inquiry: Inquiry) -> bool:
        """Report the queried requests that are not in progress. Return whether there are any."""
        asked = inquiry.asked[:INQUIRY_IDS_MAX]
        absent = [request_id for request_id in asked if not session.is_under_way(request_id)]
        if absent:
            self.output.answer(session.session_id, InquiryReply(inquiry.request_id, absent))
        return bool(absent)

    def _refuse_as_forgotten(self, session: SessionReplies, request: ClientRequest) -> None:
        """Refuse a write that may be a retry whose outcome was dropped from the reply cache."""
        self._counters.requests_repeated += 1
        text = (
            f"{self.settings.node_id} had no room to keep the outcome of this write; "
            "it may or may not have taken effect: read it back or do it again"
        )
        refused = Refused(request.request_id, FailureCode.TIMEOUT, text)
        self.output.answer(session.session_id, refused)

    def _refuse_as_overloaded(self, session: SessionReplies, request: ClientRequest) -> None:
        """Refuse a write because its session's reply cache is full.

        Without a cache entry, a retry would not be recognised and would be executed again.
        """
        self._counters.requests += 1
        self._counters.requests_overloaded += 1
        text = f"{session.under_way} writes of this client are in progress: wait for their outcomes"
        refused = Refused(request.request_id, FailureCode.OVERLOADED, text, RETRY_AFTER_MS)
        self.output.answer(session.session_id, refused)

    def _refuse(self, session: SessionReplies, request: ClientRequest, refused: Refused) -> None:
        """Answer a request with a refusal. The refusal of a write is kept in the reply cache."""
        self.output.answer(session.session_id, refused)
        self.output.effects.refused.append((session.session_id, request, refused))
        if isinstance(request, Read):
            self._reply_cache.end_read(session.session_id, refused.request_id)
        else:
            self._reply_cache.end(session.session_id, refused.request_id, refused)

    # ------------------------------------------------------------------ 2. its rounds start

    def flush(self) -> bool:
        """Start the backlogged writes that now fit in memory, and then all unsent rounds.

        Returns:
            Whether large writes remain to be applied locally. If so, the caller must send the
                output and call `flush` again, so that all owners apply the writes in parallel.
        """
        parts = self._parts
        # `pusher` and the evictor start their own rounds, which may have left follow-ups.
        if self._agenda:
            self._follow_agenda()
        overwritten = self.replicas.table.overwritten
        if overwritten.is_due(self.time.now):
            # The table remembers overwritten guesses for a limited time. Either the hybrid clock or
            # the wall clock may be far ahead, so use the lower of the two.
            reading = min(self.clock.last, self.time.wall_ms << COUNTER_BITS)
            overwritten.forget(self.time.now, reading)
        memory_limit = self.replicas.memory_limit
        if memory_limit is not None:
            for write in parts.backlog.take_fitting():
                self._begin(write.session, write.request, write.since)
        if parts.writes.unapplied:
            self._apply_own(parts.writes.take_unapplied())
        queues = parts.key_queues
        # Starting a round can create new ones, so repeat until none is left.
        while (queues.ready and queues.has_room) or self._rounds.gathered:
            if queues.ready:
                parts.proposer.propose()
            for round_ in self._rounds.take_gathered():
                # Usually `WriteCoordinator.start`, `ReadCoordinator.start` or `PaxosRounds.start`.
                parts.handlers[type(round_)].start(round_)
                self._follow_agenda()
        if memory_limit is not None:
            # Release the memory reserved for writes that are now in the table.
            parts.backlog.started()
            memory_limit.begun = 0 if memory_limit.evicts else parts.writes.unapplied_growth()
        return bool(parts.writes.unapplied)

    def _apply_own(self, rounds: Iterable[WriteRound]) -> None:
        """Apply rounds to the local replicas after they have been sent to the other owners."""
        for round_ in rounds:
            self._parts.writes.apply_own(round_)
            self._follow_agenda()

    # ------------------------------------------------------------------ 3. answers and timeouts

    def on_reply(self, sender: NodeId, reply: NodeReply) -> None:
        """Pass an owner's answer to the handler of the round that it belongs to."""
        self.learn_boot(sender, reply.boot)
        if reply.boots and not self.boot_gossip.learn_from(sender, reply.boots):
            return  # a reply that names an implausible boot must not count
        round_ = self._rounds.answered_by(sender, reply)
        if round_ is None:
            return
        handler = self._parts.handlers[type(round_)]
        if reply.refused:
            round_.refused[sender] = reply.refused
            handler.refused(round_)
            self._rounds.plan_after_refusal(round_, sender, reply.refused)
        elif not handler.on_answer(round_, sender, reply):
            self._counters.answers_invalid += 1
        self._follow_agenda()

    def own_saved(self, round_id: int) -> None:
        """Count the local answer that has waited for the disk, if its round is still open."""
        round_ = self._rounds.get(round_id)
        if round_ is not None:
            round_.is_saving = False
            self._parts.handlers[type(round_)].own_saved(round_)
            self._follow_agenda()

    def tick(self) -> None:
        """Run deadlines, resends and other work that is due."""
        parts = self._parts
        if self.replicas.memory_limit is not None:
            for session, request, refused in parts.backlog.take_overdue():
                self._refuse(session, request, refused)
        if self.replicas.promises.open:
            parts.promise_cleaner.tick()
        if parts.key_queues.by_key:
            for step in parts.open_steps.take_overdue(self.time.now):
                parts.proposer.time_out(step)
                self._follow_agenda()
            parts.proposer.resume_due()
        self._restart_outdated()  # rounds that a ring change has invalidated
        for round_ in self._rounds.take_due():
            self._check_round(round_)
        if (self.output.held_until or inf) <= self.time.now:  # writes held back for slower owners
            self.output.send_held()
        parts.late_accepts.tick()
        parts.repairs.tick()

    def _check_round(self, round_: Round) -> None:
        """Run whatever is due for a round: its timeout, a resend, or its `early` action."""
        handler = self._parts.handlers[type(round_)]
        now = self.time.now
        if now >= round_.deadline:
            handler.expire(round_)
            self._follow_agenda()
            if round_.round_id not in self._rounds:
                return  # the round has ended, because none of its requests had a later deadline
        if now >= round_.repeat_at:
            round_.attempt += 1
            handler.repeat(round_)
            self._rounds.plan_next_resend(round_)
        elif now >= round_.early_at:  # for example, a hedged read
            handler.early(round_)
        self._follow_agenda()
        self._rounds.look_again(round_)

    @property
    def wake_at(self) -> float | None:
        """The time at which `tick` must next be called, or None if nothing is scheduled."""
        parts = self._parts
        times = (
            self._rounds.wake_at,
            self.output.held_until,
            parts.proposer.wake_at if parts.key_queues.by_key else None,
            parts.promise_cleaner.look_at if self.replicas.promises.open else None,
            parts.late_accepts.wake_at,
            parts.repairs.wake_at,
            parts.backlog.wake_at if self.replicas.memory_limit is not None else None,
        )
        return min(filter(None, times), default=None)

    # ------------------------------------------------------------------ 4. follow-ups

    def _follow_agenda(self) -> None:
        """Execute the follow-ups depth first, so that new follow-ups run before older ones."""
        agenda = self._agenda
        stack: list[FollowUp] = []
        while agenda or stack:
            stack += reversed(agenda)
            agenda.clear()
            self._carry_out(stack.pop())

    def _carry_out(self, follow_up: FollowUp) -> None:
        """Dispatch a follow-up to the component that handles it."""
        parts = self._parts
        match follow_up:
            case PartDone(request, asked, answered):
                request.asked = asked
                request.answered = max(request.answered, answered)
                self._close_part(request)
            case StepDone(request):
                self._close_part(request)
            case Advance(proposal, wanted):
                parts.proposer.advance(proposal, wanted)
            case EndProposal(proposal):
                parts.proposer.end(proposal)
            case AskApart(proposal):
                parts.paxos_rounds.ask(proposal, may_mix=False)
            case QueueSteps(steps):
                parts.intake.queue(steps)
            case GoOnAsRegister(request, index, record, tried):
                parts.intake.continue_as_register(request, index, record, tried)
            case AdoptLateWrite(key, record, op):
                parts.upkeep.propose_late_write(key, record, op)
            case ReadAgain(request, index, refusers):
                parts.reads.read_again(request, index, refusers)
            case ReadApart(request, indices):
                parts.reads.read_apart(request, indices)
            case RepairLater(nodes, key, record):
                parts.repairs.note(nodes, key, record)
            case WriteFinal(request, indices):
                parts.writes.write_final(request, indices)
            case Restamp(request, records):
                parts.writes.restamp(request, records)
            case WriteAgain(request, records, kind, origin, may_mix):
                parts.writes.submit_some(request, records, kind, origin, may_mix=may_mix)
            case PushRecords():
                parts.writes.push(follow_up)
            case TellEarly(round_, part):
                parts.writes.tell_early(round_, part)
            case CheckGuesses(round_):
                parts.undecided.read(round_)
            case _:
                assert_never(follow_up)

    # ------------------------------------------------------------------ 5. a stage ends

    def _close_part(self, request: PendingRequest) -> None:
        """Close one part of a request, and end the request's stage if no parts remain open."""
        request.open_parts -= 1
        if request.open_parts == 0:
            self._end_stage(request)

    def _end_stage(self, request: PendingRequest) -> None:
        """Answer a request whose parts are all closed, or start its next stage."""
        parts = self._parts
        match request.stage:
            case RequestStage.WRITING | RequestStage.WRITING_EXPIRIES | RequestStage.PROPOSING:
                self._answer(request)
            case RequestStage.READING_GAPS:
                request.stage = RequestStage.FILLING
                write_absent(request, self.time, parts.writes, parts.intake)
                if request.open_parts == 0:
                    self._end_stage(request)
            case RequestStage.ASKING_FIRST | RequestStage.FILLING:
                parts.backlog.release(request)
                self._answer(request)
            case RequestStage.READING:
                parts.expiries.seal_expired(request)
                self._answer_unless_waiting(request)
            case RequestStage.READING_VALUES:
                request.stage = RequestStage.WRITING_EXPIRIES
                parts.expiries.write(request)
                self._answer_unless_waiting(request)
            case RequestStage.CHECKING_GUESSES:
                parts.undecided.on_read(request)
            case RequestStage.DELIVERING:
                parts.pusher.report(request)
            case RequestStage.MAINTAINING:
                request.stage = RequestStage.DONE
            case RequestStage.DONE:
                raise AssertionError("a request ends once")

    def _answer_unless_waiting(self, request: PendingRequest) -> None:
        """Answer a request, unless its read has led to writes that are still open."""
        if request.open_parts == 0:
            self._answer(request)

    def _answer(self, request: PendingRequest) -> None:
        """Finish a client request, and queue its reply."""
        request.stage = RequestStage.DONE
        request.took_s = self.time.now - request.started
        self._begun -= 1
        if request.failures:
            self._count_failure(request.outcome)
            if self._has_only_disk:
                self._blame_disk(request)
        is_get = request.op == GET
        # For a get, check expiry against the time when the request started, because a TTL may have
        # been extended since the records were read.
        wall_ms = self.time.wall_ms_at(request.started) if is_get else self.time.wall_ms
        reply = request.reply(wall_ms, self.settings.client_reply_bytes_max)
        self.output.answer(request.session_id, reply)
        self.output.effects.finished.append(request)
        if is_get:
            self._reply_cache.end_read(request.session_id, request.request_id)
        else:
            self._reply_cache.end(request.session_id, request.request_id, reply)

    def _blame_disk(self, request: PendingRequest) -> None:
        """Name the disk in the errors of the keys that have run out of time waiting for it."""
        disk, failures = self.replicas.disk, request.failures
        assert disk is not None
        assert failures is not None
        if self.time.now < request.deadline or not (trouble := disk.trouble(request.started)):
            return
        node = self.settings.node_id
        cause = f"{request.verb} at {request.level_name}: {node} cannot save the key: {trouble}"
        for index, failure in failures.items():
            if failure.code in _OUT_OF_TIME and disk.is_unsaved([request.keys[index]]):
                may_apply = failure.code is FailureCode.TIMEOUT and request.op != GET
                effect = "; it may or may not have taken effect" if may_apply else ""
                failures[index] = Failure(index, failure.code, f"{cause}{effect}; {_DISK_ADVICE}")

    def _count_failure(self, outcome: str) -> None:
        """Count a failed request by its `PendingRequest.outcome`."""
        if outcome == "timeout":
            self._counters.requests_timed_out += 1
        elif outcome == "unavailable":
            self._counters.requests_unavailable += 1

    # ------------------------------------------------------------------ ring, peers and clients

    def set_view(self, view: RingView) -> None:
        """Switch to a ring.

        If the ring differs from the previous ring, open rounds restart, because all answers in a
        round must belong to the same epoch.
        """
        known = self.routes.view
        while self.flush():  # start the unsent rounds under the old ring
            pass
        self.routes.set_view(view)
        self._has_only_disk = self.replicas.disk is not None and view.has_one_replica
        if known is None or known.digest == view.digest:
            return
        self.output.send_held()
        # Drop the messages built for the old ring, which would be sent with the new ring's header.
        self.output.effects.sends.clear()
        parts = self._parts
        for round_ in self._rounds.of(PaxosRound):
            parts.paxos_rounds.restart(round_)
        self._rounds.outdate()
        self._restart_outdated()
        parts.late_accepts.ring_changed()
        parts.proposer.restart()
        parts.repairs.ring_changed()

    def _restart_outdated(self) -> None:
        """Restart one slice of the rounds from an earlier ring. Later ticks restart the rest."""
        for round_ in self._rounds.take_outdated():
            self._parts.handlers[type(round_)].restart(round_)
            self._follow_agenda()

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Record that a peer is reachable with the given boot."""
        self.flush()
        self.routes.peer_up(node, boot)
        self.learn_boot(node, boot)
        self._rounds.peer_up(node)

    def peer_progressed(self, node: NodeId) -> None:
        """Postpone resends to a peer while a large message to or from it makes progress."""
        self._rounds.progress_at[node] = self.time.now

    def peer_down(self, node: NodeId) -> None:
        """Record that a peer has become unreachable."""
        self.flush()
        self.output.send_held()
        self.routes.peer_down(node)
        self._rounds.peer_latency.forget(node)
        self._rounds.progress_at.pop(node, None)
        parts = self._parts
        for handler in (parts.mixed_reads, parts.reads, parts.writes):
            handler.peer_down(node)
            self._follow_agenda()
        parts.repairs.forget(node)

    def ring_matches(self, node: NodeId) -> None:
        """Resend the messages that `node` refused while it had a different ring."""
        self._rounds.ring_matches(node)

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Record a node's boot, which invalidates the answers of its earlier boots."""
        if self.routes.learn_boot(node, boot):
            self._rounds.void(node, boot)

    def own_replicas_opened(self) -> None:
        """Apply open rounds locally, now that this node accepts writes for its new partitions."""
        self._apply_own(self._parts.writes.offered_to_own_replica())

    def set_recovering(self, node: NodeId, bits: int, register_votes: int = 0) -> None:
        """Record the bitmap of partitions that this node or a peer is recovering."""
        # Do not flush here. After a ring change, rounds must not start until the routes know which
        # local replicas are recovering.
        self.routes.set_recovering(node, bits, register_votes)
        if node != self.settings.node_id:
            self._parts.writes.recovered(node)

    def take_unresponsive(self) -> tuple[NodeId, ...]:
        """Return the nodes that have needed a resend since the last call."""
        nodes = tuple(self._rounds.unresponsive)
        self._rounds.unresponsive.clear()
        return nodes

    def client_gone(self, session_id: int) -> None:
        """Handle a client's disconnection. Its cached outcomes are kept for a while."""
        self.output.early_sessions.discard(session_id)
        self._reply_cache.session_ended(session_id, self.time.now)

    def send_background_work(self) -> None:
        """Send all delayed background messages now, because this node is about to stop."""
        self._parts.late_accepts.flush()
        self.output.send_held()

    def evictor(
        self, memory_limit: MemoryLimit, popularity: Popularity, rng: random.Random
    ) -> Evictor:
        """Create the evictor of this node's table."""
        parts = self._parts
        return Evictor(
            self.time,
            self.routes,
            self.replicas,
            parts.writes,
            parts.upkeep.evict,
            memory_limit,
            popularity,
            rng,
        )

    # ------------------------------------------------------------------ inspection

    def check_invariants(self) -> None:
        """Assert the invariants that hold after each batch's `flush`; see `invariants`."""
        check_invariants(self._parts, self._begun)

    def describe(self) -> StateSnapshot:
        """Describe the requests and rounds in progress."""
        facts = {
            "records": len(self.replicas.table),
            "memory_bytes": self.replicas.table.held_bytes,
            "requests": self._begun,
            "waiting_for_memory": len(self._parts.backlog.waiting),
            "has_quorum": self.serving,
        }
        return StateSnapshot.of(facts, rounds=self._rounds.describe())

    @property
    def is_clock_sure(self) -> bool:
        """Whether the wall clock is trusted enough to exchange clock readings with clients.

        The clock of a machine that has just started may be hours ahead. Clients would adopt that
        time and treat their keys as expired.
        """
        return self.routes.view is not None and not self.settings.clock_doubt()

    @property
    def view(self) -> RingView | None:
        """The current ring, or None if the node has no ring yet."""
        return self.routes.view

    @property
    def pending(self) -> int:
        """The number of unanswered client requests, including those waiting for memory."""
        return self._begun + len(self._parts.backlog.waiting)

    @property
    def serving(self) -> bool:
        """Whether a quorum of owners can be reached for every key."""
        routes = self.routes
        if routes.view is None:
            return False
        found = map(routes.route, sorted(set(routes.groups)))  # lazy: stops at the first failure
        return all(route.serves[Level.QUORUM] for route in found)

    @property
    def counters(self) -> Counters:
        """The event counters, cumulative since the node started."""
        self._counters.outcomes_forgotten = self._reply_cache.forgotten
        return self._counters

    @property
    def delayed(self) -> int:
        """The total number of writes that have had to wait for memory."""
        return self._parts.backlog.delayed

    def gauges(self) -> dict[str, int]:
        """Return the current gauge values by name.

        Returns:
            writes_waiting: client writes currently waiting for eviction.
            requests_pending: client requests not yet answered.
            rounds_write: write rounds in progress.
            rounds_read: read rounds in progress.
            rounds_register: `LINEARIZABLE` rounds in progress.
            registers_busy: keys with a proposal in progress.
            register_promises: open promises of this node.
            read_repairs_waiting: read repairs currently waiting for a batch.
            peers_slow: peers that reads currently query last.
            sessions: client sessions currently known to the node.
        """
        return {
            "writes_waiting": len(self._parts.backlog.waiting),
            "requests_pending": self.pending,
            "rounds_write": len(self._rounds.of(WriteRound)),
            "rounds_read": len(self._rounds.of(ReadRound)) + len(self._rounds.of(MixedReadRound)),
            "rounds_register": len(self._rounds.of(PaxosRound)),
            "registers_busy": len(self._parts.key_queues.by_key),
            "register_promises": self.acceptor.promises,
            "read_repairs_waiting": len(self._parts.repairs),
            "peers_slow": self._rounds.peer_latency.slow,
            "sessions": len(self._reply_cache),
        }


def _records_of(request: Write | Delete | Atomic, at: Stamp, wall_ms: int) -> list[bytes]:
    """Build a write's records with the stamp `at`. Their TTL starts at `wall_ms`."""
    if isinstance(request, Delete):
        return [rec.tombstone(at)] * len(request.keys)
    if request.ttl_ms:
        expiry_ms = rec.expiry_after(wall_ms, request.ttl_ms)
        return [rec.make(at, body, expiry_ms) for body in request.bodies]
    return [at + body for body in request.bodies]

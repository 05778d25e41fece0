"""The coordinator of operations at level LINEARIZABLE: a queue of steps for each key.

Steps on a key wait in its queue, and one proposal is under way at a time. The steps that arrive
meanwhile share the next proposal. So a key that many clients change costs one round of messages for
all of them, not one for each. `proposal` describes how a record is chosen, and `rounds` which
owners are asked.

A coordinator that is an owner remembers the ballot that it may propose next without a prepare
(`acceptor.successor`). So the second write of a key, and those that follow, take one round. That
ballot is used while it is at most `SUCCESSOR_MAX_MS` behind the clock. If another coordinator could
still have used its own ballot for the key, this one tells the client so (`contended`). The client
may then send its requests for the key where other clients send theirs.

**Other levels.** If a write or read of another level meets a register at an owner, or the promise
of one, it continues here (`continue_as_register`), unnoticed by the client. At level ONE the
register may be met only after the client has its answer. Then the write is added to the register,
unless the register holds a newer record (`propose_late_write`).

**Deadlines.** A step that was not proposed before its deadline was not done, and fails. The outcome
of a step that was proposed is unknown, since it may still be chosen. **Duels.** A proposer that
meets a higher ballot pauses for a time that is drawn from its own ballot, longer with every
attempt. Readers of an expired register do not duel: they wait for the seal of the higher ballot.
"""

import heapq
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.messages.operations import ClientRequest, FailureCode, Origin
from cluster.core.owners.routes import Route
from cluster.core.paxos.acceptor import STRIDE, Acceptor, drop_oldest
from cluster.core.paxos.ancestry import ancestry_after
from cluster.core.paxos.atomic import ACT_OF_ENDING, Act, AtomicStep, StepResult, step_of, steps_of
from cluster.core.paxos.proposal import Next, Proposal
from cluster.core.paxos.rounds import PaxosRounds
from cluster.core.replication.admission import SeekRoom, why_unavailable
from cluster.core.replication.context import CoordinatorContext
from cluster.core.replication.reads import ReadCoordinator
from cluster.core.replication.request import SET, UPKEEP, PendingRequest, RequestPart
from cluster.core.replication.rounds import Rounds, unanswered
from cluster.core.replication.writes import WriteCoordinator
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    READING_BYTES,
    STAMP_BYTES,
    ballot,
    boot_of,
    hlc_of,
    is_ballot,
)
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.sealing import is_unsealed_register
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS, SUCCESSOR_MAX_MS, WALL_MS_MAX, Level, Stamp, hash_of

SUCCESSORS_MAX: Final = 10_000
"""Keys that are remembered as writable without a prepare."""

PROPOSALS_MAX: Final = 8_192
"""Proposals of one node that are under way; other keys wait for their turn. An owner has room for
the promises of four such nodes (`promises.OPEN_MAX`). In a cluster of more nodes, each coordinates
fewer of the keys of an owner."""

UPKEEP_S: Final = 5.0
UPKEEP_MAX: Final = 1_000
"""Deadline of steps that no client waits for, and how many of them a node has at a time."""

DEADLINES_KEPT: Final = 1_000
KEPT_BYTES_MAX: Final = 4 << 20
"""Deadlines of completed steps are dropped once there are this many more deadlines than twice the
open steps, or once these steps hold more bytes of values than this."""

DUEL: Final = ExponentialBackoff(0.002, 0.128)
"""The longest pause between two attempts of a proposal is about 0.2 s."""

SEALING_MAX: Final = 1_000
"""Reads of expired registers that one node has under way; others wait for their turn. So a large
read that misses its deadline leaves seals for the next try, and not just open promises."""


@attrs.define(eq=False)
class _KeyQueue:
    """Steps on one key in the order of their arrival, and the proposal under way."""

    waiting: list[AtomicStep] = attrs.field(factory=list)
    proposal: Proposal | None = None
    duels: int = 0
    """Attempts of the proposal that another proposer has blocked."""
    paused_at: float = 0.0


class Proposer:
    """The queues of one node. Times are seconds on the node's clock."""

    def __init__(
        self,
        context: CoordinatorContext,
        rounds: Rounds,
        acceptor: Acceptor,
        reads: ReadCoordinator,
        writes: WriteCoordinator,
        seek_room: SeekRoom,
        settled: Callable[[PendingRequest], None],
    ) -> None:
        """Start without steps.

        Args:
            context: shared with the other parts of the coordinator.
            rounds: of the node.
            acceptor: of this node.
            reads: reads keys as at level QUORUM, and knows when to ask further owners.
            writes: brings chosen records to owners that lack them.
            seek_room: takes over the steps for which the local copy has no room.
            settled: called with every request whose last part is closed.
        """
        self._context: Final = context
        context.registers = self
        acceptor.on_replaced = self.keep_replaced
        self._reads: Final = reads
        self._writes: Final = writes
        self._seek_room: Final = seek_room
        self._settled: Final = settled
        self._rounds: Final = PaxosRounds(context, rounds, acceptor, reads, writes, self._on_wanted)
        self.late_accepts: Final = self._rounds.late_accepts
        self.queues: dict[bytes, _KeyQueue] = {}
        self.ready: dict[bytes, None] = {}
        """Keys whose next steps may be proposed."""
        self._sealing: Final[set[bytes]] = set()
        """Keys that count towards `SEALING_MAX`."""
        self._to_seal: Final[OrderedDict[bytes, None]] = OrderedDict()
        """Keys whose reads wait for room in `_sealing`, oldest first."""
        self._written: Final[dict[bytes, tuple[Stamp, bytes]]] = {}
        """By key, ballot and ancestry of this node's last write. The next needs no prepare."""
        self._pauses: list[tuple[float, int, Proposal]] = []
        self._deadlines: list[tuple[float, int, Sequence[AtomicStep]]] = []
        """Deadlines of steps. Steps of one request share an entry."""
        self._open = 0
        """Steps that wait for their outcome."""
        self._kept_bytes = 0
        """Values of completed steps that may still be in `_deadlines`."""
        self._upkeep = 0
        """Open steps that no client waits for."""
        self._under_way = 0
        """Lines with a proposal."""
        self._tells: dict[PendingRequest, Callable[[Stamp | None], None]] = {}
        """Callbacks for the outcomes of evictions."""
        self._numbers = 0
        """Number of the last entry in either heap; it keeps entries of the same time in order."""

    # ------------------------------------------------------------------ steps

    def submit(
        self, request: PendingRequest, groups: Mapping[int, Sequence[int]], asked: ClientRequest
    ) -> None:
        """Add the steps of a request to the queues of its keys; the next `flush` proposes them.

        Args:
            request: gets open parts, unless all of its keys fail at once.
            groups: indices of its keys by group of partitions.
            asked: the client's request.
        """
        steps = steps_of(request, asked, self._context.wall_ms, self._context.settings.value_max)
        request.records = [None] * len(request.keys)
        standing: list[AtomicStep] = []
        for group, indices in groups.items():
            route = self._context.routes.route(group)
            if not route.serves[Level.LINEARIZABLE]:
                self._refuse(request, indices, route)
                continue
            if self._context.memory_limit is None or not route.local:
                standing += [steps[index] for index in indices]
                continue
            left: list[AtomicStep] = []
            for index in indices:
                (standing if self._fits(steps[index]) else left).append(steps[index])
            if left:
                size = sum(rec.HEADER_BYTES + rec.EXPIRY_BYTES + len(step.body) for step in left)
                write = partial(self._admit, left)
                self._seek_room(request, route, [step.index for step in left], size, write)
        if standing:
            self._admit(standing)

    def _fits(self, step: AtomicStep) -> bool:
        """Whether the local copy has room for the value or claim of a step."""
        memory_limit = self._context.memory_limit
        if memory_limit is None or not (step.body or step.act is Act.CLAIM):
            return True
        key = step.request.keys[step.index]
        record = _ANY_STAMP + step.body if step.body else _ANY_CLAIM
        return memory_limit.has_room_for([key], [record], Origin.CLIENT)

    def _admit(self, steps: Sequence[AtomicStep]) -> None:
        """Queue steps of one request, which then waits for them."""
        for step in steps:
            step.request.open_parts += 1
            self._enqueue(step.request.keys[step.index], step)
        self._register_deadline(steps)

    def _refuse(self, request: PendingRequest, indices: Sequence[int], route: Route) -> None:
        request.asked = len(route.owners)
        text = why_unavailable(request, route.quorum, route)
        request.fail(indices, FailureCode.UNAVAILABLE, text)

    def _enqueue(self, key: bytes, step: AtomicStep) -> None:
        queue = self.queues.get(key)
        if queue is None:
            queue = self.queues[key] = _KeyQueue()
        queue.waiting.append(step)
        if queue.proposal is None:
            self.ready[key] = None
        self._open += 1

    def _register_deadline(self, steps: Sequence[AtomicStep]) -> None:
        """Register the deadline of these steps, which belong to one request."""
        too_many = len(self._deadlines) > DEADLINES_KEPT + 2 * self._open
        if too_many or self._kept_bytes > KEPT_BYTES_MAX:
            self._kept_bytes = 0
            self._deadlines = [each for each in self._deadlines if _is_open(each[2])]
            heapq.heapify(self._deadlines)
        heapq.heappush(self._deadlines, (steps[0].request.deadline, self._number(), steps))

    def continue_as_register(
        self, request: PendingRequest, index: int, record: bytes = b"", tried: Sequence[Stamp] = ()
    ) -> None:
        """Continue with one key of a request of another level, since the key is a register.

        Args:
            request: completes only after this step.
            index: of the key.
            record: the record to write, or that a read has written back; else empty.
            tried: the stamps under which some owner may have stored that record.
        """
        route = self._context.routes.of_key(request.keys[index])
        if not route.serves[Level.LINEARIZABLE] and not tried:
            self._refuse(request, (index,), route)
            return
        request.open_parts += 1
        self._context.counters.register_upgrades += 1
        step = step_of(request, index, record, tried)
        self._register_deadline((step,))
        self._enqueue(request.keys[index], step)

    def propose_late_write(self, key: bytes, record: bytes, op: str = SET) -> None:
        """Add a write of level ONE to the register that it met after it was answered.

        The write changes nothing if the register holds a newer record, or one that is not much
        older: a successor's stamp may be that far behind the clock. A new expiry applies only to
        the value that it was meant for.
        """
        if op in ACT_OF_ENDING:
            end, written = rec.expiry_of(record), rec.stamp_of(record)
            act = ACT_OF_ENDING[op]
            self._context.counters.register_adoptions += self.run_internal(
                key, act, b"", written, end
            )
            return
        before = max(0, hlc_of(record) - self._behind_max()).to_bytes(READING_BYTES, "big")
        body = b"" if rec.is_tombstone(record) else rec.body_of(record)
        self._context.counters.register_adoptions += self.run_internal(
            key, Act.ADOPT, body, before, rec.expiry_of(record), (rec.stamp_of(record),)
        )

    def check_replaced(self, keys: Sequence[bytes], records: Sequence[bytes]) -> None:
        """Check the ordinary records that registers among these are about to replace here."""
        if not records or not is_ballot(max(records)):
            return
        copies = RecordTable.get_many(self._context.table, keys)
        for key, record, held in zip(keys, records, copies, strict=True):
            if held is not None and is_ballot(record) and not is_ballot(held):
                self.keep_replaced(key, held, record)

    def keep_replaced(self, key: bytes, held: bytes, record: bytes) -> None:
        """Adopt the ordinary record that a register is about to replace here, if it may get lost.

        It may get lost if its coordinator has not reached the other owners in time. That includes
        writes that were not acknowledged: their outcome is unknown.
        """
        is_late = hlc_of(held) - rec.reading_since(record) > self._behind_max()
        if is_late and (rec.is_tombstone(held) or rec.is_visible(held, self._context.wall_ms)):
            self.propose_late_write(key, held)

    def _behind_max(self) -> int:
        """By how many clock readings a register's stamp may be behind the time of its write."""
        return SUCCESSOR_MAX_MS + self._context.clock.offset_max_ms << COUNTER_BITS

    def clear_promise(self, key: bytes) -> bool:
        """Write the record of a register again, to clear an abandoned promise."""
        return self.run_internal(key, Act.SETTLE)

    def evict(self, key: bytes, looked_at: Stamp, tell: Callable[[Stamp | None], None]) -> bool:
        """Evict a register if it still has this stamp; see `eviction.registers.EvictRegister`."""
        return self.run_internal(key, Act.EVICT, condition=looked_at, tell=tell)

    def run_internal(
        self,
        key: bytes,
        act: Act,
        body: bytes = b"",
        condition: bytes = b"",
        expiry_ms: int = 0,
        tried: Sequence[Stamp] = (),
        tell: Callable[[Stamp | None], None] | None = None,
    ) -> bool:
        """Submit a step that no client waits for; see `AtomicStep`.

        `tell` is called with the stamp that the step wrote: empty if it wrote nothing, None if its
        outcome is unknown.

        Returns:
            False if too many such steps are open; then nothing is done.
        """
        context = self._context
        if self._upkeep >= UPKEEP_MAX:
            context.counters.register_upkeep_dropped += 1
            return False
        self._upkeep += 1
        request = PendingRequest(
            UPKEEP,
            0,
            context.new_id(),
            Level.LINEARIZABLE,
            context.now + UPKEEP_S,
            context.now,
            [key],
        )
        request.records, request.open_parts = [None], 1
        if tell is not None:
            self._tells[request] = tell
        step = AtomicStep(request, 0, act, body, condition, expiry_ms, tried)
        self._register_deadline((step,))
        self._enqueue(key, step)
        return True

    @property
    def has_room(self) -> bool:
        """Whether another key may have a proposal under way."""
        return self._under_way < PROPOSALS_MAX

    @property
    def busy(self) -> int:
        """Keys with steps that are waiting or under way."""
        return len(self.queues)

    def propose(self) -> None:
        """Propose the waiting steps of keys that have no proposal under way."""
        for key in list(islice(self.ready, PROPOSALS_MAX - self._under_way)):
            del self.ready[key]
            queue = self.queues[key]
            if self._may_begin(key, queue.waiting):
                self._to_seal.pop(key, None)
                self._begin(key, queue)
            else:
                self._to_seal[key] = None

    def _may_begin(self, key: bytes, steps: Sequence[AtomicStep]) -> bool:
        """Take a place in `_sealing` if the steps need one; False if none is free."""
        if key in self._sealing or any(step.act is not Act.GET for step in steps):
            return True
        known = self._context.table.get(key) or steps[0].request.records[steps[0].index]
        if not is_unsealed_register(known, self._context.wall_ms):
            return True
        if len(self._sealing) >= SEALING_MAX:
            return False
        self._sealing.add(key)
        return True

    def _end_sealing(self, key: bytes) -> None:
        """Pass the place of a key in `_sealing`, if any, to the key that has waited longest."""
        if key not in self._sealing:
            return
        self._sealing.remove(key)
        if self._to_seal:
            following, _ = self._to_seal.popitem(last=False)
            self._sealing.add(following)
            self.ready[following] = None

    def _begin(self, key: bytes, queue: _KeyQueue) -> None:
        waiting, queue.waiting = queue.waiting, []
        if len(waiting) > 1 or not waiting[0].open:
            waiting = [step for step in waiting if step.open]
            waiting, queue.waiting = waiting[:STRIDE], waiting[STRIDE:]
            if not waiting:
                del self.queues[key]
                self._end_sealing(key)
                return
        route = self._context.route_for(key, self._context.routes.of_key(key))
        votes = route.local and route.votes
        joint = route.joints[Level.LINEARIZABLE]
        queue.proposal = proposal = Proposal(key, route.owners, route.quorum, waiting, joint)
        self._under_way += 1
        queue.duels = 0
        held = self._context.table.get(key) or b""
        if waiting[0].act is Act.GET:
            proposal.note_newest(held, self._context.wall_ms)
        if self._finds_rival(proposal):
            self._give_way(proposal)
        elif votes and self._succeed(proposal, held):
            self._rounds.ask(proposal)
        elif any(step.act in _ALWAYS_WRITE for step in waiting) or (
            votes and proposal.would_write(held, self._context.wall_ms)
        ):
            self._prepare(proposal)
        else:
            self._rounds.ask(proposal)

    def _finds_rival(self, proposal: Proposal) -> bool:
        """Whether the local copy is promised to another node that a proposal gives way to."""
        if not proposal.reads_expired:
            return False
        context = self._context
        promised = context.promises.open_promise(proposal.key)
        if not promised or boot_of(promised) == context.settings.boot:
            return False
        return proposal.gives_way_to(promised, context.wall_ms)

    def restart(self) -> None:
        """Make a new attempt of each proposal among the owners of the new ring.

        Promises and accepts of the previous ring no longer count, so every write needs a prepare.
        The promises then show the outcome of the previous attempt, as after any failure.
        """
        self._written.clear()
        self.late_accepts.ring_changed()
        for key, queue in self.queues.items():
            if queue.proposal is None:
                continue
            route = self._context.routes.of_key(key)
            queue.proposal.set_owners(route.owners, route.quorum, route.joints[Level.LINEARIZABLE])
            if queue.proposal.listens:  # a paused proposal makes a new attempt by itself
                self._attempt(queue.proposal)

    def _attempt(self, proposal: Proposal) -> None:
        if proposal.reads_expired:  # it gives way only as long as that delays no write
            waiting = self.queues[proposal.key].waiting
            must_prepare = any(step.act is not Act.GET for step in waiting)
        else:
            must_prepare = bool(proposal.ballot)
        if must_prepare:
            self._prepare(proposal)
        elif self._finds_rival(proposal):
            self._give_way(proposal)
        else:
            proposal.look()
            self._rounds.ask(proposal)

    def _succeed(self, proposal: Proposal, held: bytes) -> bool:
        """Propose without a prepare, if this node wrote the newest record of the key."""
        context = self._context
        found = self._written.get(proposal.key)
        if found is None or not held.startswith(found[0]):
            return False
        reading = hlc_of(held) + STRIDE
        if context.wall_ms - (reading >> COUNTER_BITS) > SUCCESSOR_MAX_MS:
            return False
        next_ballot = ballot(
            reading, context.settings.boot
        )  # `acceptor.successor` of the held record
        if not proposal.propose(next_ballot, held, ancestry_after(*found), context.wall_ms):
            return False
        del self._written[proposal.key]
        context.clock.advance_to(reading)
        context.counters.register_successors += 1
        return True

    def _prepare(self, proposal: Proposal) -> None:
        context = self._context
        context.counters.register_prepares += 1
        self._written.pop(proposal.key, None)  # its ballot may be the next one of the clock
        proposal.prepare(
            ballot(context.clock.reserve(context.wall_ms, STRIDE), context.settings.boot)
        )
        self._rounds.ask(proposal)

    # ------------------------------------------------------------------ outcomes

    def _on_wanted(self, proposal: Proposal, wanted: Next) -> None:
        if wanted is Next.DONE:
            self._finish(proposal)
            self._remove(proposal)
        elif wanted is Next.ACCEPT:
            self._rounds.ask(proposal)
        elif wanted is Next.PREPARE:
            self._prepare(proposal)
        elif wanted is Next.AGAIN:
            self._pause(proposal)
        elif wanted is Next.LOOK:
            self._rest(proposal, DUEL.first_s)
        elif wanted is Next.GIVE_WAY:
            self._give_way(proposal)
        else:
            if wanted is Next.READ:
                self._read_normally(proposal)
            else:
                self._report_unknown(proposal)
            self._remove(proposal)

    def _finish(self, proposal: Proposal) -> None:
        if proposal.is_contended:
            self._context.counters.register_contended += 1
            for step in proposal.steps:
                step.request.contended.append(step.index)
        for step, result in proposal.results:
            self._answer(proposal, step, result)
            if step.act is Act.CLAIM and proposal.ballot and not result.stamp:
                self._context.clock.advance_to(claims.next_reading(proposal.ballot))
        if proposal.record and proposal.steps[0].act is not Act.EVICT:
            self._written[proposal.key] = proposal.ballot, proposal.ancestry
            if len(self._written) > SUCCESSORS_MAX:
                drop_oldest(self._written)

    def _read_normally(self, proposal: Proposal) -> None:
        for step in proposal.steps:
            if step.open:
                self._reads.add(step.request, step.index)
                self._close(step)

    def _report_unknown(self, proposal: Proposal) -> None:
        """Report that the outcome of the writes is unknown, and start the reads again."""
        self._context.counters.register_unknown += 1
        for step in proposal.steps:
            if step.act is Act.GET:
                self.queues[proposal.key].waiting.append(step)
            else:
                self._fail(proposal, step, FailureCode.TIMEOUT, _UNKNOWN)

    def _answer(self, proposal: Proposal, step: AtomicStep, result: StepResult) -> None:
        if not step.open:
            return
        if result.needs_recount:
            self._recount(step)
            return
        if result.is_unknown:
            self._context.counters.register_unknown += 1
            self._fail(proposal, step, FailureCode.TIMEOUT, _UNKNOWN)
            return
        if result.problem:
            text = f"{result.problem}; nothing was changed"
            self._fail(proposal, step, FailureCode.WRONG_VALUE, text)
            return
        request = step.request
        _note_record(step, result)
        if result.stamp:
            if request.level == Level.LINEARIZABLE:
                request.stamp = result.stamp
            if request.restamped is None:
                request.restamped = {}
            request.restamped[step.index] = result.stamp
        self._count(proposal, request)
        is_at_all = len(proposal.accepted) == len(proposal.owners)
        if request.level == Level.ALL and result.stamp and not is_at_all:
            self._bring_to_all(proposal, step)
        else:
            self._close(step)

    def _recount(self, step: AtomicStep) -> None:
        """Return a set or delete to the quorum rules, now that its register is chosen."""
        assert step.act in (Act.SET, Act.DELETE), "other steps yield to a newer record"
        stamp = step.tried[-1]
        guess = rec.make(stamp, step.body, step.expiry_ms) if step.body else rec.tombstone(stamp)
        self._writes.recount(step.request, step.index, guess)
        self._close(step)

    def _bring_to_all(self, proposal: Proposal, step: AtomicStep) -> None:
        """Push a chosen record of level ALL to all owners; the request waits until each has it."""
        step.open = False
        self._open -= 1
        self._kept_bytes += len(step.body)
        joint = proposal.joint and proposal.joint.at_level(Level.ALL)
        self._writes.push(
            proposal.owners,
            [proposal.key],
            [proposal.record],
            step.request.deadline,
            need=joint.need if joint else len(proposal.owners),
            acked=proposal.accepted.values(),
            parts=[RequestPart(step.request, 0, (step.index,))],
            joint=joint,
        )

    def _fail(
        self, proposal: Proposal | None, step: AtomicStep, code: FailureCode, text: str
    ) -> None:
        if step.open:
            request = step.request
            if proposal is not None:
                self._count(proposal, request)
            text = f"{request.verb} at {request.level_name}: {text}"
            request.fail((step.index,), code, text)
            self._close(step)

    def _count(self, proposal: Proposal, request: PendingRequest) -> None:
        request.asked = len(proposal.owners)
        request.answered = max(request.answered, proposal.answers)

    def _close(self, step: AtomicStep) -> None:
        step.open = False
        self._open -= 1
        self._kept_bytes += len(step.body)
        if step.request.records:  # writes of other levels have none
            self._kept_bytes += len(step.request.records[step.index] or b"")
        if step.request.op == UPKEEP:
            self._upkeep -= 1
            if step.request in self._tells:
                self._tells.pop(step.request)(_written_by(step.request))
        step.request.open_parts -= 1
        if step.request.open_parts == 0:
            self._settled(step.request)

    def _remove(self, proposal: Proposal) -> None:
        """Remove a completed proposal, and let the next steps on its key be proposed."""
        proposal.listens = False
        self._under_way -= 1
        self._end_sealing(proposal.key)
        queue = self.queues[proposal.key]
        queue.proposal = None
        if queue.waiting:
            self.ready[proposal.key] = None
            self._note_wait(queue.waiting[:STRIDE])
        else:
            del self.queues[proposal.key]

    def _pause(self, proposal: Proposal) -> None:
        context, queue = self._context, self.queues[proposal.key]
        context.counters.register_duels += 1
        if context.clock.observe(hlc_of(proposal.blocked_by), context.wall_ms) is not None:
            context.counters.stamps_skewed += 1
        if proposal.gives_way_to(proposal.blocked_by, context.wall_ms):
            self._give_way(proposal)
            return
        drawn = 0.5 + hash_of(proposal.ballot) / (1 << 64)
        self._rest(proposal, drawn * DUEL.pause_s(queue.duels))
        queue.duels += 1

    def _give_way(self, proposal: Proposal) -> None:
        """Pause for as long as the read has taken, so that its keys go on sharing rounds."""
        taken_s = self._context.now - proposal.steps[0].request.started
        self._rest(proposal, min(max(taken_s, DUEL.first_s), proposal.patience_s / 8))

    def _rest(self, proposal: Proposal, pause_s: float) -> None:
        proposal.listens = False
        self.queues[proposal.key].paused_at = self._context.now
        heapq.heappush(self._pauses, (self._context.now + pause_s, self._number(), proposal))

    def _note_wait(self, steps: Sequence[AtomicStep], since: float | None = None) -> None:
        """Note for the trace that steps have waited, by default since their requests came."""
        now, waits = self._context.now, self._context.effects.contention
        for step in steps:
            if step.open:
                waits[step.request.chain] = now - (since or step.request.started)

    def _number(self) -> int:
        self._numbers += 1
        return self._numbers

    # ------------------------------------------------------------------ time

    def tick(self) -> None:
        """Fail steps whose deadline has passed, and make the attempts whose pause has ended."""
        now = self._context.now
        while self._deadlines and self._deadlines[0][0] <= now:
            for step in heapq.heappop(self._deadlines)[2]:
                if step.open:
                    self._expire(step)
        while self._pauses and self._pauses[0][0] <= now:
            proposal = heapq.heappop(self._pauses)[2]
            queue = self.queues.get(proposal.key)
            if queue is None or queue.proposal is not proposal:
                continue
            self._note_wait(proposal.steps, queue.paused_at)
            self._attempt(proposal)

    def _expire(self, step: AtomicStep) -> None:
        key = step.request.keys[step.index]
        proposal = self.queues[key].proposal
        if proposal is None or step not in proposal.steps:
            self._note_wait((step,))
            if step.tried:
                self._fail(None, step, FailureCode.TIMEOUT, _UNKNOWN)
            else:
                self._fail(None, step, FailureCode.UNAVAILABLE, _NOT_BEGUN)
            return
        codes = proposal.refusal_codes
        refused = {node: codes[node] for node in proposal.owners if node in codes}
        owners = unanswered(proposal.awaited, refused)
        text = f"{proposal.answers} of {len(proposal.owners)} owners answered in time{owners}; "
        if step.act is Act.GET:
            self._fail(proposal, step, FailureCode.TIMEOUT, text + "try again")
        elif proposal.may_have_happened(step):
            self._fail(proposal, step, FailureCode.TIMEOUT, text + _UNKNOWN)
        else:
            self._fail(proposal, step, FailureCode.UNAVAILABLE, text + "nothing was done")
        if not any(each.open for each in proposal.steps):
            if proposal.may_have_happened(step):
                self._context.effects.doubtful.append(key)
            self._remove(proposal)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is due next; None if nothing waits."""
        while self._deadlines and not _is_open(self._deadlines[0][2]):
            heapq.heappop(self._deadlines)
        return min((heap[0][0] for heap in (self._deadlines, self._pauses) if heap), default=None)


def _note_record(step: AtomicStep, result: StepResult) -> None:
    """Give the request of a step the record that its reply depends on."""
    request = step.request
    was_read = request.writing and request.records[step.index] is not None
    if was_read and _has_come_too_late(result):
        was_read = False
        (request.restamped or {}).pop(step.index, None)
    if step.act in _TELLS if result.stamp else not was_read:
        is_absent = result.record is None or is_watermark(result.record)
        request.records[step.index] = None if is_absent else result.record


def _has_come_too_late(result: StepResult) -> bool:
    """Whether the value that a touch or expire has read has ended without the new expiry."""
    found = result.record
    return not result.stamp and found is not None and not rec.flags_of(found) & rec.ENCODING_MASK


def _is_open(steps: Sequence[AtomicStep]) -> bool:
    """Whether any of these steps, which belong to one request, may still be open."""
    return steps[0].request.open_parts > 0


def _written_by(upkeep: PendingRequest) -> Stamp | None:
    """The stamp that an upkeep step wrote, as reported by `Proposer.run_internal`."""
    if upkeep.outcome == FailureCode.TIMEOUT.name.lower():
        return None
    return (upkeep.restamped or {}).get(0, b"")


_ANY_STAMP: Final = b"\xff" * STAMP_BYTES
"""Stands for the stamp of a record that is not made yet: above every held one."""

_ANY_CLAIM: Final = rec.absent(_ANY_STAMP, WALL_MS_MAX + 1)
"""Stands for a claim that is not made yet: its expiry is after its ballot."""

_TELLS: Final = frozenset((Act.TOUCH, Act.UPDATE, Act.INCREMENT, Act.COMMAND, Act.CLAIM))
"""Steps that return a record to the client even if they have written: the new one, or answers."""

_ALWAYS_WRITE: Final = frozenset((Act.SET, Act.DELETE, Act.INCREMENT, Act.SETTLE))
"""Steps that need a ballot whatever the key holds."""

_UNKNOWN: Final = "it may or may not have taken effect: read it back before you do it again"
_NOT_BEGUN: Final = "others on the same key took all the time: nothing was done, try again later"

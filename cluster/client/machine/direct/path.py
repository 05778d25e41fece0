"""The direct path: the client sends to the owners of a key and counts their answers itself.

Without a coordinator each request saves one hop in each direction, and a batch takes half the work.
A round (`rounds`) is one message to each node, with the keys that it owns. Single keys that wait at
the same moment share one, and a batch has one for each thousand keys.

The client handles the frequent, simple cases: a write that enough owners accept, with a new stamp
if a majority refuses the first; and a read for which all answers agree. It hands everything else
over to a coordinator, through `in_flight.operations`: if an owner cannot be reached, recovers its
copies, is late or refuses, if answers differ or are older than the session, for registers, and
after a change of the ring.

A write that is handed over includes the stamps with which it was tried (`BatchOperation.tried`),
since an owner may have stored it. The coordinator continues with the latest of them.

If owners are late or overloaded, a hand-over makes busy nodes do the same work twice. So it counts
as a retry (`in_flight.budget`). Without budget, a late round waits until half of its time has
passed, and one that was refused fails, unless enough other owners have refused nothing lately.

An owner that does not acknowledge a completed write may have missed it. The client tells another
owner that has the write, which then keeps a hint. If the client exits before that, the effect is
the same as when a coordinator exits.
"""

from collections.abc import Callable, Iterable, Sequence
from math import inf
from typing import Any, Final, NamedTuple, TypeAlias

from cluster.client.machine.direct.cluster_clock import ClusterClock
from cluster.client.machine.direct.rounds import (
    AnswerFindings,
    DirectReads,
    DirectRound,
    DirectWrites,
)
from cluster.client.machine.in_flight.operations import OperationsInFlight
from cluster.client.machine.in_flight.refusals import RefusedKey, refusal_of
from cluster.client.machine.in_flight.requests import Piece
from cluster.client.machine.in_flight.slow_nodes import SlowNodes
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import (
    DIRECT_TAG,
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
    rows,
)
from cluster.client.machine.routing import Router, sizes_of, split
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.key_limits import DIRECT_BATCH_KEYS_MAX, DIRECT_SHARED_KEYS_MAX
from cluster.core.messages.operations import (
    DirectMissed,
    FailureCode,
    Refused,
    ReplicaReadReply,
    ReplicaWriteReply,
    answer_name,
    chain_of,
    sum_of,
)
from cluster.core.owners.calm import Calm
from cluster.core.rare_branches import Rare, reach
from cluster.core.replication.shares import TOGETHER_S
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import STAMP_BYTES, client_boot, hlc_of, is_ballot, stamp
from cluster.core.storage.record import with_known
from cluster.core.values import BootId, Level, NodeId, Stamp, hash_of

_REPLIES: Final = frozenset((ReplicaWriteReply, ReplicaReadReply, Refused))
"""The types of messages that may answer a round."""

DIRECT_IN_FLIGHT_MAX: Final = 64
"""With at least this many operations in flight, large bundles to one coordinator are as fast, if it
owns all keys.
"""

DIRECT_BYTES_MAX: Final = 256 * 1024
"""Operations with more bytes of keys and values are sent once, to a coordinator, instead of to each
owner.
"""

DELIVERY_S: Final = 0.5
"""Seconds after which an owner counts as having missed a completed write that it has not
acknowledged.
"""

REST_FIRST: Final = 8
REST_MAX: Final = 1024
"""Operations that go to a coordinator after one had to be handed over, unless the client always
uses the direct path. The number doubles each time, and halves after each operation that succeeded.
"""

_LEVELS: Final[dict[type[BatchOperation], tuple[Level, ...]]] = {
    ReadOperation: (Level.QUORUM, Level.ONE, Level.ALL),
    WriteOperation: (Level.QUORUM, Level.ALL),
    DeleteOperation: (Level.QUORUM, Level.ALL),
}
"""The kinds of operations for the direct path, with their levels. A write at ONE is sent only once,
and at LINEARIZABLE a coordinator has to order the requests.
"""

_LASTING: Final = frozenset(
    (FailureCode.FULL, FailureCode.OVERLOADED, FailureCode.WARMING, FailureCode.CLOCK_SKEW)
)
"""Refusals that the next write would probably meet, too."""

_Way: TypeAlias = tuple[ClientLink, ...]
"""All owners of a group of partitions if each of them can be asked; otherwise empty."""
_Slot: TypeAlias = tuple[type[BatchOperation], Level, bool]


class _RoundPlan(NamedTuple):
    """What all rounds with the same owners and level have in common; see `DirectRound`."""

    owners: tuple[NodeId, ...]
    need: int
    keys_max: int
    readers: list[dict[ClientLink, None]]
    """The sets of owners that reads ask in turn, to spread their load."""


class DirectQuorums:
    """The direct path of one client; see the module.

    Args:
        always: whether to use the direct path wherever possible, or only where it is faster.
        session_id: of this client.
        session: the stamps that it has seen.
        router: knows the owners.
        operations: sends to coordinators what the client cannot do itself.
        slow_nodes: knows how long answers usually take.
        on_refusal: lets an overloaded node be asked last, so that it gets no hand-overs.
    """

    def __init__(
        self,
        session_id: int,
        session: SeenStamps,
        router: Router,
        operations: OperationsInFlight,
        slow_nodes: SlowNodes,
        on_refusal: Callable[[ClientLink, list[RefusedKey], float], None],
        *,
        always: bool,
    ) -> None:
        self.at = inf
        """When `tick` must be called."""
        self.begun = 0
        """Operations that were started on the direct path."""
        self.handed_over = 0
        """How often an operation, or some of its keys, had to be handed over to a coordinator."""
        self.clock: Final = ClusterClock()
        self._always: Final = always
        self._boot = client_boot(session_id)
        self._session: Final = session
        self._router: Final = router
        self._operations: Final = operations
        self._requests: Final = operations.requests
        self._slow_nodes: Final = slow_nodes
        self._on_refusal: Final = on_refusal
        self._open: dict[int, DirectRound] = {}
        """Rounds that were sent, by request id and in the order of sending."""
        self._gathering: dict[_Slot, DirectRound] = {}
        """Unsent rounds that further operations can join."""
        self._leaving: dict[DirectRound, None] = {}
        """Unsent rounds."""
        self._fit: dict[NodeId, ClientLink] = {}
        """Healthy nodes that can be asked, by id."""
        self._ways: dict[int, _Way] = {}
        """The owners to ask, by group of partitions."""
        self._boots: dict[NodeId, BootId] = {}
        """The latest known boot of each node: answers of older ones do not count any more."""
        self._plans: dict[tuple[_Way, Level], _RoundPlan] = {}
        self._calm: Final = Calm()
        self._heard_at = 0.0
        """When the last message of any node arrived."""
        self._turn = 0
        self._rest = 0
        """Operations that still go to coordinators before the direct path is tried again."""
        self._next_rest = REST_FIRST

    # ---------------------------------------------------------------- callers

    def submit(self, operation: BatchOperation) -> None:
        """Start an operation: ask the owners, or let `in_flight.operations` ask a coordinator."""
        ways = (
            self._ways_of(operation.keys) if self._is_quicker() and self._suits(operation) else ()
        )
        if not ways or (self._calm.refused_at and self._must_ask_first(operation, ways)):
            self._operations.submit(operation)
        elif self._operations.open.admit(operation):
            count = len(operation.keys)
            if operation.trace:  # only coordinators write spans
                self._operations.take_over(operation, range(count))
                return
            self.begun += 1
            if count <= DIRECT_BATCH_KEYS_MAX:
                self._ask(operation, range(count), ways)
                return
            for some in split(range(count), DIRECT_BATCH_KEYS_MAX):
                self._ask(operation, some, self._ways_of(rows(operation.keys, some)))

    def _must_ask_first(self, operation: BatchOperation, ways: Sequence[_Way]) -> bool:
        owners = (link.node_id for way in ways for link in way)
        is_calm = self._calm.holds_among(owners, self._heard_at)
        return not is_calm and type(operation) is not ReadOperation

    def _is_quicker(self) -> bool:
        if not self.clock.is_known:
            return False
        if self._always:
            return True
        if self._rest:
            self._rest -= 1
            return False
        return self._operations.open.count < DIRECT_IN_FLIGHT_MAX or self._nodes_per_owner > 1

    @property
    def _nodes_per_owner(self) -> float:
        """By how many times the nodes outnumber the owners of a key."""
        ring = self._router.ring
        return 1.0 if ring is None else max(1.0, len(ring.members) / ring.replication_factor)

    def _suits(self, operation: BatchOperation) -> bool:
        """Whether an operation is of a kind and size for the direct path."""
        if operation.level not in _LEVELS.get(type(operation), ()):
            return False
        is_single = len(operation.keys) == 1
        if is_single and type(operation) is not WriteOperation:
            return True
        bytes_max = min(DIRECT_BYTES_MAX, self._operations.placement.request_bytes_max)
        return (
            _body_bytes(operation) <= bytes_max if is_single else not sizes_of(operation, bytes_max)
        )

    def _ways_of(self, keys: Sequence[bytes]) -> Sequence[_Way]:
        """Return the different sets of owners of these keys; empty if a coordinator is needed."""
        if len(self._fit) < 2 or self._router.is_behind:  # noqa: PLR2004 - else one node does all
            return ()
        view = self._router.view
        if view is None:
            return ()
        groups, shift = view.groups, view.shift
        if len(keys) == 1 or len(view.owner_sets) == 1:
            way = self._way(view, groups[hash_of(keys[0]) >> shift])
            return (way,) if way else ()
        found = dict.fromkeys([groups[hash_of(key) >> shift] for key in keys])
        ways = [self._way(view, group) for group in found]
        return ways if all(ways) else ()

    def _way(self, view: RingView, group: int) -> _Way:
        way = self._ways.get(group)
        if way is None:
            owners, later = view.owner_sets[group]
            links = tuple(self._fit[node] for node in owners if node in self._fit)
            is_whole = owners == later and len(links) == len(owners) > 1
            way = self._ways[group] = links if is_whole else ()
        return way

    def _ask(self, operation: BatchOperation, indices: Sequence[int], ways: Sequence[_Way]) -> None:
        """Add keys with these owners to a round; single keys share one."""
        slot, way = (type(operation), operation.level, indices[0] in operation.tried), ways[0]
        if len(operation.keys) > 1:
            key = operation.keys[indices[0]]
            if operation.level is Level.ONE:
                key = operation.keys[self._draw(indices)]
                way = self._ways_of([key])[0]
            round_ = self._new_round(slot, way, key)
            round_.pieces.append((operation, indices))
        else:
            key = operation.keys[0]
            size_bytes = len(key) + _body_bytes(operation)
            gathering = self._gathering.get(slot)
            if gathering is None or not gathering.fits(key, size_bytes, way[0].bundle_bytes_max):
                gathering = self._gathering[slot] = self._new_round(slot, way, key)
            round_ = gathering
            round_.join(operation, size_bytes)
        for each in ways:
            if each is not round_.way:
                round_.is_mixed = True
                self._queue(round_, round_.widen(each, self._turn))

    def _draw(self, indices: Sequence[int]) -> int:
        """Draw the key of a batch at ONE whose first owner is asked.

        A first owner evicts the keys of which it sees no reads, so each of them needs its turns. A
        plain rotation could fall into step with a program that repeats a few batches.
        """
        self._turn += 1
        return indices[hash_of(b"%d" % self._turn) % len(indices)]

    def _new_round(self, slot: _Slot, way: _Way, first_key: bytes) -> DirectRound:
        """Start a round that is not sent yet, for keys with these owners."""
        kind, level, _ = slot
        owners, need, keys_max, readers = self._plans.get((way, level)) or self._plan(way, level)
        round_: DirectRound
        if kind is not ReadOperation:
            round_ = DirectWrites(need, owners, way, dict.fromkeys(way), slot, keys_max, len(way))
        elif level is Level.ONE and (link := self._router.one(first_key)) and link in way:
            # This owner coordinates the writes of the key, so it has them first.
            round_ = DirectReads(need, owners, way, {link: None}, slot, keys_max, need)
        else:
            self._turn += 1
            asked = readers[self._turn % len(way)].copy()
            round_ = DirectReads(need, owners, way, asked, slot, keys_max, need)
        self._leaving[round_] = None
        self._queue(round_, round_.asked)
        return round_

    def _plan(self, way: _Way, level: Level) -> _RoundPlan:
        need = level.needed(len(way))
        plan = self._plans[way, level] = _RoundPlan(
            tuple(link.node_id for link in way),
            need,
            min(int(DIRECT_SHARED_KEYS_MAX * self._nodes_per_owner), DIRECT_BATCH_KEYS_MAX),
            [dict.fromkeys((way[start:] + way[:start])[:need]) for start in range(len(way))],
        )
        return plan

    def _queue(self, round_: DirectRound, links: Iterable[ClientLink]) -> None:
        for link in links:
            link.direct.append(round_)
            self._requests.send_now(link)

    # ---------------------------------------------------------------- what leaves

    def fetch(self, link: ClientLink, now: float) -> list[Any]:
        """Return the messages for a node, to be sent now."""
        waiting, link.direct = link.direct, []
        messages: list[Any] = []
        for each in waiting:
            if isinstance(each, DirectMissed):
                messages.append(each)
                continue
            round_: DirectRound = each
            if not round_.request_id:
                self._begin(round_, now)
            if round_.request_id in self._open and link in round_.asked:
                link.outstanding += 1
                if link.unanswered_since == inf:
                    link.unanswered_since = now
                round_.waits_for[link.node_id] = link
                message = round_.message(link)
                messages.append(message)
                name = type(message).__name__
                round_.steps.append((now, "attempt", name, link.node_id, round_.chain, 0.0))
        return messages

    def _begin(self, round_: DirectRound, now: float) -> None:
        """Give a round its id and stamp, and wait for its answers."""
        self._has_left(round_)
        round_.end_joining()
        if not round_.pieces:
            return
        round_.sent_at = now
        round_.begin(self._requests.new_id(), self._new_stamp)
        round_.chain = chain_of(self._requests.session_id, round_.request_id)
        operation = round_.pieces[0][0]
        if len(round_.pieces) == 1 and not operation.chain:
            operation.chain = round_.chain
        if round_.is_mixed:
            view = self._router.view
            assert view is not None, "a change of the ring ends all rounds"
            round_.spread(view.owner_sets_of(round_.column))
            round_.alone_at = min(now + TOGETHER_S, round_.half_time_at)
            self._wake_by(round_.alone_at)
        self._open[round_.request_id] = round_
        self._look(round_, now + self._slow_nodes.late_after_s)

    def _new_stamp(self, now: float) -> Stamp:
        reading = self.clock.tick(now, self._session.clock)
        self._session.observe(reading)
        return stamp(reading, self._boot)

    def unsendable(self, request_id: int) -> bool:
        """Handle a request that cannot be encoded; returns False if it is not from a round."""
        round_ = self._open.get(request_id)
        if round_ is not None:
            self._continue_by_coordinator(round_)
        return round_ is not None

    # ---------------------------------------------------------------- answers

    def take(self, link: ClientLink, reply: Any, now: float) -> bool:
        """Handle the answer of an owner; returns False if it does not belong to a round."""
        kind, self._heard_at = type(reply), now
        if kind not in _REPLIES:
            return False
        if kind is Refused:
            return self._take_refusal(link, reply, now)
        node = link.node_id
        if reply.boots or reply.boot != self._boots.get(node):
            self._learn_boots(link, reply)
            if reply.boot < self._boots[node]:
                return True
        round_ = self._open.get(reply.round_id)
        if round_ is not None:
            is_ok = not (reply.refused or (kind is ReplicaWriteReply and reply.higher))
            self._has_answered(round_, node, "ok" if is_ok else answer_name(reply), now)
            if reply.refused:
                self._note_refusal(round_, node, reply.refused, now)
            elif not self._count(round_, node, reply, now):
                return True
            self._go_on(round_, now)
        return True

    def _count(
        self,
        round_: DirectRound,
        node: NodeId,
        reply: ReplicaWriteReply | ReplicaReadReply,
        now: float,
    ) -> bool:
        """Count an answer; returns False if nothing follows from it but to wait for the others."""
        try:
            findings = round_.take(node, reply, self.clock, now)
        except ValueError:
            round_.refused[node] = FailureCode.INTERNAL
            return True
        if findings is not None:
            self._apply(round_, findings, now)
        if round_.is_alone and not round_.is_over:
            self._apply(round_, round_.settle_some(self.clock, now), now)
        return findings is not None or not round_.waits_for or bool(round_.refused)

    def _learn_boots(self, link: ClientLink, reply: ReplicaWriteReply | ReplicaReadReply) -> None:
        """Note the boot of a node, and those of others that it reports."""
        if reply.boots:
            link.boots_heard = sum_of((*reply.boots, (link.node_id, reply.boot)))
            for other, boot in reply.boots:
                self.learn_boot(other, boot)
        self.learn_boot(link.node_id, reply.boot)

    def _take_refusal(self, link: ClientLink, reply: Refused, now: float) -> bool:
        """Handle the refusal of a request; returns False if it is not from a round."""
        round_ = self._open.get(reply.request_id)
        if round_ is None:
            return False
        self._has_answered(round_, link.node_id, answer_name(reply), now)
        self._note_refusal(round_, link.node_id, reply.code, now)
        is_busy = reply.code is FailureCode.OVERLOADED and reply.retry_after_ms  # not: too large
        if is_busy:
            self._on_refusal(link, [refusal_of(0, reply)], now)
            if self._calm.count_among(round_.owners, now) > round_.spare_owners:
                round_.overload = reply
        self._go_on(round_, now)
        return True

    def _note_refusal(self, round_: DirectRound, node: NodeId, code: int, now: float) -> None:
        round_.refused[node] = code
        if code in _LASTING:
            self._calm.note_refusal(node, now)

    def renew_session(self, session_id: int) -> None:
        """Stamp further writes with the id of another session."""
        self._boot = client_boot(session_id)

    def learn_boot(self, node: NodeId, boot: BootId) -> None:
        """Note the boot of a node: answers of older ones do not count any more."""
        known = self._boots.get(node, 0)
        if boot <= known:
            return
        self._boots[node] = boot
        for round_ in list(self._open.values()) if known else ():
            if round_.void(node, boot):
                self._continue_by_coordinator(round_)

    def _apply(self, round_: DirectRound, findings: AnswerFindings, now: float) -> None:
        """Carry out what follows from an answer."""
        asked = round_.asked_per_key
        for piece, outcome in findings.settled:
            if not piece[0].done:
                self._settle(piece, outcome, asked)
        for piece in findings.again:
            if not piece[0].done:
                self._write_again(piece, findings.above, now)
        if findings.settled:
            if round_.waits_for and (round_.is_done or round_.is_over):
                self._wait_no_more(round_)
            if self._next_rest > REST_FIRST:
                self._next_rest //= 2
        if findings.apart:
            self._pass_on(findings.apart, round_.overload)

    def _settle(self, piece: Piece, outcome: Any, asked: int) -> None:
        """Give keys of an operation their outcome."""
        operation, indices = piece
        session, ring, keys = self._session, self._router.ring, operation.keys
        if len(keys) > 1:
            keys = rows(keys, indices)
        if isinstance(operation, ReadOperation):
            if operation.level is Level.ONE and any(map(session.is_stale, keys, outcome)):
                self._pass_on([piece])
                return
            if operation.known:
                outcome = [with_known(outcome[0], operation.known)]
            session.read(keys, outcome)
            operation.set_outcomes(indices, outcome)
        else:
            ttl_ms = operation.ttl_ms if isinstance(operation, WriteOperation) else 0
            deleted = isinstance(operation, DeleteOperation)
            session.wrote(keys, outcome, ttl_ms, deleted=deleted)
            operation.set_same_outcome(indices, outcome)
        operation.asked = operation.answered = asked
        operation.epoch = 0 if ring is None else ring.epoch
        self._operations.budget.successes += 1
        self._operations.open.complete_if_ready(operation)

    def _write_again(self, piece: Piece, held: bytes, now: float) -> None:
        """Restamp keys for which an owner has a newer record, in a new round."""
        operation, indices = piece
        ways = () if is_ballot(held) else self._ways_of(rows(operation.keys, indices))
        assert len(operation.tried[indices[0]]) == STAMP_BYTES, "the second stamp is final"
        if ways and self.clock.reach(hlc_of(held), now):
            reach(Rare.CLIENT_RESTAMPED)
            self._ask(operation, indices, ways)
        else:
            self._pass_on([piece])

    # ---------------------------------------------------------------- ends

    def _go_on(self, round_: DirectRound, now: float) -> None:
        """Close a round, pass it to a coordinator or wait, depending on its answers."""
        if round_.is_over:
            self._close(round_)
        elif round_.is_done:
            self._look(round_, now + DELIVERY_S)
        elif round_.is_hopeless or not (round_.waits_for or round_.is_leaving):
            self._give_up(round_, now)

    def _give_up(self, round_: DirectRound, now: float) -> None:
        """Settle the keys that have enough answers; a coordinator continues with the rest."""
        findings = round_.cut_short(self.clock, now)
        if findings is None:
            self._continue_by_coordinator(round_)
        else:
            self._apply(round_, findings, now)
            self._go_on(round_, now)

    def _has_answered(self, round_: DirectRound, node: NodeId, how: str, now: float) -> None:
        round_.steps.append((now, "answer", how, node, round_.chain, 0.0))
        link = round_.waits_for.pop(node, None)
        if link is not None:
            link.outstanding -= 1

    def _wait_no_more(self, round_: DirectRound) -> None:
        """Stop waiting for the owners that have not answered, so that they do not count as late.

        This leaves out nodes that are late already, and were asked for their ring.
        """
        for link in round_.waits_for.values():
            link.outstanding -= 1
            if not link.outstanding and not link.is_late:
                link.unanswered_since = inf
        round_.waits_for.clear()

    def _close(self, round_: DirectRound) -> None:
        if round_.waits_for:
            self._wait_no_more(round_)
        self._open.pop(round_.request_id, None)

    def _continue_by_coordinator(self, round_: DirectRound) -> None:
        """Let a coordinator continue with the keys that have no outcome."""
        if round_.is_done:
            self._request_hints(round_)
            return
        self._close(round_)
        for piece, outcome in round_.written():  # others may have read and replaced them
            if not piece[0].done:
                self._settle(piece, outcome, round_.asked_per_key)
        self._request_hints(round_)
        if len(round_.refused) == len(round_.asked) and not round_.is_doubtful:
            round_.untry()
        self._pass_on(round_.left(), round_.overload)

    def _pass_on(self, pieces: Iterable[Piece], overload: Refused | None = None) -> None:
        """Hand keys over to a coordinator; after a refusal for overload, as a retry."""
        for operation, indices in pieces:
            if operation.done:
                continue
            self.handed_over += 1
            self._rest = self._next_rest
            self._next_rest = min(2 * self._next_rest, REST_MAX)
            if overload is None:
                self._operations.take_over(operation, indices)
            else:
                self._operations.take_over_later(operation, indices, overload, self._heard_at)

    # ---------------------------------------------------------------- time, nodes and ring

    def tick(self, now: float) -> list[ClientLink]:
        """Handle rounds that take too long; returns the links to owners that missed a write."""
        if now < self.at:
            return []
        self.at, late = inf, dict[ClientLink, None]()
        usual_s = self._slow_nodes.late_after_s
        for round_ in list(self._open.values()):
            if round_.alone_at <= now:
                round_.alone_at, round_.is_alone = inf, len(round_.pieces) > 1
                self._apply(round_, round_.settle_some(self.clock, now), now)
            self._wake_by(round_.alone_at)
            late_s = now - round_.look_at
            if late_s < 0:
                self._look(round_, round_.look_at)
            elif late_s > usual_s and not round_.was_late:  # this client was busy, not the owner
                round_.was_late = True
                self._look(round_, now + usual_s)
            elif round_.is_done:
                late.update(dict.fromkeys(self._request_hints(round_)))
            elif now >= round_.half_time_at or self._operations.budget.take(now):
                round_.overload = None  # it is no further retry
                self._give_up(round_, now)
            else:
                self._look(round_, round_.half_time_at)
        return [link for link in late if link.is_up]

    def _look(self, round_: DirectRound, at: float) -> None:
        round_.look_at = at
        self._wake_by(at)

    def _wake_by(self, at: float) -> None:
        if at < self.at:
            self.at = at
            self._operations.wake_by(at)

    def _request_hints(self, round_: DirectRound) -> list[ClientLink]:
        """Ask an owner to keep hints for those that have not acknowledged a completed write."""
        self._close(round_)
        behind, keys_by_keeper = round_.missed()
        for keeper, keys in keys_by_keeper.items():
            keeper.direct.append(DirectMissed(keys, [link.node_id for link in behind]))
            self._requests.send_now(keeper)
        return behind

    def set_links(self, links: Iterable[ClientLink], now: float) -> None:
        """Set the nodes that can be asked."""
        self._ways.clear()
        self._plans.clear()
        self._fit = {
            link.node_id: link
            for link in links
            if link.is_healthy(now) and link.request_tag_max >= DIRECT_TAG
        }

    def lost(self, link: ClientLink, now: float) -> None:
        """Handle the end of a connection: the node will not answer any more."""
        waiting, link.direct = link.direct, []
        for each in waiting:
            if not isinstance(each, DirectMissed) and not each.request_id:
                self._dissolve(each)
        for round_ in [each for each in self._open.values() if link in each.asked]:
            self._has_answered(round_, link.node_id, "lost", now)
            round_.refused[link.node_id] = FailureCode.INTERNAL
            if round_.is_done:
                self._request_hints(round_)
            else:
                self._go_on(round_, now)

    def unheard(self, now: float) -> list[ClientLink]:
        """Return the owners that rounds wait for, and that have sent nothing of late."""
        since = now - self._slow_nodes.late_after_s
        asked = dict.fromkeys(e for each in self._open.values() for e in each.waits_for.values())
        return [link for link in asked if link.heard_at < since and not link.is_late]

    def restart(self) -> None:
        """Handle a change of the ring: answers given by the old one do not count any more."""
        self._ways.clear()
        for round_ in list(self._leaving):
            self._dissolve(round_)
        for round_ in list(self._open.values()):
            self._continue_by_coordinator(round_)

    def _dissolve(self, round_: DirectRound) -> None:
        """Hand an unsent round over to a coordinator."""
        pieces, round_.pieces = round_.left(), []
        self._has_left(round_)
        self._pass_on(pieces)

    def _has_left(self, round_: DirectRound) -> None:
        """Remove a round from the unsent ones, so that no operation joins it any more."""
        self._leaving.pop(round_, None)
        if self._gathering.get(round_.slot) is round_:
            del self._gathering[round_.slot]


def _body_bytes(operation: BatchOperation) -> int:
    return len(operation.bodies[0]) if isinstance(operation, WriteOperation) else 0

"""The rounds of one node: sends messages to owners, resends them and takes the answers.

A round gathers requests until `flush` starts it. From then on it is open, and is checked when a
resend is due or its deadline has passed. An answer counts while the round is open and no newer boot
of the answering node is known. A handler for each kind of round decides what to ask and when the
answers are enough: `writes`, `reads`, `paxos.rounds`. The coordinator passes each round to its
handler.

A round is one entry in one dict, its timer one entry in one heap. Nothing else exists per request.

Requests share a round if they have the same *traits*, such as the owners and the number of answers
needed. Each handler lists the traits that matter for its rounds.
"""

import heapq
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from math import inf
from typing import Final, Generic, TypeVar, cast

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.key_limits import ROUND_KEYS_MAX
from cluster.core.messages.operations import FailureCode
from cluster.core.owners.peer_latency import PeerLatency
from cluster.core.owners.recent_refusals import RecentRefusals
from cluster.core.owners.routes import Route, Routes, names_of, void_remark
from cluster.core.progress import STALL_S
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.output import NodeReply, Output
from cluster.core.replicator.common.request import PendingRequest, RequestPart
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.replication.follow_ups import Agenda, PartDone, ReplicationFollowUp
from cluster.core.replicator.replication.quorum import RequestRound, Round
from cluster.core.replicator.replication.resend_timeouts import ResendTimeouts
from cluster.core.storage.clock import HybridClock, highest_reading
from cluster.core.storage.record import check_many
from cluster.core.types import BootId, CoreError, NodeId

SPREADING: Final = ExponentialBackoff(0.01, 0.16)
"""Pauses before a resend to an owner that refused because its ring is different: one of the two
nodes learns the other's ring in a moment."""

USUAL_BYTES: Final = 1 << 20
TRAVEL_BYTES_PER_S: Final = 16 << 20
"""A larger round gets time for its further bytes. A resend would only queue up behind them."""

RESEND_MAX_S: Final = 1.6
"""Longest pause between two resends."""

ANSWER_MAX_S: Final = 5.0
"""Longest time to wait for the answer of a slow peer before a resend."""

QUICK_PART: Final = 0.25
"""An answer is quick if it comes within this part of the time until the first resend."""

RESTART_SLICE: Final = 100
"""Rounds that begin again between two messages after a ring change: 1 to 2 ms of work. There may be
one round for each of tens of thousands of requests."""

ANY_OWNERS: Final = "any"
"""Stands for the owners in the traits of a round that takes keys of any owners."""

_SAME_OWNERS: Final = False
_MIXED_OWNERS: Final = True

RoundT = TypeVar("RoundT", bound=Round)
RequestRoundT = TypeVar("RequestRoundT", bound=RequestRound)


class Rounds:
    """Every round of one node that gathers or is open."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        output: Output,
        counters: Counters,
        new_id: Callable[[], int],
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._output: Final = output
        self._counters: Final = counters
        self.new_id: Final = new_id
        """Returns the id for a new round."""
        self._first_s: Final = self._settings.resend_first_s
        self._open: dict[int, Round] = {}
        self._outdated: dict[int, Round] = {}
        """Rounds of an earlier ring that are still to begin again. Answers to them do not count."""
        self._heap: list[tuple[float, int]] = []
        """When to check which round. An entry may outlive its round: it is skipped when its time
        comes, which is cheaper than removing it from the middle."""
        self._gathering: dict[Hashable, Round] = {}
        """Rounds that still take requests, by what the requests of one round have in common."""
        self.gathered: list[Round] = []
        """All rounds that wait for `flush`, oldest first."""
        self.peer_latency: Final = PeerLatency()
        self.recent_refusals: Final = RecentRefusals()
        self.unresponsive: Final[dict[NodeId, None]] = {}
        """Nodes that needed a resend, until `Coordinator.take_unresponsive` is called."""
        self.progress_at: Final[dict[NodeId, float]] = {}
        """When a large message to or from each peer last made progress. That postpones resends up
        to a round's deadline. A `ResendTimer` would expire too early: any number of rounds can
        queue on one link, and their copies would only lengthen that queue."""
        self._resend_timeouts: Final = ResendTimeouts(self._first_s, ANSWER_MAX_S)
        self._slow_s: Final = self._first_s * QUICK_PART
        """Answers within this time are not measured while no resend timeout is raised."""

    # ------------------------------------------------------------------ gathering

    def gathering(self, kind: type[RoundT], traits: Hashable, more_bytes: int) -> RoundT | None:
        """The gathering round with these traits; None if none has room for so many more bytes."""
        # The key implies the kind; isinstance() with an abstract class would take longest here.
        round_ = cast("RoundT | None", self._gathering.get((kind, traits)))
        if round_ is None or len(round_.keys) >= ROUND_KEYS_MAX:
            return None
        fits = round_.size_bytes + more_bytes <= self._settings.round_bytes_max
        return round_ if fits else None

    def gather(self, traits: Hashable, round_: RoundT) -> RoundT:
        """Add a new round, which takes requests until the next `flush`."""
        self._gathering[type(round_), traits] = round_
        self.gathered.append(round_)
        return round_

    def take_gathered(self) -> list[Round]:
        """Take every gathered round. The caller has to start each."""
        gathered = self.gathered
        self.gathered = []
        self._gathering.clear()
        return gathered

    # ------------------------------------------------------------------ open rounds

    def __contains__(self, round_id: int) -> bool:
        return round_id in self._open

    def of(self, kind: type[RoundT]) -> list[RoundT]:
        """The open rounds of a kind, oldest first."""
        return [round_ for round_ in self._open.values() if isinstance(round_, kind)]

    def under_way(self) -> list[Round]:
        """The open rounds, and those that are still to begin again in a new ring."""
        return [*self._open.values(), *self._outdated.values()]

    def open(self, round_: Round) -> None:
        """Begin to take answers to a round, and to resend it when they are late."""
        self._open[round_.round_id] = round_
        round_.opened_at = self._time.now
        round_.repeat_at = self._time.now + self._first_s
        self.look_again(round_)

    def close(self, round_: Round) -> None:
        """End a round: answers that still arrive are late."""
        if self._open.pop(round_.round_id, None) is None and self._outdated:
            self._outdated.pop(round_.round_id, None)

    def send(self, round_: Round, nodes: Sequence[NodeId]) -> None:
        """Send these owners their first message of a round."""
        if round_.shares is None:
            self._output.send(nodes, round_.message())
            return
        for node in nodes:
            self._output.send((node,), round_.message(node))

    def ask_again(self, round_: Round, nodes: Iterable[NodeId]) -> None:
        """Resend to those of these nodes that are owners and have not answered."""
        for node in nodes:
            if node in round_.owners and round_.awaits(node):
                self._counters.resends += 1
                self.unresponsive[node] = None
                self._output.send((node,), round_.question(node, self._time.now))

    def repeat(self, round_: Round, nodes: Iterable[NodeId]) -> bool:
        """Resend to those of these nodes that take longer than usual, or have turned it away.

        Returns:
            Whether there were any, or one got no resend only because it is busy with a transfer.
        """
        now = self._time.now
        timeouts = self._resend_timeouts
        turned_away = round_.turned_away
        round_.turned_away = ()
        late = []
        is_queued = False
        for node in filter(round_.awaits, nodes):
            if node not in turned_away and now < self.progress_at.get(node, -inf) + STALL_S:
                is_queued = True
                continue
            is_overdue = self.is_past_timeout(round_, node)
            if is_overdue:  # a quick refusal must not raise the timeout of other rounds
                timeouts.asked_again(node, now)
            if is_overdue or node in turned_away:
                round_.is_repeated = True
                late.append(node)
        self.ask_again(round_, late)
        return bool(late) or is_queued

    def is_past_timeout(self, round_: Round, node: NodeId) -> bool:
        """Whether a round has been open for longer than this node usually needs to answer."""
        wait_s = self._resend_timeouts.wait_s(node)
        return self._time.now >= round_.opened_at + wait_s + _travel_s(round_)

    def answered_by(self, sender: NodeId, reply: NodeReply) -> Round | None:
        """The open round that a reply belongs to; None if the reply does not count.

        The time that the reply took adjusts the resend timeout of its sender.
        """
        round_ = self._open.get(reply.round_id)
        if round_ is None:
            self._counters.answers_late += 1
            self.peer_latency.answered_late(sender, reply.round_id, self._time.now)
            return None
        if not round_.is_repeated:  # else it is not known which message is answered
            took_s = self._time.now - round_.asked_at(sender)
            if took_s > self._slow_s or self._resend_timeouts.any:
                self._resend_timeouts.answered(sender, max(0.0, took_s - _travel_s(round_)))
        if sender not in round_.owners:
            self._counters.answers_invalid += 1
            return None
        if not reply.refused and not self._routes.is_current(sender, reply.boot):
            self._counters.answers_void += 1  # the sender has restarted since
            return None
        return round_

    def plan_after_refusal(self, round_: Round, node: NodeId, code: int) -> None:
        """Decide when an owner that has refused is asked again.

        Another ring (`NOT_OWNER`) passes in a moment. After any other refusal the owner is not
        *healthy* for a while: writes ask for its stamps first, instead of guessing.
        """
        self._counters.answers_refused += 1
        if code == FailureCode.NOT_OWNER:
            self._resend_soon(round_)
        else:
            self.recent_refusals.note_refusal(node, self._time.now)
        if code in (FailureCode.OVERLOADED, FailureCode.NOT_OWNER):
            round_.turned_away += (node,)

    def _resend_soon(self, round_: Round) -> None:
        at = self._time.now + SPREADING.pause_s(round_.attempt)
        if at < round_.repeat_at:
            round_.repeat_at = at
            self.look_again(round_)

    def ring_matches(self, node: NodeId) -> None:
        """Resend to a node the messages that it refused while its ring was different."""
        for round_ in list(self._open.values()):
            if round_.refused.get(node) == FailureCode.NOT_OWNER:
                del round_.refused[node]
                self.ask_again(round_, (node,))

    def outdate(self) -> None:
        """Let no answer to the open rounds count any more, since the ring has changed."""
        self._outdated.update(self._open)
        self._open = {}

    def take_outdated(self) -> Iterator[Round]:
        """Yield the next slice of the outdated rounds. The caller has to restart each."""
        if not self._outdated:  # a dict that was once large is slow to walk even when empty
            return
        for round_ in list(islice(self._outdated.values(), RESTART_SLICE)):
            self._outdated.pop(round_.round_id, None)
            yield round_

    # ------------------------------------------------------------------ time and peers

    def look_again(self, round_: Round) -> None:
        """Schedule the next check of a round: at its next resend, its deadline or `early_at`."""
        at = min(round_.repeat_at, round_.deadline, round_.early_at)
        heapq.heappush(self._heap, (at, round_.round_id))

    def take_due(self) -> Iterator[Round]:
        """Yield the open rounds that are to be checked now. The caller has to `look_again`."""
        due: dict[int, None] = {}
        while self._heap:
            check_at, round_id = self._heap[0]
            if check_at > self._time.now:
                break
            heapq.heappop(self._heap)
            due[round_id] = None
        for round_id in due:
            if round_id in self._open:
                yield self._open[round_id]

    def plan_next_resend(self, round_: Round) -> None:
        """Set the next resend: pauses double with the age of a round, up to `RESEND_MAX_S`."""
        now = self._time.now
        round_.repeat_at = now + min(self._first_s + now - round_.opened_at, RESEND_MAX_S)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is needed next; None if nothing waits."""
        if self._outdated:
            return self._time.now
        heap = self._heap
        while heap:
            check_at, round_id = heap[0]
            if round_id in self._open:
                return check_at
            heapq.heappop(heap)
        return None

    def peer_up(self, node: NodeId) -> None:
        """Resend unanswered messages to a peer that is reachable again."""
        for round_ in list(self._open.values()):
            self.ask_again(round_, (node,))

    def void(self, node: NodeId, boot: BootId) -> None:
        """Drop the answers of a node's older boots, since a newer one is known."""
        for round_ in self.gathered:  # proposals bring the votes of earlier rounds along
            if round_.void(node, boot):
                self._counters.answers_void += 1
        for round_ in list(self._open.values()):
            if round_.void(node, boot):
                self._counters.answers_void += 1
                if self._routes.is_reachable(node):
                    self.ask_again(round_, (node,))


def combine_routes(
    routed: list[tuple[Route, Sequence[int]]], *, may_mix: bool
) -> list[tuple[Route, Sequence[int], bool]]:
    """Put together the keys of a request that may share a round: those with stable routes.

    Args:
        routed: routes, each with the indices of its keys.
        may_mix: whether keys with different owners may share a round at all.

    Returns:
        The same, and whether the keys have different owners. Then the route is that of one of them.
    """
    if len(routed) == 1 or not may_mix:
        return [(route, indices, _SAME_OWNERS) for route, indices in routed]
    stable = [route for route, _ in routed if route.is_stable]
    if len(stable) <= 1:
        return [(route, indices, _SAME_OWNERS) for route, indices in routed]
    together = sorted([at for route, indices in routed if route.is_stable for at in indices])
    others = [(route, indices, _SAME_OWNERS) for route, indices in routed if not route.is_stable]
    return [(stable[0], together, _MIXED_OWNERS), *others]


def _travel_s(round_: Round) -> float:
    """The extra time that a large round needs on the network, in seconds."""
    return max(0, round_.size_bytes - USUAL_BYTES) / TRAVEL_BYTES_PER_S


@attrs.define(eq=False, repr=False, kw_only=True)
class RoundHandler(ABC, Generic[RoundT]):
    """Decides for one kind of round what to ask, and when the answers are enough.

    What has to happen beyond the round goes on the agenda; see `follow_ups`.
    """

    _rounds: Rounds
    _agenda: Agenda[ReplicationFollowUp]
    _settings: Settings
    _time: BatchTime
    _clock: HybridClock
    _routes: Routes
    _counters: Counters
    _replicas: OwnReplicas

    @abstractmethod
    def start(self, round_: RoundT) -> None:
        """Start a round: use the local replica, and ask other owners."""

    @abstractmethod
    def on_answer(self, round_: RoundT, sender: NodeId, reply: NodeReply) -> bool:
        """Count the answer of an owner; False if it is invalid."""

    @abstractmethod
    def refused(self, round_: RoundT) -> None:
        """React to the refusal of an owner; `Round.refused` has the reason."""

    def _believes(self, records: Sequence[bytes]) -> bool:
        """Whether an owner's records are well-formed, and not too far ahead of the clock.

        The clock observes their stamps. A failure is counted.
        """
        try:
            check_many(records)
        except CoreError:
            self._counters.answers_invalid += 1
            return False
        if not records:
            return True
        if self._clock.observe(highest_reading(records), self._time.wall_ms) is not None:
            self._counters.stamps_skewed += 1
            return False
        return True

    @abstractmethod
    def restart(self, round_: RoundT) -> None:
        """End a round, and begin its work again under the current ring."""

    def repeat(self, round_: RoundT) -> None:
        """Resend to owners that have not answered for long."""
        self._rounds.repeat(round_, self._routes.reached(round_.owners))

    def early(self, round_: RoundT) -> None:
        """Do what is due at `early_at`, and set the next such time."""
        round_.early_at = inf

    @abstractmethod
    def expire(self, round_: RoundT) -> None:
        """Close a round whose deadline has passed, or set a later deadline."""


class RequestHandler(RoundHandler[RequestRoundT]):
    """A handler of rounds that requests wait for."""

    __slots__ = ()

    def expire(self, round_: RequestRoundT) -> None:
        """Fail the requests that are past their deadline; end the round if no others are left."""
        due = [part for part in round_.parts if part.request.deadline <= self._time.now]
        self._settle(round_, self._time_out, due)
        left = [part.request.deadline for part in round_.parts if part.open]
        if left:
            round_.deadline = min(left)
        else:
            self._end(round_)

    def _settle(
        self,
        round_: RequestRoundT,
        tell: Callable[[RequestRoundT, RequestPart], None] | None = None,
        parts: Iterable[RequestPart] | None = None,
    ) -> None:
        """Close the parts of requests that wait for a round.

        Args:
            round_: the round.
            tell: sets the outcome of a request's keys; None: the request has it already.
            parts: the parts to close; None: all.
        """
        asked = round_.owners_per_key
        for part in round_.parts if parts is None else parts:
            if part.open:
                if tell is not None:
                    tell(round_, part)
                part.open = False
                self._agenda.append(PartDone(part.request, asked, round_.answered_at(part.start)))

    @abstractmethod
    def _time_out(self, round_: RequestRoundT, part: RequestPart) -> None:
        """Fail the keys of a request that too few owners answered in time."""

    @abstractmethod
    def _end(self, round_: RequestRoundT) -> None:
        """Close a round that no request waits for."""


def why_late(round_: RequestRound, request: PendingRequest, position: int = 0) -> str:
    """The error text for a key, by position, that too few owners have answered in time."""
    answered = round_.answered_at(position)
    needed = f"{answered} of {round_.need} needed owners answered in time"
    if round_.joint is not None:
        needed = f"it needs {round_.joint.description()}, and {answered} answered in time"
    silent = [node for node in round_.owners_at(position) if round_.awaits(node)]
    owners = unanswered(silent, round_.refused)
    return f"{request.op} at {request.level_name}: {needed}{owners}"


def unanswered(awaited: Iterable[NodeId], refused: Mapping[NodeId, int]) -> str:
    """The part of an error text that names the owners that refused, or did not answer."""
    silent = [node for node in awaited if node not in refused]
    text = f" ({names_of(silent)} did not answer{void_remark(silent)})" if silent else ""
    return text + refusals(refused)


def refusals(refused: Mapping[NodeId, int]) -> str:
    """The part of an error text that lists the owners that refused; empty if none did."""
    known = {code.value: code.name for code in FailureCode}
    told = [f"{node} refused: {known.get(code, code)}" for node, code in sorted(refused.items())]
    return f" ({', '.join(told)})" if told else ""

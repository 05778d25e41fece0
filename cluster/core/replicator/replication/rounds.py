"""Tracks a node's rounds: sends messages to owners, resends them and matches the answers.

A round gathers requests until `flush` starts it. It is then open, and is checked when a resend is
due or its deadline has passed. An answer counts if the round is open and the sender is not known to
have restarted. Each kind of round has a handler that decides what to ask and when there are enough
answers, such as `writes`, `reads` or `paxos.rounds`. The coordinator passes each round to its
handler.

A round costs one dict entry, and its timer one heap entry. There are no per-request timers.

Requests share a round if they have the same *traits*, such as the owners and the number of answers
needed. Each handler defines the traits for its rounds.
"""

import heapq
from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from math import inf
from typing import Final, cast

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.evidence import Field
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
from cluster.core.snapshot import StateTable
from cluster.core.storage.clock import HybridClock, highest_reading
from cluster.core.storage.record import check_many
from cluster.core.types import BootId, CoreError, NodeId

SPREADING: Final = ExponentialBackoff(0.01, 0.16)
"""Backoff for resends to an owner that refused because its ring is different. It is short, because
one of the two nodes will soon adopt the other's ring.
"""

USUAL_BYTES: Final = 1 << 20
TRAVEL_BYTES_PER_S: Final = 16 << 20
"""Assumed bandwidth, used to extend the resend timeout of rounds larger than `USUAL_BYTES`. An
earlier resend would only queue behind the original.
"""

RESEND_MAX_S: Final = 1.6
"""Maximum interval between a round's resend checks."""

ANSWER_MAX_S: Final = 5.0
"""Maximum resend timeout for a slow peer."""

QUICK_PART: Final = 0.25
"""An answer is considered fast if it arrives within this fraction of the first resend delay."""

RESTART_SLICE: Final = 100
"""Number of rounds restarted per slice after a ring change, which takes 1 to 2 ms. There may be
tens of thousands of rounds, one per request.
"""

ANY_OWNERS: Final = "any"
"""Replaces the owners in the traits of a round that accepts keys with any owners."""

_SAME_OWNERS: Final = False
_MIXED_OWNERS: Final = True


class Rounds:
    """All of a node's gathering and open rounds."""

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
        """Rounds from an earlier ring that have yet to be restarted. Their answers are ignored."""
        self._heap: list[tuple[float, int]] = []
        """Timers, as (time, round id). The entry of a closed round is skipped when it reaches the
        top, which is cheaper than removing it from the middle.
        """
        self._gathering: dict[Hashable, Round] = {}
        """Rounds that still accept requests, by type and traits."""
        self.gathered: list[Round] = []
        """All rounds that wait for `flush`, oldest first."""
        self.peer_latency: Final = PeerLatency()
        self.recent_refusals: Final = RecentRefusals()
        self.unresponsive: Final[dict[NodeId, None]] = {}
        """Nodes that have needed a resend since the last `Coordinator.take_unresponsive`."""
        self.silent: Final = set[NodeId]()
        """Peers that have sent no reply since one of theirs became overdue."""
        self.progress_at: Final[dict[NodeId, float]] = {}
        """When a large message to or from each peer last made progress. Progress postpones resends,
        up to a round's deadline. A `ResendTimer` would expire too early, because any number of
        rounds can queue on one link, and resending them would only lengthen the queue.
        """
        self._resend_timeouts: Final = ResendTimeouts(self._first_s, ANSWER_MAX_S)
        self._slow_s: Final = self._first_s * QUICK_PART
        """Round trips up to this long are not sampled, unless some peer is tracked as slow."""

    # ------------------------------------------------------------------ gathering

    def gathering[RoundT: Round](
        self, kind: type[RoundT], traits: Hashable, more_bytes: int
    ) -> RoundT | None:
        """Return the gathering round with these traits if it has room for `more_bytes`."""
        # The key implies the type, and isinstance() with an abstract class is slow.
        round_ = cast("RoundT | None", self._gathering.get((kind, traits)))
        if round_ is None or len(round_.keys) >= ROUND_KEYS_MAX:
            return None
        fits = round_.size_bytes + more_bytes <= self._settings.round_bytes_max
        return round_ if fits else None

    def gather[RoundT: Round](self, traits: Hashable, round_: RoundT) -> RoundT:
        """Add a new round, which accepts requests until the next `flush`."""
        self._gathering[type(round_), traits] = round_
        self.gathered.append(round_)
        return round_

    def take_gathered(self) -> list[Round]:
        """Remove and return all gathered rounds. The caller must start each one."""
        gathered = self.gathered
        self.gathered = []
        self._gathering.clear()
        return gathered

    # ------------------------------------------------------------------ open rounds

    def __contains__(self, round_id: int) -> bool:
        return round_id in self._open

    def get(self, round_id: int) -> Round | None:
        """Return the open round with this id, if any."""
        return self._open.get(round_id)

    def of[RoundT: Round](self, kind: type[RoundT]) -> list[RoundT]:
        """Return the open rounds of a given type, oldest first."""
        return [round_ for round_ in self._open.values() if isinstance(round_, kind)]

    def under_way(self) -> list[Round]:
        """Return the open rounds, and those waiting to be restarted after a ring change."""
        return [*self._open.values(), *self._outdated.values()]

    def describe(self) -> StateTable:
        """Describe the open rounds, oldest first."""
        now = self._time.now
        rows: Iterable[dict[str, Field]] = (
            {
                "kind": type(each).__name__,
                "keys": len(each.keys),
                "age_s": now - each.opened_at,
                "deadline_in_s": max(0.0, each.deadline - now),
                "owners": each.owners,
                "waits_for": tuple(filter(each.awaits, each.owners)),
                "waits_for_disk": each.is_saving,
            }
            for each in self._open.values()
        )
        return StateTable.of(rows, len(self._open))

    def open(self, round_: Round) -> None:
        """Start accepting answers to a round, and schedule its first resend."""
        self._open[round_.round_id] = round_
        round_.opened_at = self._time.now
        round_.repeat_at = self._time.now + self._first_s
        self.look_again(round_)

    def close(self, round_: Round) -> None:
        """Close a round. Any further answers are counted as late."""
        if self._open.pop(round_.round_id, None) is None and self._outdated:
            self._outdated.pop(round_.round_id, None)

    def send(self, round_: Round, nodes: Sequence[NodeId]) -> None:
        """Send a round's first message to the given owners."""
        if round_.shares is None:
            self._output.send(nodes, round_.message())
            return
        for node in nodes:
            self._output.send((node,), round_.message(node))

    def ask_again(self, round_: Round, nodes: Iterable[NodeId]) -> None:
        """Resend to the given nodes, if they are owners and have not answered."""
        for node in nodes:
            if node in round_.owners and round_.awaits(node):
                self._counters.resends += 1
                self.unresponsive[node] = None
                self._output.send((node,), round_.question(node, self._time.now))

    def repeat(self, round_: Round, nodes: Iterable[NodeId]) -> bool:
        """Resend to the given nodes if they are overdue or have dropped the last message.

        Returns:
            Whether any node needed a resend, or was skipped because of a large transfer.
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
                self.silent.add(node)
            if is_overdue or node in turned_away:
                round_.is_repeated = True
                late.append(node)
        self.ask_again(round_, late)
        return bool(late) or is_queued

    def is_past_timeout(self, round_: Round, node: NodeId) -> bool:
        """Return whether a round has been open for longer than the node's resend timeout."""
        wait_s = self._resend_timeouts.wait_s(node)
        return self._time.now >= round_.opened_at + wait_s + _travel_s(round_)

    def answered_by(self, sender: NodeId, reply: NodeReply) -> Round | None:
        """Return the open round that a reply belongs to, or None if the reply does not count.

        The round-trip time is used to adjust the sender's resend timeout.
        """
        if self.silent:
            self.silent.discard(sender)
        round_ = self._open.get(reply.round_id)
        if round_ is None:
            self._counters.answers_late += 1
            self.peer_latency.answered_late(sender, reply.round_id, self._time.now)
            return None
        if not round_.is_repeated:  # after a resend, the reply could belong to any copy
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
        """Record an owner's refusal, and decide when to ask the owner again.

        A ring mismatch (`NOT_OWNER`) resolves quickly. Any other refusal marks the owner as
        unhealthy for a while, so that writes fetch stamps first instead of guessing.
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
        """Resend the messages that `node` refused while it had a different ring."""
        for round_ in list(self._open.values()):
            if round_.refused.get(node) == FailureCode.NOT_OWNER:
                del round_.refused[node]
                self.ask_again(round_, (node,))

    def outdate(self) -> None:
        """Ignore further answers to the open rounds, because the ring has changed."""
        self._outdated.update(self._open)
        self._open = {}

    def take_outdated(self) -> Iterator[Round]:
        """Yield the next slice of outdated rounds. The caller must restart each one."""
        if not self._outdated:  # iterating over a once-large dict is slow even when it is empty
            return
        for round_ in list(islice(self._outdated.values(), RESTART_SLICE)):
            self._outdated.pop(round_.round_id, None)
            yield round_

    # ------------------------------------------------------------------ timers and peers

    def look_again(self, round_: Round) -> None:
        """Schedule the next check of a round: at its next resend, its deadline or `early_at`."""
        at = min(round_.repeat_at, round_.deadline, round_.early_at)
        heapq.heappush(self._heap, (at, round_.round_id))

    def take_due(self) -> Iterator[Round]:
        """Yield the open rounds that are due. The caller must reschedule with `look_again`."""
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
        """Schedule the next resend. The interval doubles each time, up to `RESEND_MAX_S`."""
        now = self._time.now
        round_.repeat_at = now + min(self._first_s + now - round_.opened_at, RESEND_MAX_S)

    @property
    def wake_at(self) -> float | None:
        """When `tick` is next due, or None if there are no rounds to check."""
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
        """Drop a node's answers from boots before `boot`, and ask the node again."""
        for round_ in self.gathered:  # proposals carry over votes from earlier rounds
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
    """Combine the keys of a request that have stable routes, so that they can share a round.

    Args:
        routed: routes, each with the indices of its keys.
        may_mix: whether keys with different owners may share a round.

    Returns:
        Tuples of (route, indices, is_mixed). A mixed group has the first of its keys' routes.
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
    """Return the extra transfer time of a large round, in seconds."""
    return max(0, round_.size_bytes - USUAL_BYTES) / TRAVEL_BYTES_PER_S


@attrs.define(eq=False, repr=False, kw_only=True)
class RoundHandler[RoundT: Round](ABC):
    """Decides what one kind of round asks, and when it has enough answers.

    Actions outside the round are queued on the agenda; see `follow_ups`.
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
        """Count an owner's answer. Return False if it is invalid."""

    @abstractmethod
    def refused(self, round_: RoundT) -> None:
        """Handle an owner's refusal. The reason is in `Round.refused`."""

    def _waits_for_disk(self, round_: RoundT, keys: Sequence[bytes]) -> bool:
        """Return whether the local answer about `keys` must be kept until `own_saved`.

        Like a peer's answer, it counts only once the keys are on the disk. The other owners can
        form a quorum in the meantime, so a slow disk does not delay the requests.
        """
        disk = self._replicas.disk
        round_.is_saving = disk is not None and disk.hold_own(round_.round_id, keys)
        return round_.is_saving

    def own_saved(self, round_: RoundT) -> None:
        """Count the local answer, for which `_waits_for_disk` has returned True."""
        raise AssertionError(f"a {type(round_).__name__} does not wait for the disk")

    def _believes(self, records: Sequence[bytes]) -> bool:
        """Return whether an owner's records are well-formed and not too far ahead of the clock.

        If so, the clock advances past their stamps. If not, the failure is counted.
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
        """Close a round, and restart its work under the current ring."""

    def repeat(self, round_: RoundT) -> None:
        """Resend to overdue owners."""
        self._rounds.repeat(round_, self._routes.reached(round_.owners))

    def early(self, round_: RoundT) -> None:
        """Handle the `early_at` timer, and reset it."""
        round_.early_at = inf

    @abstractmethod
    def expire(self, round_: RoundT) -> None:
        """Close a round whose deadline has passed, or set a later deadline."""


class RequestHandler[RequestRoundT: RequestRound](RoundHandler[RequestRoundT]):
    """Base class for handlers of rounds that requests wait for."""

    __slots__ = ()

    def expire(self, round_: RequestRoundT) -> None:
        """Fail the requests that are past their deadline, and end the round if none remain."""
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
        """Close the request parts that are waiting for a round.

        Args:
            round_: the round.
            tell: sets the outcome of a part's keys. Pass None if it is already set.
            parts: the parts to close, by default all.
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
        """Fail the keys of a part that did not get enough answers in time."""

    @abstractmethod
    def _end(self, round_: RequestRoundT) -> None:
        """Close a round that no request waits for."""


def why_late(round_: RequestRound, request: PendingRequest, position: int = 0) -> str:
    """Return the error message for a key that did not get enough answers in time."""
    answered = round_.answered_at(position)
    needed = f"{answered} of {round_.need} required replicas answered in time"
    if round_.joint is not None:
        needed = f"it needs {round_.joint.description()}, and {answered} answered in time"
    silent = [node for node in round_.owners_at(position) if round_.awaits(node)]
    owners = unanswered(silent, round_.refused)
    return f"{request.op} at {request.level_name}: {needed}{owners}"


def unanswered(awaited: Iterable[NodeId], refused: Mapping[NodeId, int]) -> str:
    """Format the owners that refused or did not answer, for an error message."""
    silent = [node for node in awaited if node not in refused]
    text = f" ({names_of(silent)} did not answer{void_remark(silent)})" if silent else ""
    return text + refusals(refused)


def refusals(refused: Mapping[NodeId, int]) -> str:
    """Format the owners that refused, for an error message. Return "" if there are none."""
    known = {code.value: code.name for code in FailureCode}
    told = [f"{node} refused: {known.get(code, code)}" for node, code in sorted(refused.items())]
    return f" ({', '.join(told)})" if told else ""

"""The client's health model: one state machine and one delay estimate per connected node.

The state depends only on how long the node has owed an answer without sending anything:

    RESPONSIVE -> LATE -> STALLED -> SILENT -> the connection is closed

Any frame returns it to RESPONSIVE. Byte progress restarts the clock, and makes it TRANSFERRING.

The estimate remembers the longest recent silence. `rank_nodes` combines both with what nodes report
about themselves, and the router chooses nodes by the resulting `Rank`.

Invariant: past delays and reported degradation each demote fewer than half of the nodes, and delays
and the refusals of busy nodes together demote at most half. If most nodes are slow or shed load,
the cluster is overloaded, and moving requests would only make that worse.

For example, n1 answers after 0.4 s while n2 and n3 answer at once. After 50 ms it is LATE, and its
reads are hedged. After 0.3 s it is STALLED, and other nodes coordinate its registers. Its answer
makes it RESPONSIVE, but it ranks UNFIT for another 8 s. Had n2 been as slow, both would rank FIRST.
"""

import enum
from collections.abc import Collection, Iterable
from math import inf
from typing import Final

import attrs

from cluster.core.distance import RoundTrips
from cluster.core.messages.operations import FailureCode
from cluster.core.progress import STALL_S
from cluster.core.replicator.replication.hedging import Percentile
from cluster.wire.client_messages import DEGRADED, DISTANT

STALLED_AFTER_S: Final = 0.3
SILENT_AFTER_S: Final = 1.0
CLOSE_AFTER_S: Final = 5.0
"""Seconds of silence until a node is STALLED, is SILENT, and loses its connection."""

LATE_RATIO: Final = 4.0
LATE_MIN_S: Final = 0.05
LATE_MAX_S: Final = 1.0
"""A node is LATE after `LATE_RATIO` times the usual response time, within these limits."""

USUAL_MIN_S: Final = LATE_MIN_S / LATE_RATIO
USUAL_MAX_S: Final = LATE_MAX_S / LATE_RATIO

QUIET_RATIO: Final = 10.0
"""A node that has been idle for this multiple of the LATE limit is probed before a write. This
keeps probes rare for a busy caller, however slow the cluster is.
"""

MEMORY_RATIO: Final = 20.0
MEMORY_MAX_S: Final = 10.0
"""A delay is remembered for `MEMORY_RATIO` times its length, so that retrying a slow node costs
callers about 5 % of their time, but for no longer than `MEMORY_MAX_S`.
"""

OUTLIER_RATIO: Final = 1.5
"""A node is demoted if its delay exceeds the median of all nodes by this factor."""

AVOID_UNAVAILABLE_S: Final = 1.0
AVOID_OVERLOADED_S: Final = 0.1
"""How long a node is expected to repeat each refusal. An overloaded node may ask for longer."""

OVERLOAD_MEMORY_S: Final = 5.0
"""How long a busy node still counts as overloaded after `shedding_until`. Such nodes refuse in
bursts, so a short gap between refusals rarely means spare capacity.
"""


class HealthState(enum.IntEnum):
    """How a node is responding, from best to worst."""

    RESPONSIVE = 0
    """No answer is overdue."""
    TRANSFERRING = 1
    """An answer is overdue, but a large frame is moving. New requests would queue behind it."""
    LATE = 2
    """Its reads are sent to other nodes as well."""
    STALLED = 3
    """A request that needs several rounds is unlikely to finish there in time."""
    SILENT = 4
    """The client reports it as unreachable."""


class Rank(enum.IntEnum):
    """The order in which nodes are chosen, from best to worst."""

    FIRST = 0
    SLOW = 1
    """It was recently slower than most nodes, or is transferring a large frame."""
    UNFIT = 2
    """It recently refused requests, or stalled while most nodes did not."""
    LATE = 3
    """It may be frozen. A write would be stuck there, whereas a refused write can still move."""
    DEGRADED = 4
    """It reports a fault, and may look responsive only because it gets no requests."""
    DRAINING = 5
    SILENT = 6


@attrs.define(eq=False, kw_only=True)
class NodeHealth:
    """What a client has observed on one connection. Times are seconds on the client's clock."""

    health: HealthState = HealthState.RESPONSIVE
    rank: Rank = Rank.FIRST
    is_fit: bool = True
    """Whether its only problem, if any, is being slow or late. Like `rank`, set by `rank_nodes`."""
    heard_at: float = -inf
    """When the last frame of the node arrived."""
    progress_at: float = -inf
    """When a large frame to or from the node last made progress; see `core.progress`."""
    unanswered_since: float = inf
    """When the client began to wait for the node's next answer, or inf if none is pending."""
    delay_s: float = 0.0
    delay_until: float = -inf
    """The longest recent silence, and when it is forgotten."""
    refusing_until: float = -inf
    """Until when the node is expected to refuse requests, for a reason other than load."""
    shedding_until: float = -inf
    """Until when it is expected to refuse requests because it is busy."""
    busy_until: float = -inf
    """When the node's last report that it is busy expires."""
    flags: int = 0
    """The health flags in its last frame."""
    distance_s: float = 0.0
    """The round trip without queueing; 0 for a near node. See `core.distance`."""
    round_trips: RoundTrips = attrs.field(factory=RoundTrips)

    @property
    def travel_s(self) -> float:
        """The part of a silence that the node's distance explains."""
        return min(self.distance_s, USUAL_MAX_S)

    @property
    def is_healthy(self) -> bool:
        """Whether the node ranks FIRST."""
        return self.rank is Rank.FIRST

    @property
    def is_late(self) -> bool:
        """Whether the node is LATE or worse."""
        return self.health >= HealthState.LATE

    @property
    def silent(self) -> bool:
        """Whether the node is SILENT."""
        return self.health is HealthState.SILENT

    @property
    def silent_since(self) -> float:
        """When the current silence began, or inf if no answer is pending."""
        return max(self.unanswered_since, self.progress_at)

    def is_transferring(self, now: float) -> bool:
        """Whether a large frame has made progress since the last answer, and has not stalled."""
        return self.heard_at < self.progress_at and now < self.progress_at + STALL_S

    def delay_at(self, now: float) -> float:
        """Return the longest recent silence; 0 if the node has not been late recently."""
        return self.delay_s if now < self.delay_until else 0.0

    def has_stalled(self, now: float) -> bool:
        """Whether the node has been STALLED recently."""
        return self.delay_at(now) >= STALLED_AFTER_S

    def worsen(self, health: HealthState, silence_s: float, now: float) -> None:
        """Record a silence, and move the node to `health` unless its state is already worse."""
        assert health >= HealthState.LATE, "a transfer is not a delay"
        self.health = max(self.health, health)
        self.delay_s = max(self.delay_at(now), silence_s)
        self.delay_until = max(self.delay_until, now + min(MEMORY_RATIO * silence_s, MEMORY_MAX_S))

    def note_refusal(self, code: FailureCode | None, retry_after_s: float, now: float) -> None:
        """Expect further refusals if the node drains, is overloaded, or is cut off from others."""
        if code is FailureCode.DRAINING:
            self.refusing_until = inf
        elif code is FailureCode.UNAVAILABLE:
            self.refusing_until = max(self.refusing_until, now + AVOID_UNAVAILABLE_S)
        elif code is FailureCode.OVERLOADED:
            until = now + max(AVOID_OVERLOADED_S, retry_after_s)
            if now < self.busy_until:
                self.shedding_until = max(self.shedding_until, until)
            else:  # for example, its replicator is stuck and the mailbox is full
                self.refusing_until = max(self.refusing_until, until)


class ResponseTimes:
    """Learns the cluster's usual response time, and updates each node's state accordingly.

    The usual time is the 90th percentile over all nodes. No node raises it twice in a row, so a
    single slow node cannot make its own delay the usual one. It is at least the round trip to the
    nearest majority, which even a local coordinator has to wait for.
    """

    def __init__(self) -> None:
        self._usual = Percentile(USUAL_MIN_S, USUAL_MIN_S, USUAL_MAX_S)
        self._majority_s = 0.0
        self._raised_by: NodeHealth | None = None
        self.quick_s = USUAL_MIN_S
        """Answers of a RESPONSIVE node within this time need not be reported to `answered`."""
        self.late_after_s = LATE_MIN_S
        self.quiet_after_s = QUIET_RATIO * LATE_MIN_S

    def answered(self, node: NodeHealth, now: float) -> None:
        """Make a node RESPONSIVE after a frame, and learn from the silence before it."""
        silence_s = now - node.silent_since
        if node.is_late:
            node.worsen(node.health, silence_s, now)
        node.health = HealthState.RESPONSIVE
        silence_s -= node.travel_s
        if silence_s <= self.quick_s:
            return
        if silence_s > self._usual.value_s:
            if node is self._raised_by:
                return
            self._raised_by = node
        self._usual.observe(silence_s)
        self._derive_limits()

    def note_loss(self, node: NodeHealth, now: float) -> None:
        """Reset the usual time after a lost frame, because losses were mistaken for delays."""
        node.unanswered_since = now
        self._usual.value_s = USUAL_MIN_S
        self._derive_limits()

    def follow_majority(self, nodes: Collection[NodeHealth], now: float) -> None:
        """Adjust the limits at once to the delay and the distance of most connected nodes."""
        delay_s = _median(0.0 if node.is_late else node.delay_at(now) for node in nodes)
        if delay_s < LATE_MAX_S / 2:  # a longer or unfinished silence may be an outage, not load
            self._usual.value_s = max(self._usual.value_s, 2 * delay_s / LATE_RATIO)
        majority_s = _median(node.travel_s for node in nodes)
        is_farther = majority_s > self._majority_s
        self._majority_s = majority_s
        self._derive_limits()
        for node in nodes:
            if is_farther and node.delay_s < self.late_after_s:  # it was not late after all
                node.delay_until = -inf

    def advance(self, node: NodeHealth, now: float) -> float:
        """Update the state of a node that owes an answer; returns when it can change next."""
        late_s = min(self.late_after_s + node.travel_s, LATE_MAX_S)
        if node.is_transferring(now):
            if now < node.unanswered_since + late_s:
                return node.unanswered_since + late_s
            node.health = HealthState.TRANSFERRING
            return now + late_s
        for health, after_s in (
            (HealthState.LATE, late_s),
            (HealthState.STALLED, max(late_s, STALLED_AFTER_S)),
            (HealthState.SILENT, SILENT_AFTER_S),
        ):
            if node.health < health:
                if now < node.silent_since + after_s:
                    return node.silent_since + after_s
                node.worsen(health, after_s, now)
        return inf

    def _derive_limits(self) -> None:
        usual_s = self._usual.value_s
        self.late_after_s = LATE_RATIO * max(usual_s, self._majority_s)
        self.quiet_after_s = QUIET_RATIO * self.late_after_s
        self.quick_s = USUAL_MIN_S if usual_s <= USUAL_MIN_S else 0.0  # already at its minimum


def rank_nodes(nodes: Collection[NodeHealth], members: int, busy_until: float, now: float) -> float:
    """Set the rank of each connected node; returns when ranks can change without an event.

    Args:
        nodes: the connected nodes.
        members: the size of the ring.
        busy_until: until when load may be the reason that nodes report themselves as degraded.
        now: seconds on the client's clock.
    """
    median_s = _median(node.delay_at(now) for node in nodes)
    outliers = {node for node in nodes if node.delay_at(now) > OUTLIER_RATIO * median_s}
    overloaded = {node for node in nodes if now < node.shedding_until + OVERLOAD_MEMORY_S}
    can_spare_overloaded = 2 * len(outliers | overloaded) <= len(nodes)
    degraded = [node for node in nodes if node.flags & DEGRADED]
    can_spare_degraded = 2 * len(degraded) < members and now >= busy_until
    expiries = [busy_until] if any(node.flags & (DEGRADED | DISTANT) for node in nodes) else []
    for node in nodes:
        has_stalled = node in outliers and node.has_stalled(now)
        is_shedding = can_spare_overloaded and now < node.shedding_until
        is_unfit = is_shedding or now < node.refusing_until or has_stalled
        if node.silent:
            node.rank = Rank.SILENT
        elif node.refusing_until == inf:
            node.rank = Rank.DRAINING
        elif can_spare_degraded and node in degraded:
            node.rank = Rank.DEGRADED
        elif node.is_late:
            node.rank = Rank.LATE
        elif is_unfit:
            node.rank = Rank.UNFIT
        elif node in outliers or node.health is HealthState.TRANSFERRING:
            node.rank = Rank.SLOW
        else:
            node.rank = Rank.FIRST
        node.is_fit = node.rank <= Rank.LATE and not is_unfit
        expiries += (node.delay_until, node.refusing_until, node.shedding_until)
    expiries += (node.shedding_until + OVERLOAD_MEMORY_S for node in overloaded)
    return min((each for each in expiries if each > now), default=inf)


def _median(values: Iterable[float]) -> float:
    """Return the lowest value that a majority does not exceed; 0 if there are none."""
    ordered = sorted(values)
    return ordered[len(ordered) // 2] if ordered else 0.0

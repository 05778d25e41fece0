"""Metrics of the failure detector."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from actors import TraceLog
from cluster.core.failure_detector.detector import Swim, SwimOutput
from cluster.core.failure_detector.members import Members, ObservedState
from cluster.core.telemetry.calls import FAR_S
from cluster.core.telemetry.metrics import Gauge, MetricFamily, Registry
from cluster.core.telemetry.recent import (
    CRASHES_S,
    LATE_PROBES_S,
    ONE_WAY_PROBES_S,
    QUEUED_PROBES_S,
    RecentEvents,
)

ROUND_TRIPS_MIN: Final = 3
ROUND_TRIPS_MAX: Final = 8
"""The reported round trip is the shortest of a peer's last `ROUND_TRIPS_MAX` probes. At least
`ROUND_TRIPS_MIN` probes are required, because connection setup delays the first few."""

_COUNTERS: Final = {
    "probes_answered": ("heartbeat_successes", "Successful probes."),
    "probes_failed": ("heartbeat_failures", "Probes that timed out."),
    "probes_void": (
        "heartbeats_void",
        "Failed probes ignored because of a local stall, restart, refutation or large message.",
    ),
    "probes_indirect": (
        "heartbeats_indirect",
        "Failed probes of members that other nodes could reach: the link is broken.",
    ),
    "suspicions": ("suspicions", "Members that this node suspected."),
    "refutations": ("refutations", "Suspicions of this node that it refuted."),
    "news_refused": (
        "gossip_refused",
        "Invalid gossip. Does not increase in a healthy cluster.",
    ),
    "news_unknown": ("gossip_unknown", "Gossip about members that this node does not know yet."),
    "messages_sent": (
        "gossip_sent_messages",
        "Failure detector messages sent; about 2 per second when idle.",
    ),
    "messages_received": (
        "gossip_received_messages",
        "Failure detector messages received.",
    ),
    "bytes_sent": (
        "gossip_sent_bytes",
        "Upper bound on failure detector bytes sent; about 75 per second when idle.",
    ),
}


class RecentGauge:
    """A gauge of recent events per member. A member's series is created on its first event."""

    def __init__(
        self, family: MetricFamily[Gauge], window_s: float, now: Callable[[], float]
    ) -> None:
        self.events: Final = RecentEvents(window_s)
        self._family: Final = family
        self._now: Final = now

    def add(self, node: str) -> None:
        """Count an event."""
        self.events.add(node, self._now())
        self._family.follow(lambda: self.events.count(node, self._now()), node)


class DetectorMetrics:
    """Publishes the counters of the core, and how many members are in each state."""

    def __init__(self, registry: Registry, now: Callable[[], float], trace: TraceLog) -> None:
        self._trace: Final = trace
        self._registry: Final = registry
        self._transitions: Final = registry.counter(
            "hypercache_dist_member_transitions_total",
            "Peers that became alive or unreachable; unless membership is static, also suspect,"
            " dead or left.",
            ("state",),
        )
        self._probe_times: Final = registry.histogram(
            "hypercache_dist_probe_seconds", "Probe latency."
        ).labels()
        crashes = registry.gauge(
            "hypercache_dist_member_recent_crashes",
            "A member's unclean restarts in the last 15 minutes.",
            ("node",),
        )
        self.crashes: Final = RecentGauge(crashes, CRASHES_S, now)
        late_probes = registry.gauge(
            "hypercache_dist_member_recent_late_probes",
            "Probes in the last 5 minutes that succeeded only after a retry.",
            ("node",),
        )
        self._late_probes: Final = RecentGauge(late_probes, LATE_PROBES_S, now)
        queued_probes = registry.gauge(
            "hypercache_dist_member_recent_queued_probes",
            "Probes in the last minute that were delayed by large messages.",
            ("node",),
        )
        self._queued_probes: Final = RecentGauge(queued_probes, QUEUED_PROBES_S, now)
        one_way_probes = registry.gauge(
            "hypercache_dist_member_recent_one_way_probes",
            "Probes in the last 10 s from a member that does not answer this node.",
            ("node",),
        )
        self.one_way_probes: Final = RecentGauge(one_way_probes, ONE_WAY_PROBES_S, now)
        self._round_trip: Final = registry.gauge(
            "hypercache_dist_peer_round_trip_seconds",
            f"Round-trip time to a peer: the shortest of its last {ROUND_TRIPS_MAX} probes.",
            ("node",),
        )
        self._round_trips_s: Final[dict[str, deque[float]]] = {}

    def count_probes(self, output: SwimOutput) -> None:
        """Count the probes that have just ended."""
        for node, took_s in output.probe_times_s:
            self._probe_times.observe(took_s)
            times_s = self._round_trips_s.setdefault(node, deque(maxlen=ROUND_TRIPS_MAX))
            times_s.append(took_s)
            if len(times_s) >= ROUND_TRIPS_MIN:
                self._round_trip.labels(node).set(min(times_s))
                if (trip_s := min([*times_s][-ROUND_TRIPS_MIN:])) >= FAR_S:
                    path = f"/{self._trace.node}"
                    self._trace.add("note", path, "RoundTrip", outcome=node, took=trip_s)
        for node in output.late:
            self._late_probes.add(node)
        for node in output.queued:
            self._queued_probes.add(node)
            # Without a duration, the node would not keep the note.
            self._trace.add("note", f"/{self._trace.node}", "Saturated", outcome=node, took=FAR_S)

    def forget(self, node: str) -> None:
        """Drop the measurements of a member that was removed."""
        for gauge in (self.crashes, self._late_probes, self._queued_probes, self.one_way_probes):
            gauge.events.forget(node)
        self._round_trips_s.pop(node, None)
        self._round_trip.series.pop((node,), None)

    def follow(self, swim: Swim) -> None:
        """Register the metrics that read from this core."""
        members = swim.members
        registry = self._registry
        registry.follow(swim.counters, _COUNTERS)
        registry.gauge(
            "hypercache_dist_local_health",
            "Local health score, from 0 (healthy) to 8. Higher scores delay suspecting other "
            "nodes.",
        ).follow(lambda: members.health.score)
        registry.gauge(
            "hypercache_dist_membership_version",
            "Increases with each change to this node's membership view.",
        ).follow(lambda: members.version)
        seen = registry.gauge(
            "hypercache_dist_members", "Other members as this node sees them.", ("state",)
        )
        for state in ObservedState:
            seen.follow(partial(_count, members, state), state.value)

    def changed(self, state: ObservedState) -> None:
        """Count a change to suspect, dead or left. `peers` counts the other transitions."""
        if state not in (ObservedState.ALIVE, ObservedState.UNREACHABLE):
            self._transitions.labels(state.value).value += 1


def _count(members: Members, state: ObservedState) -> int:
    return sum(each.observed_state is state for each in members.known.values())

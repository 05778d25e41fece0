"""Ring keeper metrics: the ring's epoch and members, and rejected rings."""

from collections.abc import Callable
from typing import Final

from cluster.core.telemetry.metrics import Registry


class RingKeeperMetrics:
    """Holds the ring keeper's counters, and registers gauges that read its state via callbacks."""

    def __init__(
        self,
        registry: Registry,
        *,
        epoch: Callable[[], int],
        member_count: Callable[[], int],
        is_confirmed: Callable[[], bool],
        void_count: Callable[[], int],
    ) -> None:
        registry.gauge(
            "hypercache_dist_ring_epoch", "Epoch of the current ring; 0: the node has none."
        ).follow(epoch)
        registry.gauge(
            "hypercache_dist_ring_members",
            "Members of the current ring, including those that are down.",
        ).follow(member_count)
        registry.gauge(
            "hypercache_dist_ring_confirmed",
            "1 once this node knows that no earlier boot of it used a later ring. Until then its "
            "replicas do not count towards quorums.",
        ).follow(lambda: int(is_confirmed()))
        registry.gauge(
            "hypercache_dist_members_void",
            "Ring members excluded (void) after a long absence.",
        ).follow(void_count)
        self.voided: Final = registry.counter(
            "hypercache_dist_members_voided_total", "Times a ring member was excluded (void)."
        ).labels()
        self.conflicts: Final = registry.counter(
            "hypercache_dist_ring_conflicts_total",
            "Rings received that contradict the ring of this node.",
        ).labels()
        self.refused: Final = registry.counter(
            "hypercache_dist_rings_refused_total", "Malformed rings received."
        ).labels()

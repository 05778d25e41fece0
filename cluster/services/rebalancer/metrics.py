"""Rebalancer metrics: the data pulled, how long that took, and the estimated time left."""

from collections.abc import Callable
from typing import Final

from cluster.core.rebalancer.pulls import Pulls
from cluster.core.telemetry.metrics import Registry

_COUNTERS: Final = {
    "keys": ("transfer_keys", "Records pulled from other nodes."),
    "bytes": ("transfer_bytes", "Bytes of keys and records pulled from other nodes."),
    "pages": ("transfer_pages", "Pages pulled from other nodes."),
    "retries": ("transfer_retries", "Page requests retried: timed out or too early."),
    "failures": ("transfer_failures", "Pages that were invalid or could not be merged."),
    "throttled": (
        "transfer_throttled",
        "Pages delayed in favour of clients or by --rebalance-rate.",
    ),
}


class RebalancerMetrics:
    """Publishes the counters of the core, and the duration of recoveries."""

    def __init__(self, registry: Registry, pulls: Pulls, left_s: Callable[[], float]) -> None:
        registry.follow(pulls.counters, _COUNTERS)
        self.seconds: Final = registry.histogram(
            "hypercache_dist_transfer_seconds",
            "Time taken to recover all replicas.",
        ).labels()
        registry.gauge(
            "hypercache_dist_transfer_left_seconds",
            "Estimated time until all missing replicas arrive; grows while stalled. 0: unknown or "
            "none missing.",
        ).follow(left_s)

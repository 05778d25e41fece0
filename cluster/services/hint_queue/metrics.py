"""Hint queue metrics: hints held, their age, and how many were replayed or dropped."""

from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.core.hint_queue.handoff import HintCounts, HintedHandoff
from cluster.core.telemetry.metrics import Registry

_PREFIX: Final = "hypercache_dist_"
_BY_LABEL: Final = {
    "queued": ("hints_queued", "Keys that a peer missed and that had no hint yet.", "node"),
    "replayed": ("hints_replayed", "Hints acknowledged by their peer.", "node"),
    "failed": (
        "hint_batches_failed",
        (
            "Hint batches rejected or not acknowledged. They are resent unless the rejection is "
            "permanent."
        ),
        "node",
    ),
    "dropped": (
        "hints_dropped",
        "Hints dropped, leaving the repair to anti-entropy.",
        "reason",
    ),
}
"""The metric name, help text and label for each labelled count in `HintCounts`."""


class HintMetrics:
    """Accumulates the core's counts, and registers gauges that read the current hint store."""

    def __init__(self, registry: Registry, hints: HintedHandoff, now: Callable[[], float]) -> None:
        self._hints: Final = hints
        self._by_label: Final = {
            field: registry.counter(f"{_PREFIX}{name}_total", text, (label,))
            for field, (name, text, label) in _BY_LABEL.items()
        }
        self._marked: Final = registry.counter(
            f"{_PREFIX}hint_partitions_marked_total",
            "Partitions marked for comparison because their hints were dropped.",
        ).labels()
        self._held: Final = registry.gauge(
            f"{_PREFIX}hints", "Hints pending for a peer.", ("node",)
        )
        registry.gauge(f"{_PREFIX}hints_bytes", "Estimated memory of all hints.").follow(
            lambda: float(hints.size_bytes)
        )
        registry.gauge(
            f"{_PREFIX}hints_oldest_age_seconds", "Upper bound of the age of the oldest hint."
        ).follow(lambda: hints.oldest_age_s(now()))
        registry.gauge(
            f"{_PREFIX}hints_drain_seconds",
            "Estimated time until all reachable peers have their hints; 0: unknown or none.",
        ).follow(hints.eta_s)

    def count(self, counts: HintCounts) -> None:
        """Add the counts of one output."""
        for field, family in self._by_label.items():
            for label, count in getattr(counts, field).items():
                family.labels(label).value += count
        self._marked.value += counts.marked
        for node in counts.queued:  # register a peer's gauge once it has hints
            self._held.follow(partial(self._hints.count_of, node), node)

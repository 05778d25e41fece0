"""Formats the metrics of a node for readers: as text for Prometheus and as JSON.

All numbers are collected in one `Registry`; this module only displays them.
"""

from collections.abc import Mapping
from typing import Any, Final

from cluster.core.telemetry.metrics import Histogram, MetricFamily, Registry

OPERATION_SECONDS: Final = "hypercache_dist_operation_seconds"
"""The histogram of client operations; its label `op` is what `latency_body` groups by."""
OP_LABEL: Final = "op"


def stats_body(registry: Registry, replicator: Mapping[str, int]) -> dict[str, Any]:
    """All metrics by name, and the replicator's own counters."""
    return {"metrics": registry.snapshot(), "replicator": dict(replicator)}


def latency_body(registry: Registry) -> dict[str, Any]:
    """Latencies by operation, over all levels and outcomes.

    Each operation has `bounds_s`, `counts`, `p50_s`, `p95_s` and `p99_s`.
    """
    family = next((each for each in registry.families() if each.name == OPERATION_SECONDS), None)
    if family is None or family.kind != "histogram":
        return {}
    merged: dict[str, Histogram] = {}
    for op, histogram in _by_op(family):
        into = merged.setdefault(op, Histogram(histogram.bounds))
        into.counts = [a + b for a, b in zip(into.counts, histogram.counts, strict=True)]
        into.sum += histogram.sum
    return {op: _shown(merged[op]) for op in sorted(merged)}


def _by_op(family: Any) -> list[tuple[str, Histogram]]:
    histograms: MetricFamily[Histogram] = family
    position = histograms.label_names.index(OP_LABEL)
    return [(values[position], series) for values, series in histograms.series.items()]


def _shown(histogram: Histogram) -> dict[str, Any]:
    return {
        "bounds_s": list(histogram.bounds),
        "counts": list(histogram.counts),
        "p50_s": histogram.percentile(0.5),
        "p95_s": histogram.percentile(0.95),
        "p99_s": histogram.percentile(0.99),
    }

"""Anti-entropy metrics: session outcomes, repaired records and marked partitions.

A comparison that finds no difference increases only the counter of clean comparisons. Any other
counter that increases in an idle cluster is therefore worth investigating.
"""

from collections.abc import Callable
from typing import Final

from cluster.core.anti_entropy.comparison import SessionResult
from cluster.core.telemetry.metrics import Registry

_KEYS: Final = (
    "repair_keys",
    "Records repaired at this node (in) and at the peer (out).",
    "direction",
)
_BYTES: Final = (
    "repair_bytes",
    "Bytes of digests, keys and records in comparisons that found differences.",
    "direction",
)
_RESULT_COUNTERS: Final = {
    "divergent": ("repair_divergent_keys", "Keys for which a comparison found a stale replica."),
    "pulled": (*_KEYS, "in"),
    "pushed": (*_KEYS, "out"),
    "bytes_in": (*_BYTES, "in"),
    "bytes_out": (*_BYTES, "out"),
}
"""The counters for sessions that were not clean, keyed by `SessionResult` attribute."""


class AntiEntropyMetrics:
    """Counts comparisons and their repairs."""

    def __init__(self, registry: Registry, gap_s: Callable[[], float]) -> None:
        self._clean: Final = registry.counter(
            "hypercache_dist_repair_clean_total",
            "Comparisons that found no difference. This is the only repair counter that increases "
            "when idle.",
        ).labels()
        self._sessions: Final = registry.counter(
            "hypercache_dist_repair_sessions_total",
            "Comparisons with a peer that found differences or failed.",
            ("outcome",),
        )
        self._aborted: Final = registry.counter(
            "hypercache_dist_repair_cut_off_total",
            "Comparisons aborted by a peer's failure, restart, refusal or timeout.",
        ).labels()
        self._seconds: Final = registry.histogram(
            "hypercache_dist_repair_session_seconds", "Duration of a comparison, including repair."
        ).labels()
        self._result_counters: Final = registry.counters(_RESULT_COUNTERS)
        self.marked: Final = registry.counter(
            "hypercache_dist_repair_marked_total",
            "Partitions marked for an early comparison, since a replica may lack a write.",
        ).labels()
        self.refused: Final = registry.counter(
            "hypercache_dist_repair_refused_total",
            "Mismatched peer replies and invalid reports.",
        ).labels()
        registry.gauge(
            "hypercache_dist_repair_gap_seconds",
            "Longest time since a reachable peer was last compared or known to be in sync.",
        ).follow(gap_s)

    def ended(self, result: SessionResult) -> None:
        """Count a repair session."""
        self._seconds.observe(result.took_s)
        self.refused.value += result.refused
        if result.outcome == "clean":
            self._clean.value += 1
            return
        self._sessions.labels(result.outcome).value += 1
        if not result.compared:
            self._aborted.value += 1
        for field, series in self._result_counters.items():
            series.value += getattr(result, field)

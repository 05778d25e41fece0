"""Measures event loop lag from how late the actors' timers fire.

Lag delays every reply, so check this metric when investigating latency. There is no dedicated
timer, because waking an idle process costs about 0.4 ms and would be most of an idle node's work. A
timer only sees the part of a stall that follows its due time, so the metric captures every long
stall but only a sample of the short ones.
"""

from typing import Final

from actors import TraceLog
from cluster.core.telemetry.metrics import Registry

STALL_S: Final = 0.01
"""The minimum lag that is noted in the trace, where it can explain slow calls."""


class LoopLag:
    """Records timer delays in the metrics and the trace."""

    def __init__(self, registry: Registry, trace: TraceLog) -> None:
        self._trace: Final = trace
        self._lag: Final = registry.histogram(
            "hypercache_dist_loop_lag_seconds",
            "Event loop lag: how late timers fired.",
        ).labels()
        self._worst: Final = registry.gauge(
            "hypercache_dist_loop_lag_max_seconds", "Longest timer delay since startup."
        ).labels()

    def observe(self, late_s: float) -> None:
        """Record that timers fired this many seconds late."""
        late_s = max(0.0, late_s)
        self._lag.observe(late_s)
        if late_s >= STALL_S:
            self._trace.add("note", f"/{self._trace.node}", "Stall", took=late_s)
        if late_s > self._worst.value:
            self._worst.set(late_s)

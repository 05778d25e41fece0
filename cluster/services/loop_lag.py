"""Measures how late the event loop is, by the timers of the actors.

A node with a lagging event loop answers late for reasons of its own, so read this figure next to
every latency. There is no extra timer for it: waking up an idle process costs about 0.4 ms, and was
the most that an idle node did. Of a pause, the timers show how much was left when the first of them
was due. So they show every long pause, and a sample of the short ones.
"""

from typing import Final

from actors import TraceLog
from cluster.core.telemetry.metrics import Registry

STALL_S: Final = 0.01
"""Timers that are so late leave a note in the trace, which explains the slow calls of that time."""


class LoopLag:
    """Records how late timers fire; see the module."""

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

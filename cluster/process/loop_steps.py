"""Measures the steps of the event loop: a step is the work of a task between two waits.

While one task runs a step, everything else waits; so the longest step is the longest pause that a
node causes itself. CPU time separates it from pauses that a busy machine causes, which wall time
and the lag of the loop include. But a host that pauses a virtual machine may charge that time to
the step that was running. Watching costs about 2 microseconds per step, so it is optional.
"""

import contextlib
import time
from collections.abc import Iterator
from typing import Final

import trio

from cluster.core.telemetry.metrics import Registry

STEP_CPU: Final = "hypercache_dist_step_cpu_seconds"
STEP_CPU_MAX: Final = "hypercache_dist_step_cpu_max_seconds"
STEP_MAX: Final = "hypercache_dist_step_max_seconds"

LONG_S: Final = 0.001
"""Shorter steps delay nothing noticeably, and are not counted."""


@contextlib.contextmanager
def timed_steps(registry: Registry) -> Iterator[None]:
    """Record the longest steps of this trio run while the block runs."""
    watch = _StepWatch(registry)
    trio.lowlevel.add_instrument(watch)
    try:
        yield
    finally:
        trio.lowlevel.remove_instrument(watch)


class _StepWatch(trio.abc.Instrument):
    """Reads both clocks around each step; steps include garbage collections."""

    def __init__(self, registry: Registry) -> None:
        self._cpu = registry.histogram(
            STEP_CPU, "CPU time of the steps that took a millisecond or more (--watch-steps)."
        ).labels()
        self._cpu_max = registry.gauge(
            STEP_CPU_MAX, "Maximum CPU time of an event loop step (--watch-steps)."
        ).labels()
        self._wall_max = registry.gauge(
            STEP_MAX, "The longest step of the event loop, preemption included (--watch-steps)."
        ).labels()
        # The current step began before the measurement.
        self._cpu_s = self._wall_s = float("inf")

    def before_task_step(self, task: trio.lowlevel.Task) -> None:  # noqa: ARG002 - trio's signature
        # Not the environment's clock: this only measures a duration.
        self._wall_s = time.perf_counter()
        self._cpu_s = time.thread_time()

    def after_task_step(self, task: trio.lowlevel.Task) -> None:  # noqa: ARG002 - trio's signature
        cpu_s = time.thread_time() - self._cpu_s
        wall_s = time.perf_counter() - self._wall_s
        if cpu_s >= LONG_S:
            self._cpu.observe(cpu_s)
        if cpu_s > self._cpu_max.value:
            self._cpu_max.set(cpu_s)
        if wall_s > self._wall_max.value:
            self._wall_max.set(wall_s)

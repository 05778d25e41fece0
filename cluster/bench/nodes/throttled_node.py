"""A node that can be slowed: `python -m cluster.bench.nodes.throttled_node FILE OPTION...`.

The first byte of the file is the slowdown, which another process may change at any time. With a
slowdown of 10, the node sleeps between the steps of its event loop until they have taken ten times
their CPU time. That is like a machine that is ten times slower, with the same timeouts.
"""

import functools
import mmap
import runpy
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import trio

SLEEP_S_MIN: Final = 0.004
"""Shorter sleeps are put off, since each sleep takes CPU time itself."""

CREDIT_S_MAX: Final = 0.02
"""Most seconds of waiting that count against later steps. This makes up for sleeps that overran."""


class Brake(trio.abc.Instrument):
    """Sleeps after steps of the event loop.

    Args:
        slowdown: returns the present slowdown; with 0 or 1 the brake is released.
    """

    def __init__(self, slowdown: Callable[[], int]) -> None:
        self._slowdown: Final = slowdown
        self._cpu_s = time.thread_time()
        self._due_s = 0.0
        """When the steps so far would have ended on the slower machine."""

    def after_task_step(self, task: trio.lowlevel.Task) -> None:  # noqa: ARG002 - trio's signature
        """Sleep if the node is ahead of the slower machine."""
        cpu_s = time.thread_time()
        now_s = time.perf_counter()
        slowed_s = (cpu_s - self._cpu_s) * self._slowdown()
        self._due_s = max(self._due_s, now_s - CREDIT_S_MAX) + slowed_s
        self._cpu_s = cpu_s
        if self._due_s > now_s + SLEEP_S_MIN:
            time.sleep(self._due_s - now_s)


def main() -> None:
    """Run `python -m cluster.node` with a brake in its event loop."""
    with Path(sys.argv.pop(1)).open("rb") as file:
        shared = mmap.mmap(file.fileno(), 1, access=mmap.ACCESS_READ)
    # The node has no option for this, which keeps it out of production.
    braked: Any = functools.partial(trio.run, instruments=[Brake(lambda: shared[0])])
    trio.run = braked
    runpy.run_module("cluster.node", run_name="__main__")


if __name__ == "__main__":
    main()

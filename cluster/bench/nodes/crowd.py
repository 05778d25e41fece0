"""Controls what shares the processor of a node: busy neighbour processes, or none."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

NEIGHBOURS: Final = 3
"""Number of busy processes; they leave a quarter of the processor to the node."""

LOWEST: Final = 19

BUSY: Final = (sys.executable, "-c", "while True: pass")


@contextmanager
def crowded(pid: int) -> Iterator[None]:
    """Let a process share one processor with busy ones, until the block ends.

    If processes cannot be pinned to a processor (on other systems than Linux), there are as many
    busy ones for each processor.
    """
    can_pin = hasattr(os, "sched_setaffinity")
    allowed = os.sched_getaffinity(pid) if can_pin else set(range(os.cpu_count() or 1))
    count = NEIGHBOURS if can_pin else NEIGHBOURS * len(allowed)
    busy = [subprocess.Popen(BUSY) for _ in range(count)]  # noqa: S603 - a constant
    try:
        if can_pin:
            for each in (pid, *(process.pid for process in busy)):
                os.sched_setaffinity(each, {min(allowed)})
        yield
    finally:
        for process in busy:
            process.kill()
            process.wait()
        if can_pin:
            os.sched_setaffinity(pid, allowed)


@contextmanager
def alone(pid: int) -> Iterator[None]:
    """Give a process a processor for itself, which this process and its children do not use.

    If there is only one processor, or processes cannot be pinned, nothing changes.
    """
    allowed = os.sched_getaffinity(0) if hasattr(os, "sched_setaffinity") else set()
    if len(allowed) > 1:
        own = max(allowed)
        os.sched_setaffinity(pid, {own})
        os.sched_setaffinity(0, allowed - {own})
    try:
        yield
    finally:
        if len(allowed) > 1:
            os.sched_setaffinity(0, allowed)


def share_processors(pid: int) -> None:
    """Let a child use the same processors as this process.

    It may have others, since a thread older than the call of `alone` may have started it.
    """
    if hasattr(os, "sched_setaffinity"):
        os.sched_setaffinity(pid, os.sched_getaffinity(0))


def give_way(pid: int) -> None:
    """Let a child use only the processor time that this process leaves, on the same processors.

    The child must be in the same session: Linux gives each session an equal part of a processor,
    whatever the priorities within are.
    """
    share_processors(pid)
    if hasattr(os, "SCHED_IDLE"):
        os.sched_setscheduler(pid, os.SCHED_IDLE, os.sched_param(0))
    else:
        os.setpriority(os.PRIO_PROCESS, pid, LOWEST)

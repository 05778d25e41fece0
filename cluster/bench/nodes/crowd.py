"""Keeps the processes that generate load off the processor of a node."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

LOWEST: Final = 19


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

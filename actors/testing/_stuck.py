"""Detects deadlocks, and lists where each task is waiting."""

import math
from collections.abc import Iterator
from typing import Final

import trio

IDLE_PASSES: Final = 3  # idle event loop iterations to allow before reporting a deadlock
TASKS_SHOWN: Final = 200


class StuckDetector(trio.abc.Instrument):
    """Cancels `scope` when all tasks wait without a deadline.

    Use it in tests without real I/O that run on `MockClock` or the real clock. Unlike polling
    `wait_all_tasks_blocked`, it lets `MockClock` jump. `VirtualClock` detects deadlocks itself.
    """

    def __init__(self, scope: trio.CancelScope) -> None:
        self.stuck = False
        self.tasks = ""
        self._scope = scope
        self._idle = 0

    def before_io_wait(self, timeout: float) -> None:  # noqa: ARG002  # trio's signature
        """Count consecutive loop iterations with no runnable task and no deadline."""
        now = trio.lowlevel.current_statistics()
        waiting = now.tasks_runnable == 0 and now.seconds_to_next_deadline == math.inf
        self._idle = self._idle + 1 if waiting else 0
        if self._idle > IDLE_PASSES and not self.stuck:
            self.stuck = True
            self.tasks = describe_tasks()
            self._scope.cancel("stuck: all tasks wait and no deadline is left")


def describe_tasks() -> str:
    """List each task and the line where it waits."""
    root = trio.lowlevel.current_root_task()
    if root is None:
        return "no tasks"
    lines = sorted(_describe(root))
    if len(lines) > TASKS_SHOWN:
        lines[TASKS_SHOWN:] = [f"... and {len(lines) - TASKS_SHOWN} more"]
    return "\n".join(lines)


def _describe(task: trio.lowlevel.Task) -> Iterator[str]:
    places = [
        f"{frame.f_code.co_filename.rpartition('/')[2]}:{line} in {frame.f_code.co_name}"
        for frame, line in task.iter_await_frames()
        if "/trio/" not in frame.f_code.co_filename
    ]
    if places:  # trio's own tasks have none
        yield f"  {task.name} waits at {places[-1]}"
    for nursery in task.child_nurseries:
        for child in nursery.child_tasks:
            yield from _describe(child)

"""An alarm that wakes one waiting task, at a time that can change while it waits.

With trio's clock, this is a cancel scope with a deadline. Cancelling a task costs several times as
much as waking it, and simulated clusters mostly wait. `testing.VirtualClock` therefore provides its
own alarms.
"""

import math
from typing import Protocol

import trio


class Alarm(Protocol):
    """A movable alarm on the run's clock, from `new_alarm`.

    Attributes:
        due: Its current or last due time.
    """

    due: float

    def move(self, due: float) -> None:
        """Change the due time of the current `wait`."""

    async def wait(self, due: float) -> None:
        """Sleep until `due`. Always a trio checkpoint."""


class ScopeAlarm:
    """An alarm based on a cancel scope, which works with any clock."""

    def __init__(self) -> None:
        self.due = math.inf
        self._scope = trio.CancelScope()

    def move(self, due: float) -> None:
        """Change the due time of the current `wait`."""
        self.due = self._scope.deadline = due

    async def wait(self, due: float) -> None:
        """Sleep until `due`."""
        self.due = due
        with trio.CancelScope(deadline=due) as self._scope:
            await trio.sleep_forever()


def new_alarm() -> Alarm:
    """Create an alarm, using the clock's own implementation if available."""
    alarm: Alarm = getattr(trio.lowlevel.current_clock(), "alarm", ScopeAlarm)()
    return alarm

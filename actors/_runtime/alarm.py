"""An alarm: wakes the one task that waits for it, at a time that may be moved meanwhile.

On trio's own clock that is a cancel scope that times out. Cancelling a task and catching that costs
several times as much as waking one. So a clock that can wake tasks by itself offers its own alarms
(`testing.VirtualClock`): simulated clusters do little else than wait.
"""

import math
from typing import Protocol

import trio


class Alarm(Protocol):
    """An alarm made by `new_alarm`. Times are on the clock of the run.

    Attributes:
        due: When it rings, or rang last.
    """

    due: float

    def move(self, due: float) -> None:
        """Change the time for the task that waits now."""

    async def wait(self, due: float) -> None:
        """Return at that time, or at once if it has passed; always a checkpoint."""


class ScopeAlarm:
    """An alarm for any clock."""

    def __init__(self) -> None:
        self.due = math.inf
        self._scope = trio.CancelScope()

    def move(self, due: float) -> None:
        """Change the time for the task that waits now."""
        self.due = self._scope.deadline = due

    async def wait(self, due: float) -> None:
        """Return at that time."""
        self.due = due
        with trio.CancelScope(deadline=due) as self._scope:
            await trio.sleep_forever()


def new_alarm() -> Alarm:
    """Create an alarm of this run's clock, or else one that works with any clock."""
    alarm: Alarm = getattr(trio.lowlevel.current_clock(), "alarm", ScopeAlarm)()
    return alarm

"""Measures how much of its time a replicator spends on clients, so that rebalancing can adapt.

The busy time of the whole process would not do, because it includes the rebalancing itself. The
measurement runs only while its result is being read, so requests usually do not pay for it.
"""

from math import inf
from typing import Final

from cluster.core.messages.transfer import HEAVY_LOAD

LIGHT_SHARE: Final = 0.01
HEAVY_SHARE: Final = 0.025
"""The shares of time at which the load is 0 and `HEAVY_LOAD`. The whole node is several times as
busy, since it also reads, decodes and writes the frames."""

REQUEST_S: Final = 0.0001
"""Added to each measured time, for sending the reply."""

WINDOW_S: Final = 0.5
UNREAD_S: Final = 3.0
"""Length of one measurement, and the time without a reading after which measuring stops."""


class ClientLoad:
    """The client load of one node, including the requests that other nodes coordinate.

    Attributes:
        is_measured: whether the shell should time requests and call `add`.
    """

    def __init__(self) -> None:
        self.is_measured = False
        self._since = -inf
        self._worked_s = 0.0
        self._level = 0

    def add(self, began: float, now: float) -> None:
        """Count the work on a request."""
        self._worked_s += now - began + REQUEST_S
        self.is_measured = now < self._since + UNREAD_S

    def level(self, now: float, *, is_idle: bool) -> int:
        """Return the load, from 0 to `HEAVY_LOAD`. Until it is measured, only `is_idle` counts."""
        elapsed_s = now - self._since
        if elapsed_s < WINDOW_S:
            return self._level
        if elapsed_s >= UNREAD_S:
            self._level = 0 if is_idle else HEAVY_LOAD
        else:
            excess = (self._worked_s / elapsed_s - LIGHT_SHARE) / (HEAVY_SHARE - LIGHT_SHARE)
            # One quiet window between two bursts must not remove all protection.
            lowest = max(0, self._level - HEAVY_LOAD // 2)
            self._level = min(max(lowest, round(excess * HEAVY_LOAD)), HEAVY_LOAD)
        self._since, self._worked_s, self.is_measured = now, 0.0, True
        return self._level

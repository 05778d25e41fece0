"""Measures the fraction of time that a replicator spends on clients, so rebalancing can adapt.

The busy time of the whole process is unsuitable, because it includes the rebalancing itself.
Measuring is on only while the result is being read, so it usually adds no overhead to requests.
"""

from math import inf
from typing import Final

from cluster.core.messages.transfer import HEAVY_LOAD

LIGHT_SHARE: Final = 0.01
HEAVY_SHARE: Final = 0.025
"""The fractions of time that map to a load of 0 and `HEAVY_LOAD`. The node as a whole is several
times busier, because it also reads, decodes and writes frames.
"""

REQUEST_S: Final = 0.0001
"""Estimated time to send a reply, added to each measurement."""

WINDOW_S: Final = 0.5
UNREAD_S: Final = 3.0
"""The length of a measurement window, and how long measuring continues after the last read."""


class ClientLoad:
    """The client load of one node, including the requests that other nodes coordinate.

    Attributes:
        is_measured: whether the actor should time requests and call `add`.
    """

    def __init__(self) -> None:
        self.is_measured = False
        self._since = -inf
        self._worked_s = 0.0
        self._level = 0

    def add(self, began: float, now: float) -> None:
        """Record the time spent on a request."""
        self._worked_s += now - began + REQUEST_S
        self.is_measured = now < self._since + UNREAD_S

    def level(self, now: float, *, is_idle: bool) -> int:
        """Return the load, from 0 to `HEAVY_LOAD`. Without a recent measurement, use `is_idle`."""
        elapsed_s = now - self._since
        if elapsed_s < WINDOW_S:
            return self._level
        if elapsed_s >= UNREAD_S:
            self._level = 0 if is_idle else HEAVY_LOAD
        else:
            excess = (self._worked_s / elapsed_s - LIGHT_SHARE) / (HEAVY_SHARE - LIGHT_SHARE)
            # Lower the level gradually, so a quiet window between bursts keeps some throttling.
            lowest = max(0, self._level - HEAVY_LOAD // 2)
            self._level = min(max(lowest, round(excess * HEAVY_LOAD)), HEAVY_LOAD)
        self._since, self._worked_s, self.is_measured = now, 0.0, True
        return self._level

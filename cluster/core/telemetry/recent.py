"""Counts rare events per cluster member over a sliding window."""

from collections import deque
from typing import Final

LONG_SCRIPT_S: Final = 0.5
"""A script that blocks its database for this long is a problem."""
CRASHES_S: Final = 900.0
"""Window for counting a member's crashes."""
LATE_PROBES_S: Final = 300.0
"""Window for counting late probe answers."""
QUEUED_PROBES_S: Final = 60.0
"""Window for counting probes that were queued behind a large message."""
ONE_WAY_PROBES_S: Final = 10.0
"""Window for counting probes received from a member that does not answer."""
EVENTS_MAX: Final = 300
"""Maximum number of events counted per member."""


class RecentEvents:
    """The times of the latest events of one kind, by member."""

    def __init__(self, window_s: float) -> None:
        self._window_s: Final = window_s
        self._times: Final[dict[str, deque[float]]] = {}

    def add(self, node: str, now: float) -> None:
        """Record an event."""
        self._times.setdefault(node, deque(maxlen=EVENTS_MAX)).append(now)

    def forget(self, node: str) -> None:
        """Drop the events of a member that was removed."""
        self._times.pop(node, None)

    def count(self, node: str, now: float) -> int:
        """Return the number of events within the window."""
        return sum(now - each < self._window_s for each in self._times.get(node, ()))

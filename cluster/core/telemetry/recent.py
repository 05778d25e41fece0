"""Counts rare events of the last minutes, for each member of a cluster."""

from collections import deque
from typing import Final

CRASHES_S: Final = 900.0
"""How long a crash of a member counts."""
LATE_PROBES_S: Final = 300.0
"""How long a late answer to a probe counts."""
QUEUED_PROBES_S: Final = 60.0
"""How long a probe counts that has waited behind a large message."""
ONE_WAY_PROBES_S: Final = 10.0
"""How long a probe counts that came from a member which does not answer."""
EVENTS_MAX: Final = 300
"""Most events that count for one member."""


class RecentEvents:
    """The times of the latest events of one kind, by member."""

    def __init__(self, window_s: float) -> None:
        self._window_s: Final = window_s
        self._times: Final[dict[str, deque[float]]] = {}

    def add(self, node: str, now: float) -> None:
        """Note an event."""
        self._times.setdefault(node, deque(maxlen=EVENTS_MAX)).append(now)

    def forget(self, node: str) -> None:
        """Drop the events of a member that was removed."""
        self._times.pop(node, None)

    def count(self, node: str, now: float) -> int:
        """Return the number of events within the window."""
        return sum(now - each < self._window_s for each in self._times.get(node, ()))

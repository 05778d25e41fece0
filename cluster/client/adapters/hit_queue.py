"""Limits how many rate limit increments one client has in flight.

If the hits of thousands of users were sent at once, they would time out, which looks like an
outage. They are therefore queued, and their timeouts start when they are sent. If increments still
fail, the outage is real, and the queue is bypassed until one succeeds.
"""

import threading
from collections import OrderedDict
from typing import Final

from cluster.client.drivers.base import OneShotEvent

IN_FLIGHT_MAX: Final = 64
OUTAGE_FAILURES: Final = 2 * IN_FLIGHT_MAX
"""The number of consecutive failures that indicates an outage. The first `IN_FLIGHT_MAX` may fail
merely because a burst blocks the event loop.
"""
QUEUED_S_MAX: Final = 5.0
"""Seconds after which a queued hit is refused."""


class HitQueue:
    """A thread-safe queue of turns. A turn is an event that is set when its increment may start."""

    def __init__(self) -> None:
        self._lock: Final = threading.RLock()
        self._waiting: Final = OrderedDict[int, OneShotEvent]()
        self._in_flight: Final = set[int]()
        self._failures = 0

    def enter(self, turn: OneShotEvent) -> None:
        """Queue a turn. The caller must `leave`, whether or not it has started."""
        with self._lock:
            self._waiting[id(turn)] = turn
            self._admit()

    def leave(self, turn: OneShotEvent) -> None:
        """End a turn, and start the next ones."""
        with self._lock:
            self._waiting.pop(id(turn), None)
            self._in_flight.discard(id(turn))
            self._admit()

    def record(self, *, has_failed: bool) -> None:
        """Record the outcome of an increment."""
        with self._lock:
            self._failures = self._failures + 1 if has_failed else 0

    def _admit(self) -> None:
        is_outage = self._failures >= OUTAGE_FAILURES
        while self._waiting and (is_outage or len(self._in_flight) < IN_FLIGHT_MAX):
            number, turn = self._waiting.popitem(last=False)
            self._in_flight.add(number)
            turn.set()

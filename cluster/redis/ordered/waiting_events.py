"""The keyspace events that have reached the actor `ordered`, until the Redis port takes them."""

from typing import Final

from actors import Reply
from cluster.redis.core.ordered.events.log import COMMIT_BYTES_MAX, EVENT_BYTES
from cluster.redis.core.ordered.transactions import EventsCommitted
from cluster.redis.messages import CommitsWithEvents

WAITING_BYTES_MAX: Final = 2 * COMMIT_BYTES_MAX
"""Further events are dropped. The port notices the gap."""


class WaitingEvents:
    """Keeps no events until the port has asked for the first time."""

    def __init__(self) -> None:
        self._commits: list[tuple[int, EventsCommitted]] = []
        self._size_bytes = 0
        self._is_wanted = False
        self._taker: Reply[CommitsWithEvents] | None = None

    def add(self, database: int, committed: EventsCommitted) -> None:
        """Keep the events of a commit, or pass them on if the port waits."""
        if not self._is_wanted:
            return
        size_bytes = EVENT_BYTES + sum(EVENT_BYTES + len(each.key) for each in committed.events)
        if self._size_bytes + size_bytes <= WAITING_BYTES_MAX:
            self._commits.append((database, committed))
            self._size_bytes += size_bytes
            self._hand_over()

    def take(self, taker: Reply[CommitsWithEvents]) -> None:
        """Answer the port as soon as there are events."""
        self._is_wanted = True
        self._taker = taker
        self._hand_over()

    def _hand_over(self) -> None:
        if self._taker is not None and self._commits:
            self._taker.send(tuple(self._commits))
            self._taker = None
            self._commits = []
            self._size_bytes = 0

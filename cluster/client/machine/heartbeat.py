"""Schedules background ring requests, which check idle connections and find missing members.

Firewalls silently drop idle connections. So the client probes a node that has been idle for a
while, and if there is no answer, replaces the connection before a call needs it. While a ring
member is not connected, the client also asks the other nodes periodically for their ring, which has
each member's current address.

If the whole process was paused, for instance because the machine was asleep, the connections have
been idle for too long. They are replaced without a check.
"""

import random
from collections.abc import Sequence
from math import inf
from typing import Final

from cluster.client.machine.links import ClientLink
from cluster.core.backoff import RetryDelays

HEARTBEAT_S: Final = 15.0
"""Idle time after which a node is probed. Firewalls drop idle connections after a minute or
more.
"""

ASLEEP_S: Final = 3 * HEARTBEAT_S
"""Idle time after which a connection is replaced, because the process must have been paused."""

SEEK_FIRST_S: Final = 0.5
SEEK_MAX_S: Final = 5.0
"""Initial and maximum interval between ring requests while a member is not connected."""


class Heartbeat:
    """Decides which nodes to ask for their ring, and when."""

    def __init__(self, rng: random.Random) -> None:
        self.at = inf
        """When to call `due`."""
        self._backoff = RetryDelays(SEEK_FIRST_S, SEEK_MAX_S, rng)
        self._seek_at = inf
        self._turn = 0

    def seek(self, now: float, *, is_complete: bool) -> None:
        """Reschedule after connections change. `is_complete` means all members are connected."""
        if is_complete:
            self._seek_at = inf
            self._backoff.reset()
        elif self._seek_at == inf:
            self._seek_at = now + self._backoff.next_delay()
        self.at = min(self.at, self._seek_at, now + HEARTBEAT_S)

    def due(self, links: Sequence[ClientLink], now: float) -> list[ClientLink]:
        """Given all connected links, return those to probe now, and schedule the next check."""
        quiet_until = {link: link.heard_at + HEARTBEAT_S for link in links if _is_quiet(link)}
        asked = [link for link in quiet_until if quiet_until[link] <= now]
        if self._seek_at <= now and links:
            self._seek_at = now + self._backoff.next_delay()
            self._turn += 1
            asked.append(links[self._turn % len(links)])
        later = (until for until in quiet_until.values() if until > now)
        self.at = min(self._seek_at, now + HEARTBEAT_S if links else inf, *later)
        return asked


def is_forgotten(link: ClientLink, now: float) -> bool:
    """Whether a connection was idle for so long that it must be replaced, unless locks need it."""
    return _is_quiet(link) and link.heard_at + ASLEEP_S <= now and not link.leases


def _is_quiet(link: ClientLink) -> bool:
    """Whether no answer is pending; otherwise `ResponseTimes` decides whether the node is late."""
    return link.unanswered_since == inf

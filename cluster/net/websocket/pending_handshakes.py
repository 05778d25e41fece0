"""Shares the slots for pending handshakes fairly between client addresses.

Otherwise, clients that connect and never finish a request could occupy every slot until they time
out, and lock out all other clients. See `core.scheduling.shared_capacity`.
"""

import math
from typing import Final

import attrs
import trio

from cluster.core.identity.attempts import place_of
from cluster.core.scheduling.shared_capacity import SharedCapacity

SLOW_S: Final = 0.5
"""A connection that has been opening for this long may be closed if another one needs a slot."""


@attrs.frozen(eq=False)
class PendingHandshake:
    """A connection that is still opening.

    Attributes:
        scope: the cancel scope around its handshake, cancelled on timeout or eviction.
        due: the time after which any new connection may evict it; see `SharedCapacity`.
    """

    scope: trio.CancelScope
    due: float

    def end(self) -> None:
        """Cancel the handshake, which closes the connection."""
        self.scope.cancel("other clients needed its place")


class PendingHandshakes:
    """The connections that are still opening on one port.

    Args:
        places: the maximum number of concurrent handshakes.
        timeout_s: the handshake timeout.
    """

    def __init__(self, places: int, timeout_s: float = math.inf) -> None:
        self._places: Final = places
        self._timeout_s: Final = timeout_s
        self._capacity: Final[SharedCapacity[PendingHandshake]] = SharedCapacity(
            places, due=lambda handshake: handshake.due, end=PendingHandshake.end
        )

    def __len__(self) -> int:
        return len(self._capacity)

    def enter(self, remote: str, places: float = math.inf) -> PendingHandshake:
        """Register a new connection. If there is no slot for it, its scope is cancelled.

        Args:
            remote: its address.
            places: a further limit on the number of slots, which applies if it is lower.
        """
        now = trio.current_time()
        handshake = PendingHandshake(trio.CancelScope(deadline=now + self._timeout_s), now + SLOW_S)
        self._capacity.size = int(min(places, self._places))
        if not self._capacity.enter(place_of(remote), handshake, now):
            handshake.end()
        return handshake

    def leave(self, handshake: PendingHandshake) -> None:
        """Free the slot of a connection that has finished opening or has closed."""
        self._capacity.leave(handshake)

"""The accepted connections that are still opening: addresses share the places for them.

Otherwise, clients that connect and never finish a request could occupy all places until they time
out, and all other clients would be kept out. See `core.scheduling.shared_capacity`.
"""

import math
from typing import Final

import attrs
import trio

from cluster.core.identity.attempts import place_of
from cluster.core.scheduling.shared_capacity import SharedCapacity

SLOW_S: Final = 0.5
"""A connection that has been opening for this long is closed if any other one needs its place."""


@attrs.frozen(eq=False)
class PendingHandshake:
    """One opening connection.

    Attributes:
        scope: surrounds everything that is done for it; cancelled when its place is needed.
        due: the time from which it makes room for any newcomer; see `SharedCapacity`.
    """

    scope: trio.CancelScope
    due: float

    def end(self) -> None:
        """Close the connection."""
        self.scope.cancel("other clients needed its place")


class PendingHandshakes:
    """The opening connections of one port.

    Args:
        places: most connections that may open at a time.
        timeout_s: longest time that opening may take.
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
        """Begin to open a connection. If there is no room for it, its scope is cancelled.

        Args:
            remote: its address.
            places: how many there are now, if that is fewer than usual.
        """
        now = trio.current_time()
        handshake = PendingHandshake(trio.CancelScope(deadline=now + self._timeout_s), now + SLOW_S)
        self._capacity.size = int(min(places, self._places))
        if not self._capacity.enter(place_of(remote), handshake, now):
            handshake.end()
        return handshake

    def leave(self, handshake: PendingHandshake) -> None:
        """Free the place of a connection that is open, or has ended."""
        self._capacity.leave(handshake)

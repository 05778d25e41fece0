"""Decides which operations take the direct path.

An operation that the direct path hands over to a coordinator costs more than one that goes there at
once. So repeated hand-overs start a *rest*: a number of operations that skip the direct path. A
single one does not, because it is usually about its key, such as one that was atomically deleted.
"""

from typing import Final

from cluster.client.machine.direct.owners import nodes_per_owner
from cluster.client.machine.direct.rounds import body_bytes
from cluster.client.machine.operation import (
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
)
from cluster.client.machine.routing import Router, sizes_of
from cluster.core.types import Level

DIRECT_IN_FLIGHT_MAX: Final = 64
"""From this many operations in flight, bundles to a coordinator that owns all keys are as fast."""

DIRECT_BYTES_MAX: Final = 256 * 1024
"""Larger operations go to a coordinator, so that the client does not send a copy to each owner."""

REST_FIRST: Final = 8
REST_MAX: Final = 1024
"""Minimum and maximum length of a rest, in operations. It doubles with each hand-over and halves
with each success. A client that always uses the direct path never rests.
"""

_LEVELS: Final[dict[type[BatchOperation], tuple[Level, ...]]] = {
    ReadOperation: (Level.QUORUM, Level.ONE, Level.ALL),
    WriteOperation: (Level.QUORUM, Level.ALL),
    DeleteOperation: (Level.QUORUM, Level.ALL),
}
"""The operation types and levels that can take the direct path. A write at ONE is cheaper to send
once than to every owner, and at LINEARIZABLE a coordinator has to order the requests.
"""


class PathChoice:
    """Chooses between the direct path and a coordinator, based on recent hand-overs.

    Args:
        router: provides the ring.
        always: whether to use the direct path wherever possible, or only where it is faster.
    """

    def __init__(self, router: Router, *, always: bool) -> None:
        self._router: Final = router
        self._always: Final = always
        self._rest = 0
        """Number of operations left in the current rest."""
        self._next_rest = 0

    def choose_direct(self, in_flight: int) -> bool:
        """Decide whether the next operation tries the direct path. Each call shortens a rest."""
        if self._always:
            return True
        if self._rest:
            self._rest -= 1
            return False
        return in_flight < DIRECT_IN_FLIGHT_MAX or nodes_per_owner(self._router.ring) > 1

    def note_hand_over(self, *, is_overload: bool = False) -> None:
        """Begin a rest, and double the next one. With overloaded owners, no rest is skipped."""
        self._rest = self._next_rest or (REST_FIRST if is_overload else 0)
        self._next_rest = min(2 * self._rest or REST_FIRST, REST_MAX)

    def note_success(self) -> None:
        """Halve the next rest, or skip it if it is the shortest."""
        self._next_rest = self._next_rest // 2 if self._next_rest > REST_FIRST else 0


def suits_direct_path(operation: BatchOperation, request_bytes_max: int) -> bool:
    """Whether an operation's type, level and size allow the direct path."""
    if operation.level not in _LEVELS.get(type(operation), ()):
        return False
    is_single = len(operation.keys) == 1
    if is_single and type(operation) is not WriteOperation:
        return True
    bytes_max = min(DIRECT_BYTES_MAX, request_bytes_max)
    if is_single:
        return body_bytes(operation) <= bytes_max
    return not sizes_of(operation, bytes_max)  # The list is empty if the total is within the limit.

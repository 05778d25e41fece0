"""Decides which operations take the direct path.

The direct path is only an attempt: an operation that it hands over to a coordinator costs more than
if it had gone there at once. So after each hand-over the path rests for some operations.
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
"""With at least this many operations in flight, large bundles to one coordinator are as fast, if it
owns all keys.
"""

DIRECT_BYTES_MAX: Final = 256 * 1024
"""Operations with more bytes of keys and values are sent once, to a coordinator, instead of to each
owner.
"""

REST_FIRST: Final = 8
REST_MAX: Final = 1024
"""Operations that go to a coordinator after one had to be handed over, unless the client always
uses the direct path. The number doubles each time, and halves after each operation that succeeded.
"""

_LEVELS: Final[dict[type[BatchOperation], tuple[Level, ...]]] = {
    ReadOperation: (Level.QUORUM, Level.ONE, Level.ALL),
    WriteOperation: (Level.QUORUM, Level.ALL),
    DeleteOperation: (Level.QUORUM, Level.ALL),
}
"""The kinds of operations for the direct path, with their levels. A write at ONE is sent only once,
and at LINEARIZABLE a coordinator has to order the requests.
"""


class PathChoice:
    """Chooses between the direct path and a coordinator, by how the latest operations went.

    Args:
        router: knows the ring.
        always: whether to use the direct path wherever possible, or only where it is faster.
    """

    def __init__(self, router: Router, *, always: bool) -> None:
        self._router: Final = router
        self._always: Final = always
        self._rest = 0
        """Operations that still go to coordinators before the direct path is tried again."""
        self._next_rest = REST_FIRST

    def choose_direct(self, in_flight: int) -> bool:
        """Decide whether the next operation tries the direct path. Each call shortens a rest."""
        if self._always:
            return True
        if self._rest:
            self._rest -= 1
            return False
        return in_flight < DIRECT_IN_FLIGHT_MAX or nodes_per_owner(self._router.ring) > 1

    def note_hand_over(self) -> None:
        """Begin a rest, and double the next one."""
        assert REST_FIRST <= self._next_rest <= REST_MAX, "rests double and halve between these"
        self._rest = self._next_rest
        self._next_rest = min(2 * self._next_rest, REST_MAX)

    def note_success(self) -> None:
        """Halve the next rest."""
        if self._next_rest > REST_FIRST:
            self._next_rest //= 2


def suits_direct_path(operation: BatchOperation, request_bytes_max: int) -> bool:
    """Whether an operation is of a kind, level and size for the direct path."""
    if operation.level not in _LEVELS.get(type(operation), ()):
        return False
    is_single = len(operation.keys) == 1
    if is_single and type(operation) is not WriteOperation:
        return True
    bytes_max = min(DIRECT_BYTES_MAX, request_bytes_max)
    if is_single:
        return body_bytes(operation) <= bytes_max
    return not sizes_of(operation, bytes_max)  # It lists the sizes only if they exceed the limit.

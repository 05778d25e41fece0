"""Bugs in the turns of a node, which show only when it is saturated; see `planted.bugs`."""

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

import trio

from cluster.gateway.websocket import readers
from cluster.gateway.websocket.arrived_frames import ArrivedFrames
from cluster.gateway.websocket.batches import ArrivedBatch
from cluster.gateway.websocket.readers import ClientReader, _Turn


def one_frame_of_a_peer_in_a_turn() -> AbstractContextManager[Any]:
    """A node reads one frame of a peer in each pass, so answers and probes fall behind."""
    return patch.object(readers, "PEER_TURN_FRAMES", 1)


def nothing_is_shed() -> AbstractContextManager[Any]:
    """The time of a request runs only from its turn, so a node works for callers who have left."""
    original = ArrivedFrames.take

    def take(self: ArrivedFrames) -> tuple[float, bytes]:
        return trio.current_time(), original(self)[1]

    return patch.object(ArrivedFrames, "take", take)


def shed_requests_are_executed() -> AbstractContextManager[Any]:
    """A request that has waited too long is refused as overloaded, and executed all the same."""
    original = ClientReader._shed

    def shed(self: ClientReader, overdue: list[Any], arrived_at: float) -> None:
        original(self, overdue, arrived_at)
        self._submit(
            _Turn(
                0, arrived_at=arrived_at, batch=ArrivedBatch(self._context.ring.header, overdue, 0)
            )
        )

    return patch.object(ClientReader, "_shed", shed)

"""The frames of a client that wait for their turn, and since when.

A frame tells how much time its requests have left, but not how long it has been in the socket. So a
connection that waits in the line reads ahead before each turn. The frames that it finds have
arrived since it last looked, and their time runs from then.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from cluster.gateway.scheduling.buffer_limit import Held, KeptBytes
from cluster.net.interface import Connection

USUAL_BYTES: Final = 64 * 1024
"""Bytes of frames that each connection may hold: as much as one read brings."""
AHEAD_BYTES: Final = 4 << 20
"""The same while half of the node's budget for clients is free; they then count in `KeptBytes`."""
READS_AT_ONCE: Final = 4
"""Most reads before one turn."""


class ArrivedFrames:
    """The frames of one connection.

    Args:
        connection: has the frames that were read, and decompresses them.
        read_ahead: reads more, see `AcceptedConnection.read_ahead`.
        kept: counts the bytes.
        tenant: for which they count.

    Attributes:
        frames: each with the time of its arrival, the oldest first.
    """

    def __init__(
        self, connection: Connection, read_ahead: Callable[[], bool], kept: KeptBytes, tenant: str
    ) -> None:
        self.frames: Final = deque[tuple[float, bytes]]()
        self._size_bytes = 0
        self._take_arrived: Final = connection.take_arrived
        self._read_ahead: Final = read_ahead
        self._kept: Final = kept
        self._reservation: Final = kept.reservation(Held.PIPELINE, lambda: tenant, lambda: None)
        self._reservation.is_pinned = True  # without them, requests would have no answer

    def add(self, first: bytes, arrived_at: float, bytes_max: int = USUAL_BYTES) -> None:
        """Add a frame, and those that were read with it, until all reach a size."""
        data: bytes | None = first
        while data is not None:
            self.frames.append((arrived_at, data))
            self._size_bytes += len(data)
            if self._size_bytes >= bytes_max:
                return
            data = self._take_arrived()

    def take(self) -> tuple[float, bytes]:
        """Remove and return the oldest frame, with the time of its arrival."""
        oldest = self.frames.popleft()
        self._size_bytes -= len(oldest[1])
        return oldest

    def read_ahead(self, arrived_at: float) -> None:
        """Add the frames that have arrived since the last look, as far as the node has room."""
        reads_left = self._read_up_to(USUAL_BYTES, arrived_at, READS_AT_ONCE)
        # Only now: to know its free bytes, the node may have to measure the memory of its machine.
        if self._size_bytes >= USUAL_BYTES and self._kept.size <= self._kept.free_bytes:
            self._read_up_to(AHEAD_BYTES, arrived_at, reads_left)

    def _read_up_to(self, bytes_max: int, arrived_at: float, reads_left: int) -> int:
        """Add frames until all reach a size; returns how many of the reads are left."""
        while self._size_bytes < bytes_max:
            data = self._take_arrived()
            if data is not None:
                self.add(data, arrived_at, bytes_max)
            elif reads_left and self._read_ahead():
                reads_left -= 1
            else:
                break
        return reads_left

    def count_as_kept(self, decoded_bytes: int) -> None:
        """Count the frames in `KeptBytes` while they wait, and the rest of a decoded one."""
        self._reservation.clear()
        if self._size_bytes + decoded_bytes > USUAL_BYTES:
            self._reservation.add(self._size_bytes + decoded_bytes)

    def release(self) -> None:
        """Stop counting the frames in `KeptBytes`."""
        self._reservation.clear()

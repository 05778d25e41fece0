"""Queues a client's unprocessed frames, with their arrival times.

A frame says how much time its requests have left, but not how long it sat in the socket. A queued
connection therefore reads ahead before each turn. New frames must have arrived since the previous
read, so their timeouts are measured from that read.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from cluster.gateway.scheduling.buffer_limit import Held, KeptBytes
from cluster.net.interface import Connection

USUAL_BYTES: Final = 64 * 1024
"""Normal buffer limit per connection: the size of one read."""
AHEAD_BYTES: Final = 4 << 20
"""The limit while the client memory budget has at least `KeptBytes.size` bytes free."""
READS_AT_ONCE: Final = 4
"""Maximum number of reads before each turn."""


class ArrivedFrames:
    """The queued frames of one connection.

    Args:
        connection: buffers and decompresses received frames.
        read_ahead: reads more data; see `AcceptedConnection.read_ahead`.
        kept: the client memory budget.
        tenant: the tenant to charge.

    Attributes:
        frames: (arrival time, frame) pairs, oldest first.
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
        self._reservation.is_pinned = True  # dropping them would leave requests unanswered

    def add(self, first: bytes, arrived_at: float, bytes_max: int = USUAL_BYTES) -> None:
        """Queue a frame and those received with it, until the queue reaches `bytes_max`."""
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
        """Queue the frames that arrived since the last read, as far as memory allows."""
        reads_left = self._read_up_to(USUAL_BYTES, arrived_at, READS_AT_ONCE)
        # Check `free_bytes` last, because it may have to measure the machine's memory.
        if self._size_bytes >= USUAL_BYTES and self._kept.size <= self._kept.free_bytes:
            self._read_up_to(AHEAD_BYTES, arrived_at, reads_left)

    def _read_up_to(self, bytes_max: int, arrived_at: float, reads_left: int) -> int:
        """Queue frames up to `bytes_max`, and return the number of reads left."""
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
        """Charge the queued frames plus `decoded_bytes`, if together they exceed `USUAL_BYTES`."""
        self._reservation.clear()
        if self._size_bytes + decoded_bytes > USUAL_BYTES:
            self._reservation.add(self._size_bytes + decoded_bytes)

    def release(self) -> None:
        """Stop counting the frames in `KeptBytes`."""
        self._reservation.clear()

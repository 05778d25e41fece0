"""Keeps the longest events per period, so that one bad minute cannot fill the whole store."""

import heapq
import math
from collections import deque
from collections.abc import Iterator
from typing import Final

ENTRY_BYTES: Final = 150  # memory overhead per entry


class LongestEvents:
    """Holds up to `period_bytes` of the longest events for each recent non-empty period."""

    def __init__(self, period_s: float, periods: int, period_bytes: int) -> None:
        self._period_s: Final = period_s
        self._period_bytes: Final = period_bytes
        self._heaps: Final = deque[list[tuple[float, bytes]]](maxlen=periods)
        self._until = -math.inf
        self._free_bytes = 0
        self._floor_s = -math.inf
        """The duration of the last event that was displaced in this period."""

    def __iter__(self) -> Iterator[bytes]:
        return (data for heap in self._heaps for _, data in heap)

    def takes(self, at: float, took_s: float) -> bool:
        """Whether to add an event, because it is long enough or begins a new period."""
        return took_s > self._floor_s or at >= self._until

    def add(self, at: float, took_s: float, data: bytes) -> None:
        """Add an event, and drop the shortest ones of its period until the rest fits."""
        if ENTRY_BYTES + len(data) > self._period_bytes:
            return
        if at >= self._until:
            self._heaps.append([])
            self._until = at + self._period_s
            self._free_bytes = self._period_bytes
            self._floor_s = -math.inf
        heap = self._heaps[-1]
        heapq.heappush(heap, (took_s, data))
        self._free_bytes -= ENTRY_BYTES + len(data)
        while self._free_bytes < 0:
            self._floor_s, dropped = heapq.heappop(heap)
            self._free_bytes += ENTRY_BYTES + len(dropped)

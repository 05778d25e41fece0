"""A host whose recorded clients share one near cache."""

import random
from collections.abc import Callable
from typing import Final

from cluster.client.near.shared_table import SIZE_MIN, PlainMemory

STOPPED_RATE: Final = 0.03
"""Probability that a lock is unavailable, as if a stopped worker held it."""
DAMAGE_RATE: Final = 0.01
DAMAGE_BYTES: Final = 2048


class SharedHost(PlainMemory):
    """The memory of a shared near cache. It is so small that entries evict each other.

    Args:
        name: identifies the cache in the history.
        faults: decides when locks are unavailable and when the memory is damaged; None: never.
    """

    def __init__(self, name: str, faults: random.Random | None = None) -> None:
        super().__init__(SIZE_MIN)
        self.name: Final = name
        self._faults: Final = faults

    def run_locked(self, at: int, change: Callable[[], bool]) -> bool:
        """Inject the faults, and then call a function under its lock."""
        if rng := self._faults:
            if rng.random() < DAMAGE_RATE:
                start = rng.randrange(len(self.buffer) - DAMAGE_BYTES)
                self.buffer[start : start + DAMAGE_BYTES] = rng.randbytes(DAMAGE_BYTES)
            if rng.random() < STOPPED_RATE:
                return False
        return super().run_locked(at, change)

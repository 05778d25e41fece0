"""The clock and randomness of this machine, for programs without trio.

With trio they come from `cluster.environment`, and in simulation from a seed.
"""

import os
import random
import time
from collections.abc import Callable
from functools import partial
from typing import Final

_SEED_BYTES: Final = 16
_FLOAT_BITS: Final = 53


def new_clock() -> Callable[[], float]:
    """Return a clock that never goes back, and counts while the machine sleeps, if there is one.

    The nodes do not sleep meanwhile: its leases expire there, and its connections are closed.
    """
    try:
        clock = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
        clock()
    except (AttributeError, OSError):  # only Linux has this clock
        return time.monotonic
    return clock


now: Final = new_clock()
"""Seconds on that clock."""


entropy: Final = os.urandom
"""Returns unpredictable bytes."""


def new_random() -> random.Random:
    """Return a random generator with a seed of its own."""
    return random.Random(os.urandom(_SEED_BYTES))  # noqa: S311 - for jitter and masks


class UniqueRandom(random.Random):
    """A generator without state, for ids and tokens: copies of a process draw different numbers.

    Args:
        source: returns so many unpredictable bytes.
    """

    def __init__(self, source: Callable[[int], bytes]) -> None:
        super().__init__(0)
        self._source: Final = source

    def getrandbits(self, bits: int, /) -> int:
        """Return a number of so many random bits."""
        return int.from_bytes(self._source((bits + 7) // 8)) >> (-bits % 8)

    def random(self) -> float:
        """Return a number from 0 to below 1."""
        return self.getrandbits(_FLOAT_BITS) / (1 << _FLOAT_BITS)

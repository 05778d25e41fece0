"""The clock, randomness and process id on this machine, for programs without trio.

With trio they come from `cluster.environment`, and in simulation from a seed.
"""

import mmap
import os
import random
import sys
import time
from collections.abc import Callable
from functools import partial
from typing import Final

from cluster.core.types import BITS_PER_BYTE, bytes_for_bits

_SEED_BYTES: Final = 16
_FLOAT_BITS: Final = 53
_MADV_WIPEONFORK: Final = 18
_MADV_UNKNOWN: Final = -1
_NO_FILE: Final = -1


def new_clock() -> Callable[[], float]:
    """Return a clock that never goes back, and counts while the machine sleeps, if there is one.

    The nodes do not sleep meanwhile: its leases expire there, and its connections are closed.
    """
    # On macOS, CLOCK_MONOTONIC includes sleep, although `time.monotonic` does not.
    name = "CLOCK_MONOTONIC" if sys.platform == "darwin" else "CLOCK_BOOTTIME"
    try:
        clock = partial(time.clock_gettime, getattr(time, name))
        clock()
    except (AttributeError, OSError):  # for example on Windows
        return time.monotonic
    return clock


now: Final = new_clock()
"""Seconds on that clock."""


def _wiped_on_fork() -> memoryview | None:
    """Return numbers that the kernel sets to 0 in each forked process; None if it cannot."""
    if sys.platform != "linux":
        return None
    try:
        page = mmap.mmap(_NO_FILE, mmap.PAGESIZE, flags=mmap.MAP_PRIVATE)
        page.madvise(_MADV_WIPEONFORK)
    except OSError:  # before Linux 4.14, and in some sandboxes
        return None
    try:
        page.madvise(_MADV_UNKNOWN)
    except OSError:
        return memoryview(page).cast("q")
    return None  # an emulator that accepts any advice may follow none


def new_process_id() -> Callable[[], int]:
    """Return a function like `os.getpid`, which saves the system call where that is possible."""
    known = _wiped_on_fork()
    if known is None:
        return os.getpid

    def remembered() -> int:
        if not known[0]:
            known[0] = os.getpid()
        return known[0]

    return remembered


process_id: Final = new_process_id()
"""Returns the id of this process. Each call of a client compares it, since programs such as uWSGI
fork without telling Python."""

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
        size = bytes_for_bits(bits)
        surplus_bits = size * BITS_PER_BYTE - bits
        return int.from_bytes(self._source(size)) >> surplus_bits

    def random(self) -> float:
        """Return a number from 0 to below 1."""
        return self.getrandbits(_FLOAT_BITS) / (1 << _FLOAT_BITS)

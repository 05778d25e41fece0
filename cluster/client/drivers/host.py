"""The system clock, randomness, process id and forks, for programs without trio.

With trio, the clock and randomness come from `cluster.environment`, so that they can be simulated.
"""

import importlib
import mmap
import os
import random
import re
import socket
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from cluster.core.types import BITS_PER_BYTE, MS_PER_S, bytes_for_bits

_SEED_BYTES: Final = 16
_FLOAT_BITS: Final = 53
_MADV_WIPEONFORK: Final = 18
_MADV_UNKNOWN: Final = -1
_NO_FILE: Final = -1


def new_clock() -> Callable[[], float]:
    """Return a monotonic clock that, where possible, also counts time spent in system sleep.

    The nodes keep running while this machine sleeps, so its leases expire and its connections
    close.
    """
    # On macOS, CLOCK_MONOTONIC includes sleep, although `time.monotonic` does not.
    name = "CLOCK_MONOTONIC" if sys.platform == "darwin" else "CLOCK_BOOTTIME"
    try:
        clock = partial(time.clock_gettime, getattr(time, name))
        clock()
    except AttributeError, OSError:  # for example on Windows
        return time.monotonic
    return clock


now: Final = new_clock()
"""Return the client's clock, in seconds."""


def _wiped_on_fork() -> memoryview | None:
    """Return an integer array that the kernel zeroes in forked children, or None if unsupported."""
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
    return None  # an emulator that accepts invalid advice may also ignore valid advice


def new_process_id() -> Callable[[], int]:
    """Return a replacement for `os.getpid` that avoids the system call where possible."""
    known = _wiped_on_fork()
    if known is None:
        return os.getpid

    def remembered() -> int:
        if not known[0]:
            known[0] = os.getpid()
        return known[0]

    return remembered


process_id: Final = new_process_id()
"""Return the process id. Every client call checks it, because servers such as uWSGI fork without
running Python's fork hooks.
"""

entropy: Final = os.urandom

_HOST: Final = re.sub(rb"[^\w.-]", b"-", socket.gethostname().encode(errors="replace"))[:64]


def signature() -> bytes:
    """Return this process, its host and the time; see `methods.lock_holder`."""
    return b"%07d@%b@%d" % (process_id(), _HOST, time.time() * MS_PER_S)


def new_random() -> random.Random:
    """Return an independently seeded random generator."""
    return random.Random(os.urandom(_SEED_BYTES))  # noqa: S311 - for jitter and masks


class UniqueRandom(random.Random):
    """A stateless generator for ids and tokens, so that copies of a process get different numbers.

    Args:
        source: returns the given number of unpredictable bytes.
    """

    def __init__(self, source: Callable[[int], bytes]) -> None:
        super().__init__(0)
        self._source: Final = source

    def getrandbits(self, bits: int, /) -> int:
        """Return an integer with the given number of random bits."""
        size = bytes_for_bits(bits)
        surplus_bits = size * BITS_PER_BYTE - bits
        return int.from_bytes(self._source(size)) >> surplus_bits

    def random(self) -> float:
        """Return a float in the range [0, 1)."""
        return self.getrandbits(_FLOAT_BITS) / (1 << _FLOAT_BITS)


def _drop_unfinished_imports() -> None:
    """In a forked child, forget our modules that another thread of the parent was importing.

    The client imports many modules as it connects. That thread does not exist in the child, which
    would wait forever for its import lock. Python has no public API for these locks.
    """
    with suppress(AttributeError):  # if the private names change, only this rare case is affected
        machinery: Any = importlib._bootstrap  # noqa: SLF001
        locks, this_thread = machinery._module_locks, threading.get_ident()  # noqa: SLF001
        for name, reference in list(locks.items()):
            lock = reference()
            if name.startswith("cluster.") and lock and lock.owner not in {None, this_thread}:
                del locks[name]
                sys.modules.pop(name, None)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_drop_unfinished_imports)

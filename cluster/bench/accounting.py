"""CPU time and resident memory of other processes, as the operating system accounts for them.

CPU time comes from the kernel's clock of a process (nanoseconds, all threads, ended ones too),
which `/proc/PID/stat` would round to 10 ms. Both readings need Linux.
"""

import os
import platform
import resource
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from cluster.errors import ClusterError

_PROCESS_CLOCK = 2
"""CPUCLOCK_SCHED of the kernel, from which `clock_getcpuclockid(3)` builds the id of a process's
clock.
"""


class AccountingError(ClusterError):
    """The system has no such process, or no such accounting."""


def machine() -> dict[str, Any]:
    """Return the facts about this machine on which figures depend."""
    return {"python": platform.python_version(), "cpu_count": os.cpu_count()}


def cpu_seconds(pids: Iterable[int]) -> float:
    """Return the CPU time, user and system, of all those processes together, in seconds.

    Raises:
        AccountingError: a process has exited, or this is not Linux.
    """
    return sum(map(_cpu_seconds, pids))


def own_cpu_seconds() -> float:
    """User and system CPU time of this process, in seconds."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def resident_bytes(pid: int) -> int:
    """Return the resident memory of a process in bytes.

    Raises:
        AccountingError: the process has exited, or this is not Linux.
    """
    _require_linux()
    try:
        pages = int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    except OSError as error:
        raise AccountingError(f"no memory accounting for process {pid}: {error}") from error
    return pages * resource.getpagesize()


def _cpu_seconds(pid: int) -> float:
    _require_linux()
    try:
        return time.clock_gettime((~pid << 3) | _PROCESS_CLOCK)
    except OSError as error:
        raise AccountingError(f"no CPU accounting for process {pid}: {error}") from error


def _require_linux() -> None:
    if sys.platform != "linux":
        raise AccountingError("CPU and memory of node processes can be measured on Linux only")

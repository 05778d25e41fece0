"""The CPU time of this process, and the time in which it could not have done more work.

CPU time alone hides two kinds of saturation. On a crowded machine the event loop waits for a core,
and in a container with a quota it is stopped long before it has used a whole one. So the busy time
includes that wait, and counts a quota that is used up as all of the time.

The kernel keeps these numbers. They are read only when metrics are, so they cost a request nothing.
Simulated nodes share a process, and do not use this module.
"""

import contextlib
import math
import time
from collections.abc import Callable, Iterator
from itertools import accumulate
from pathlib import Path
from typing import Final

from cluster.core.telemetry.metrics import Registry
from cluster.process.kernel_files import text_of

CPU_SECONDS: Final = "hypercache_dist_cpu_seconds_total"
BUSY_SECONDS: Final = "hypercache_dist_busy_seconds_total"

ROOT: Final = Path("/")


def add_cpu_metrics(registry: Registry) -> None:
    """Publish the CPU time and the busy time in the metrics of a node."""
    registry.counter(CPU_SECONDS, "Process CPU time across all threads.").follow(time.process_time)
    registry.counter(
        BUSY_SECONDS,
        "Time in which the node worked or waited for a core. With a CPU quota, at least its CPU "
        "time divided by the quota. A rate of 1 means that the node is saturated.",
    ).follow(BusyTime().seconds)


class BusyTime:
    """Adds up the busy time of this process; see the module.

    Args:
        root: the directory that has `proc` and `sys`.
        cpu_s: returns the CPU time of the process.
    """

    def __init__(self, root: Path = ROOT, cpu_s: Callable[[], float] = time.process_time) -> None:
        self._root: Final = root
        self._read_cpu_s: Final = cpu_s
        self._cpu_s = cpu_s()
        self._waited_s = core_wait_s(root) or 0.0
        self._busy_s = 0.0

    def seconds(self) -> float:
        """Return the busy time since this object was made."""
        cpu_s = self._read_cpu_s()
        waited_s = core_wait_s(self._root) or self._waited_s
        used_s = cpu_s - self._cpu_s
        wanted_s = used_s + waited_s - self._waited_s
        self._busy_s += max(wanted_s, used_s / quota_cores(self._root))
        self._cpu_s = cpu_s
        self._waited_s = waited_s
        return self._busy_s


def core_wait_s(root: Path = ROOT) -> float | None:
    """How long the main thread has waited for a core; None without Linux or a free descriptor."""
    try:
        waited_ns = text_of(root, "proc/self/schedstat").split()[1]
    except OSError:
        return None
    return int(waited_ns) / 1e9


def quota_cores(root: Path = ROOT) -> float:
    """Return the smallest CPU quota of the control groups of this process; infinite without one.

    It is read each time, since the quota of a running container can be changed.
    """
    cores = math.inf
    for files in _quota_files(root):
        with contextlib.suppress(OSError):  # this group has no quota
            quota_us, period_us = " ".join(text_of(root, each) for each in files).split()
            if quota_us not in {"max", "-1"}:
                cores = min(cores, int(quota_us) / int(period_us))
    return cores


def _quota_files(root: Path) -> Iterator[list[str]]:
    """Yield the files with quota and period, for each group of this process and those above it."""
    try:
        memberships = text_of(root, "proc/self/cgroup").splitlines()
    except OSError:
        return
    for line in memberships:
        _, controllers, path = line.split(":", 2)
        for group in accumulate(path.rstrip("/").split("/"), "{}/{}".format):
            if not controllers:
                yield [f"sys/fs/cgroup{group}/cpu.max"]
            elif "cpu" in controllers.split(","):
                directory = f"sys/fs/cgroup/cpu{group}"
                yield [f"{directory}/cpu.cfs_quota_us", f"{directory}/cpu.cfs_period_us"]

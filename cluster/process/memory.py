"""How much memory this process takes, and how much the system lets it take.

Several limits may apply at once: those of its control group and of each group above that, its own
resource limits, and the memory of the machine. Each of them counts something else, so each has its
own measure of use. The smallest one is called the container's limit, whichever kind it is.
"""

import contextlib
import ctypes
import os
import resource
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path, PurePosixPath
from typing import Final

import attrs
import trio

from cluster.core.storage.memory.sizing import MachineMemory, Spare, planned_bytes, reserve_of
from cluster.core.telemetry.metrics import Registry

RESIDENT_BYTES: Final = "hypercache_dist_resident_memory_bytes"
CONTAINER_BYTES: Final = "hypercache_dist_container_memory_bytes"

ROOT: Final = Path("/")
MACHINE: Final = "the machine's memory"

RELEASE_S: Final = 1.0
RELEASE_PAUSES: Final = 100
"""Free memory is given back at most this often, and after a pause this many times as long as it
took: the node cannot allocate meanwhile."""
TIGHT_SHARE: Final = 3
"""Memory is tight when the process can grow by less than this part of its size."""

_SIZE: Final = 0
_RESIDENT: Final = 1
_DATA: Final = 5
"""Columns of `/proc/self/statm`."""

_TASK_INFO: Final = 4
_TASK_INFO_WORDS: Final = 12
"""`PROC_PIDTASKINFO` of macOS, and its size in words of 64 bits. The second one is resident."""


@attrs.frozen
class SystemLimit:
    """One limit of the system on the memory of this process.

    Attributes:
        name: what an operator calls it.
        size_bytes: the limit.
        used_bytes: returns how much of it is in use, also by other processes that share it.
    """

    name: str
    size_bytes: int
    used_bytes: Callable[[], int]


@attrs.frozen
class _GroupFiles:
    """The files of a control group, in one version of them.

    Attributes:
        limit: has its limit.
        usage: has the memory in use, including cached files.
        cached: the lines of `memory.stat` that count cached files, which the kernel can drop.
    """

    limit: str
    usage: str
    cached: tuple[str, ...]


_VERSION_1: Final = _GroupFiles(
    "memory.limit_in_bytes", "memory.usage_in_bytes", ("total_active_file", "total_inactive_file")
)
_VERSION_2: Final = _GroupFiles("memory.max", "memory.current", ("active_file", "inactive_file"))


def resident_bytes(root: Path = ROOT) -> int:
    """Return the resident memory of this process; its peak on a system that tells no more."""
    with contextlib.suppress(OSError):
        return _own_bytes(root, _RESIDENT)
    if sys.platform == "darwin":
        words = (ctypes.c_uint64 * _TASK_INFO_WORDS)()
        size = ctypes.sizeof(words)
        ask = ctypes.CDLL(None).proc_pidinfo
        if ask(os.getpid(), _TASK_INFO, ctypes.c_uint64(0), words, size) == size:
            return int(words[1])
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    return peak if sys.platform == "darwin" else peak * 1024


def system_limits(root: Path = ROOT) -> list[SystemLimit]:
    """Find the limits that apply to this process, the smallest first.

    Args:
        root: the directory that has `proc` and `sys`.
    """
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
    machine = SystemLimit(MACHINE, machine_bytes, partial(_machine_used_bytes, root, machine_bytes))
    others = [*_group_limits(root), *_resource_limits(root)]
    lower = [each for each in others if each.size_bytes < machine_bytes]
    return sorted([*lower, machine], key=lambda each: each.size_bytes)


def machine_memory(limits: Sequence[SystemLimit]) -> MachineMemory:
    """Return the memory of this process under these limits, the smallest first."""

    def spare() -> Spare:
        free = {each: each.size_bytes - each.used_bytes() for each in limits}
        nearest = min(free, key=free.__getitem__)
        return Spare(nearest.name, nearest.size_bytes, free[nearest], reserve_of(resident_bytes()))

    return MachineMemory(limits[0].size_bytes, resident_bytes, spare)


async def release_memory_when_tight(machine: MachineMemory, memory_max: int) -> None:
    """Let glibc give free memory back to the system whenever little is left, until cancelled.

    By itself it gives back only the end of its heap. Other C libraries need no such call.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is None:
        return
    trim.argtypes = (ctypes.c_size_t,)
    most = machine.container_bytes
    if memory_max:
        most = min(most, planned_bytes(memory_max))
    while True:
        await trio.sleep(RELEASE_S)
        resident, spare = machine.resident_bytes(), machine.spare()
        if min(most - resident, spare.above_reserve) < resident // TIGHT_SHARE:
            began_s = time.thread_time()
            trim(0)
            await trio.sleep((time.thread_time() - began_s) * RELEASE_PAUSES)


def show_memory(registry: Registry, container_bytes: int) -> None:
    """Publish the resident memory and the container's limit in the metrics of a node."""
    registry.gauge(RESIDENT_BYTES, "Resident memory of the process.").follow(resident_bytes)
    registry.gauge(
        CONTAINER_BYTES,
        "Most memory that the process may take: the limit of its container, else the machine's.",
    ).labels().set(container_bytes)


def _own_bytes(root: Path, column: int) -> int:
    return int((root / "proc/self/statm").read_text().split()[column]) * resource.getpagesize()


def _numbers_in(path: Path) -> dict[str, int]:
    """Read a file whose lines begin with a name and a number."""
    rows = map(str.split, path.read_text().splitlines())
    return {name.removesuffix(":"): int(number) for name, number, *_ in rows}


def _machine_used_bytes(root: Path, machine_bytes: int) -> int:
    """The memory that no process can get, even by swapping; without Linux, that of this one."""
    try:
        sizes_kb = _numbers_in(root / "proc/meminfo")
        free_bytes = (sizes_kb["MemAvailable"] + sizes_kb["SwapFree"]) * 1024
    except (OSError, KeyError, ValueError):
        return resident_bytes(root)
    return max(machine_bytes - free_bytes, 0)


def _resource_limits(root: Path) -> Iterator[SystemLimit]:
    """Yield the limits of `ulimit`. Only Linux applies them to all memory, and tells their use."""
    if not (root / "proc/self/statm").exists():
        return
    for name, kind, column in (
        ("the limit of ulimit -d", resource.RLIMIT_DATA, _DATA),
        ("the limit of ulimit -v", resource.RLIMIT_AS, _SIZE),
    ):
        soft, _ = resource.getrlimit(kind)
        if soft != resource.RLIM_INFINITY:
            yield SystemLimit(name, soft, partial(_limited_bytes, root, column))


def _limited_bytes(root: Path, column: int) -> int:
    try:
        return _own_bytes(root, column)
    except OSError:  # no file descriptor is left
        return resident_bytes(root)


def _group_limits(root: Path) -> Iterator[SystemLimit]:
    """Yield the limits of the control groups of this process, and of the groups above them."""
    for directory, files in _groups(root):
        try:
            size_bytes = int((directory / files.limit).read_text())
        except (OSError, ValueError):  # it has none, or that is "max"
            continue
        used = partial(_group_used_bytes, root, directory, files)
        yield SystemLimit("the container's limit", size_bytes, used)


def _groups(root: Path) -> Iterator[tuple[Path, _GroupFiles]]:
    """Yield the directories of these groups, as far as this process can see them."""
    try:
        memberships = (root / "proc/self/cgroup").read_text(errors="replace").splitlines()
        mounts = (root / "proc/self/mountinfo").read_text(errors="replace").splitlines()
    except OSError:
        return
    own: dict[_GroupFiles, PurePosixPath] = {}
    for line in memberships:
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers:
            own[_VERSION_2] = PurePosixPath(path)
        elif "memory" in controllers.split(","):
            own[_VERSION_1] = PurePosixPath(path)
    for line in mounts:
        where, _, what = line.partition(" - ")
        files = _files_of(what)
        if files is None or files not in own:
            continue
        mounted_group, mount_point = where.split()[3:5]
        top = root / mount_point.lstrip("/")
        yield top, files
        if own[files].is_relative_to(mounted_group):
            below = own[files].relative_to(mounted_group).parts
            for depth in range(1, len(below) + 1):
                yield top.joinpath(*below[:depth]), files


def _files_of(mounted: str) -> _GroupFiles | None:
    """The version of a file system with limits of memory, given its type, source and options."""
    kind, _, rest = mounted.partition(" ")
    if kind == "cgroup2":
        return _VERSION_2
    has_memory = kind == "cgroup" and "memory" in rest.rpartition(" ")[2].split(",")
    return _VERSION_1 if has_memory else None


def _group_used_bytes(root: Path, directory: Path, files: _GroupFiles) -> int:
    """The memory of all processes of a group; that of this one if the kernel does not tell."""
    try:
        usage_bytes = int((directory / files.usage).read_text())
        sizes = _numbers_in(directory / "memory.stat")
        return max(usage_bytes - sum(sizes[name] for name in files.cached), 0)
    except (OSError, KeyError, ValueError):
        return resident_bytes(root)

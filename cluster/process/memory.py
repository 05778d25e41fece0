"""How much memory this process takes, and how much the system lets it take.

Several limits may apply at once: those of its control group and of each group above that, its own
resource limits, and the memory of the machine. Each of them counts something else, so each has its
own measure of use. The smallest one is called the container's limit, whichever kind it is.
All of them may be changed while the process runs.
"""

import contextlib
import ctypes
import errno
import os
import re
import sys
import time
from collections.abc import Callable, Iterator
from functools import lru_cache, partial
from itertools import product
from pathlib import Path, PurePosixPath
from typing import Final

import attrs
import trio

from cluster.core.storage.memory.sizing import MachineMemory, Spare, reserve_of
from cluster.core.telemetry.metrics import Registry
from cluster.process.kernel_files import text_of
from cluster.unix import IS_UNIX

if IS_UNIX:
    import resource

RESIDENT_BYTES: Final = "hypercache_dist_resident_memory_bytes"
CONTAINER_BYTES: Final = "hypercache_dist_container_memory_bytes"

ROOT: Final = Path("/")
MACHINE: Final = "the machine's memory"
_CONTAINER: Final = "the container's limit"

FOLLOW_S: Final = 1.0
"""How often the limits are read again. The system does not announce a change."""

KEPT_FREE_BYTES: Final = 8 << 20
RELEASE_S: Final = 1.0
RELEASE_PAUSES: Final = 100
"""Free memory is given back at most this often, and after a pause this many times as long as it
took: the node cannot allocate meanwhile."""
TIGHT_SHARE: Final = 3
"""Memory is tight when the process can grow by less than its size divided by this."""
GROWN_SHARE: Final = 32
"""Free memory is also given back when the process is 1/32 larger than after any earlier release.
So refilling the gaps of deleted records causes no release. With many gaps, a release takes a
quarter of a second for each GiB."""

_SIZE: Final = 0
_RESIDENT: Final = 1
_DATA: Final = 5
"""Columns of `/proc/self/statm`."""

_TEMPORARY_ERRORS: Final = frozenset((errno.EMFILE, errno.ENFILE, errno.ENOMEM))
"""Errors that say nothing about the file that was to be read."""
_INHERITED: Final = re.compile(r"^hierarchical_memory_limit (.*)", re.MULTILINE)
"""The line of `memory.stat` in version 1 with the smallest limit of a group and all above it."""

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
        limits: those that have a limit, each with what an operator calls it.
        usage: has the memory in use, including cached files.
        cached: the lines of `memory.stat` that count cached files, which the kernel can drop.
    """

    limits: tuple[tuple[str, str], ...]
    usage: str
    cached: tuple[str, ...]


_VERSION_1: Final = _GroupFiles(
    limits=(("memory.limit_in_bytes", _CONTAINER),),
    usage="memory.usage_in_bytes",
    cached=("total_active_file", "total_inactive_file"),
)
_VERSION_2: Final = _GroupFiles(
    # Above memory.high the kernel kills no process, but slows it down until it hardly answers
    limits=(("memory.max", _CONTAINER), ("memory.high", f"{_CONTAINER} (memory.high)")),
    usage="memory.current",
    cached=("active_file", "inactive_file"),
)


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

    Raises:
        OSError: the process cannot read any file now.
    """
    machine_bytes = os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()
    machine = SystemLimit(MACHINE, machine_bytes, partial(_machine_used_bytes, root, machine_bytes))
    others = [*_group_limits(root), *_resource_limits(root)]
    lower = [each for each in others if each.size_bytes < machine_bytes]
    return sorted([*lower, machine], key=lambda each: each.size_bytes)


class SystemMemory:
    """The memory of this process, under the limits that were read last.

    Args:
        root: see `system_limits`.
    """

    def __init__(self, root: Path = ROOT) -> None:
        self._root: Final = root
        self._limits = system_limits(root)

    @property
    def container(self) -> SystemLimit:
        """The smallest limit."""
        return self._limits[0]

    def spare(self) -> Spare:
        """Measure how far the process is from the nearest limit."""
        free = {each: each.size_bytes - each.used_bytes() for each in self._limits}
        nearest = min(free, key=free.__getitem__)
        return Spare(nearest.name, nearest.size_bytes, free[nearest], reserve_of(resident_bytes()))

    def for_node(self, memory_max_in: Callable[[int], int]) -> MachineMemory:
        """Return it as a node sees it, given that node's `--memory-max` for each container."""
        return MachineMemory(
            container_bytes=lambda: self.container.size_bytes,
            memory_max=lambda: memory_max_in(self.container.size_bytes),
            resident_bytes=resident_bytes,
            spare=self.spare,
        )

    async def follow(self, on_change: Callable[[SystemLimit], None]) -> None:
        """Read the limits again and again until cancelled, and report each new smallest one."""
        while True:
            await trio.sleep(FOLLOW_S)
            before_bytes = self.container.size_bytes
            with contextlib.suppress(OSError):  # the known limits stay until files can be read
                self._limits = system_limits(self._root)
            if self.container.size_bytes != before_bytes:
                on_change(self.container)


async def release_free_memory(machine: MachineMemory) -> None:
    """Let glibc give free memory back if little is left or the process has grown, until cancelled.

    By itself it gives back only the end of its heap. Records split the gaps that large buffers
    leave, so the next such buffer extends the heap again. Other C libraries need no such call.
    """
    trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
    if trim is None:
        return
    trim.argtypes = (ctypes.c_size_t,)
    # glibc keeps twice the size of the largest mapped block that was freed; see mallopt(3). With
    # less, each write of a large value would pay page faults for all of its copies.
    bytes(KEPT_FREE_BYTES // 2)
    needed = machine.resident_bytes()  # the most that a release has left
    while True:
        await trio.sleep(RELEASE_S)
        resident = machine.resident_bytes()
        room = min(machine.planned_bytes() - resident, machine.spare().above_reserve)
        is_tight = room < resident // TIGHT_SHARE
        has_grown = resident > needed + needed // GROWN_SHARE
        if is_tight or has_grown:
            began_s = time.thread_time()
            trim(0)
            took_s = time.thread_time() - began_s
            needed = max(needed, machine.resident_bytes())
            await trio.sleep(took_s * RELEASE_PAUSES)


def add_memory_metrics(registry: Registry, container_bytes: Callable[[], int]) -> None:
    """Publish the resident memory and the container's limit in the metrics of a node."""
    registry.gauge(RESIDENT_BYTES, "Resident memory of the process.").follow(resident_bytes)
    registry.gauge(
        CONTAINER_BYTES,
        "Memory limit of the container, or else the machine.",
    ).follow(container_bytes)


def _own_bytes(root: Path, column: int) -> int:
    return int(text_of(root, "proc/self/statm").split()[column]) * resource.getpagesize()


def _sum_in(text: str, *names: str) -> int:
    """Add up the numbers that follow these names. Raises `ValueError` if a name is missing."""
    words = text.split()
    return sum(int(words[words.index(name) + 1]) for name in names)


def _machine_used_bytes(root: Path, machine_bytes: int) -> int:
    """The memory that no process can get, even by swapping; without Linux, that of this one."""
    try:
        free_bytes = _sum_in(text_of(root, "proc/meminfo"), "MemAvailable:", "SwapFree:") * 1024
    except OSError, IndexError, ValueError:
        return resident_bytes(root)
    return max(machine_bytes - free_bytes, 0)


def _resource_limits(root: Path) -> Iterator[SystemLimit]:
    """Yield the limits of `ulimit`. Only Linux applies them to all memory, and tells their use."""
    for name, kind, column in (
        ("the limit of ulimit -d", resource.RLIMIT_DATA, _DATA),
        ("the limit of ulimit -v", resource.RLIMIT_AS, _SIZE),
    ):
        soft, _ = resource.getrlimit(kind)
        if soft != resource.RLIM_INFINITY and (root / "proc/self/statm").exists():
            yield SystemLimit(name, soft, partial(_limited_bytes, root, column))


def _limited_bytes(root: Path, column: int) -> int:
    try:
        return _own_bytes(root, column)
    except OSError:  # no file descriptor is left
        return resident_bytes(root)


def _text_if_any(directory: Path, name: str) -> str:
    """Read a file that a system may lack, or hide. Raises `OSError` if no file can be read now."""
    try:
        return text_of(directory, name)
    except OSError as error:
        if error.errno in _TEMPORARY_ERRORS:
            raise
        return ""


def _group_limits(root: Path) -> Iterator[SystemLimit]:
    """Yield the limits of the control groups of this process, and of the groups above them.

    A container sees no group above its own. Version 1 names their limit all the same, but does not
    tell what the other containers use of it.
    """
    memberships = _text_if_any(root, "proc/self/cgroup")
    for directories, files in _groups(root, memberships, _text_if_any(root, "proc/self/mountinfo")):
        for directory, (file, limit_name) in product(directories, files.limits):
            texts = _text_if_any(directory, file).split()  # none or "max" if it has no limit
            if files is _VERSION_1 and directory is directories[-1]:
                texts += _INHERITED.findall(_text_if_any(directory, "memory.stat"))
            if sizes := [int(text) for text in texts if text.isdecimal()]:
                used = partial(_group_used_bytes, root, directory, files)
                yield SystemLimit(limit_name, min(sizes), used)


@lru_cache(maxsize=1)
def _groups(root: Path, memberships: str, mounts: str) -> list[tuple[list[Path], _GroupFiles]]:
    """Return the directories of the memory cgroups that this process sees, down to its own."""
    found = []
    own_groups: dict[_GroupFiles, PurePosixPath] = {}
    for line in memberships.splitlines():
        _, _, membership = line.partition(":")
        controllers, _, path = membership.partition(":")
        if not controllers:
            own_groups[_VERSION_2] = PurePosixPath(path)
        elif "memory" in controllers.split(","):
            own_groups[_VERSION_1] = PurePosixPath(path)
    for line in mounts.splitlines():
        mount, _, file_system = line.partition(" - ")
        files = _files_of(file_system)
        if files is None or files not in own_groups:
            continue
        mounted_group, mount_point = mount.split()[3:5]
        top = root / mount_point.lstrip("/")
        is_below = own_groups[files].is_relative_to(mounted_group)
        below = own_groups[files].relative_to(mounted_group).parts if is_below else ()
        found.append(([top.joinpath(*below[:depth]) for depth in range(len(below) + 1)], files))
    return found


def _files_of(mounted: str) -> _GroupFiles | None:
    """The version of a file system with limits of memory, given its type, source and options."""
    kind, _, rest = mounted.partition(" ")
    if kind == "cgroup2":
        return _VERSION_2
    _, _, options = rest.rpartition(" ")
    has_memory = kind == "cgroup" and "memory" in options.split(",")
    return _VERSION_1 if has_memory else None


def _group_used_bytes(root: Path, directory: Path, files: _GroupFiles) -> int:
    """The memory of all processes of a group; that of this one if the kernel does not tell."""
    try:
        usage_bytes = int(text_of(directory, files.usage))
        return max(usage_bytes - _sum_in(text_of(directory, "memory.stat"), *files.cached), 0)
    except OSError, IndexError, ValueError:
        return resident_bytes(root)

"""The limits of the system, read from directories that look like those of Linux."""

import ctypes
import errno
import os
import platform
import resource
import subprocess
import sys
from types import SimpleNamespace

import pytest
import trio

from actors.testing import virtual
from cluster.config import load
from cluster.core.storage.memory.sizing import MachineMemory, Spare
from cluster.core.telemetry.metrics import Registry
from cluster.process.memory import (
    CONTAINER_BYTES,
    FOLLOW_S,
    RESIDENT_BYTES,
    SystemMemory,
    add_memory_metrics,
    release_free_memory,
    resident_bytes,
    system_limits,
)

MIB = 1 << 20
PAGE = resource.getpagesize()
MACHINE = os.sysconf("SC_PHYS_PAGES") * PAGE
V2 = "30 23 0:26 {} /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n"
V1 = (
    "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n"
    "40 36 0:36 {} /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n"
    "46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"
)


@pytest.fixture(autouse=True)
def rlimits(monkeypatch):
    limits = {}
    monkeypatch.setattr(
        resource, "getrlimit", lambda kind: (limits.get(kind, resource.RLIM_INFINITY),) * 2
    )
    return limits


def write(root, files):
    """Create these files below `root`, and return it.

    The process has 900 pages in all, 200 resident ones and 500 of data.
    """
    for name, text in {"proc/self/statm": "900 200 30 1 0 500 0\n", **files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(str(text))
    return root


def found(root):
    """Size and use of each limit below the machine's memory."""
    *lower, machine = system_limits(root)
    assert (machine.name, machine.size_bytes) == ("the machine's memory", MACHINE)
    return [(each.size_bytes, each.used_bytes()) for each in lower]


def test_a_container_of_version_2_counts_all_its_processes_but_no_cached_files(tmp_path):
    files = {
        "proc/self/cgroup": "0::/\n",
        "proc/self/mountinfo": V2.format("/"),
        "sys/fs/cgroup/memory.max": f"{300 * MIB}\n",
        "sys/fs/cgroup/memory.current": 250 * MIB,
        "sys/fs/cgroup/memory.stat": f"anon 5\nactive_file {MIB}\ninactive_file {99 * MIB}\n",
    }
    assert found(write(tmp_path, files)) == [(300 * MIB, 150 * MIB)]


def test_the_groups_above_count_and_those_beside_do_not(tmp_path):
    files = {
        "proc/self/cgroup": "0::/pods/one/node\n",
        "proc/self/mountinfo": V2.format("/"),
        "sys/fs/cgroup/pods/memory.max": 200 * MIB,
        "sys/fs/cgroup/pods/one/memory.max": "max\n",
        "sys/fs/cgroup/pods/one/node/memory.max": 400 * MIB,
        "sys/fs/cgroup/pods/other/memory.max": MIB,
    }
    assert found(write(tmp_path, files)) == [(200 * MIB, 200 * PAGE), (400 * MIB, 200 * PAGE)]


@pytest.mark.parametrize("group", ["system.slice", "system.slice/node"])
@pytest.mark.parametrize(
    ("high", "most", "size", "name"),
    [
        (300 * MIB, "max", 300 * MIB, "the container's limit (memory.high)"),
        (300 * MIB, 400 * MIB, 300 * MIB, "the container's limit (memory.high)"),
        (500 * MIB, 400 * MIB, 400 * MIB, "the container's limit"),
        ("max", 400 * MIB, 400 * MIB, "the container's limit"),
    ],
)
def test_the_size_above_which_a_group_is_slowed_down_is_a_limit(
    tmp_path, group, high, most, size, name
):
    files = {
        "proc/self/cgroup": "0::/system.slice/node\n",
        "proc/self/mountinfo": V2.format("/"),
        f"sys/fs/cgroup/{group}/memory.high": high,
        f"sys/fs/cgroup/{group}/memory.max": most,
        f"sys/fs/cgroup/{group}/memory.current": 250 * MIB,
        f"sys/fs/cgroup/{group}/memory.stat": "active_file 0\ninactive_file 0\n",
    }
    memory = SystemMemory(write(tmp_path, files))
    assert (memory.container.name, memory.container.size_bytes) == (name, size)
    assert memory.spare().free_bytes == size - 250 * MIB


@pytest.mark.parametrize(("mounted", "directory"), [("/", "docker/a:b/"), ("/docker/a:b", "")])
def test_version_1_is_found_from_the_host_and_from_inside(tmp_path, mounted, directory):
    group = f"sys/fs/cgroup/memory/{directory}memory"
    files = {
        "proc/self/cgroup": "5:cpu:/other\n4:memory:/docker/a:b\n0::/\n",
        "proc/self/mountinfo": V1.format(mounted),
        "sys/fs/cgroup/memory/memory.limit_in_bytes": 9223372036854771712,  # no limit
        f"{group}.limit_in_bytes": 256 * MIB,
        f"{group}.usage_in_bytes": 100 * MIB,
        f"{group}.stat": f"active_file 1\ntotal_active_file {MIB}\ntotal_inactive_file {MIB}\n",
    }
    assert found(write(tmp_path, files)) == [(256 * MIB, 98 * MIB)]


@pytest.mark.parametrize("own_mib", [1 << 40, 512])
def test_version_1_names_the_limit_of_a_group_that_is_out_of_sight(tmp_path, own_mib):
    files = {
        "proc/self/cgroup": "4:memory:/tasks/one/node\n",
        "proc/self/mountinfo": V1.format("/tasks/one/node"),
        "sys/fs/cgroup/memory/memory.limit_in_bytes": own_mib * MIB,
        "sys/fs/cgroup/memory/memory.usage_in_bytes": 80 * MIB,
        "sys/fs/cgroup/memory/memory.stat": (
            f"hierarchical_memory_limit {512 * MIB}\ntotal_inactive_file 0\ntotal_active_file 0\n"
        ),
    }
    assert found(write(tmp_path, files)) == [(512 * MIB, 80 * MIB)]


@virtual()
async def test_limits_are_followed_when_they_are_set_raised_lowered_and_lifted(
    tmp_path, monkeypatch
):
    files = {"proc/self/cgroup": "0::/pod/node\n", "proc/self/mountinfo": V2.format("/")}
    memory, changes = SystemMemory(write(tmp_path, files)), []
    derived = memory.for_node(load(["--eviction", "lfu"], {}, container_bytes=1).memory_max_in)
    given = memory.for_node(load(["--memory-max", "200MiB"], {}).memory_max_in)

    async def set_limit(group, text):
        """Set the limit of a group, and wait until it is noticed.

        Returns in MiB: the derived `--memory-max`, the planned memory with it, and the planned
        memory with the given one.
        """
        write(tmp_path, {f"sys/fs/cgroup/{group}/memory.max": text})
        await trio.sleep(1.5 * FOLLOW_S)
        assert derived.spare().limit_bytes == derived.container_bytes()
        sizes = derived.memory_max(), derived.planned_bytes(), given.planned_bytes()
        return [each // MIB for each in sizes]

    def no_descriptor(*_, **__):
        raise OSError(errno.EMFILE, "too many open files")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(memory.follow, lambda limit: changes.append(limit.size_bytes // MIB))
        assert await set_limit("pod/node", 500 * MIB) == [200, 500, 500]
        assert await set_limit("pod/node", 800 * MIB) == [400, 800, 500]
        assert await set_limit("pod", 350 * MIB) == [100, 350, 350]
        with monkeypatch.context() as patch:
            patch.setattr("cluster.process.memory.text_of", no_descriptor)
            await trio.sleep(2 * FOLLOW_S)
        assert await set_limit("pod", "max") == [400, 800, 500]
        nursery.cancel_scope.cancel()
    assert changes == [500, 800, 350, 800]
    assert given.memory_max() == 200 * MIB


def test_each_resource_limit_has_its_own_measure(tmp_path, rlimits):
    rlimits.update({resource.RLIMIT_AS: 500 * MIB, resource.RLIMIT_DATA: 300 * MIB})
    assert found(write(tmp_path, {})) == [(300 * MIB, 500 * PAGE), (500 * MIB, 900 * PAGE)]


def test_the_machine_is_used_up_as_far_as_neither_memory_nor_swap_is_left(tmp_path):
    text = "MemTotal: 9 kB\nMemAvailable:  2048 kB\nSwapFree: 1024 kB\nHugePages_Total: 0\n"
    (machine,) = system_limits(write(tmp_path, {"proc/meminfo": text}))
    assert machine.used_bytes() == MACHINE - 3 * MIB


def test_a_system_without_these_files_has_the_memory_of_its_machine(tmp_path, rlimits):
    rlimits[resource.RLIMIT_DATA] = MIB
    (machine,) = system_limits(tmp_path)
    assert machine.size_bytes == MACHINE
    assert 10 * MIB < machine.used_bytes() < MACHINE


def test_the_gauges_show_the_resident_memory_and_the_limit(tmp_path):
    assert resident_bytes(write(tmp_path, {})) == 200 * PAGE
    registry = Registry()
    add_memory_metrics(registry, lambda: 300 * MIB)
    assert registry.find(CONTAINER_BYTES).labels().value == 300 * MIB
    assert 10 * MIB < registry.find(RESIDENT_BYTES).labels().value < MACHINE


@virtual()
async def test_free_memory_is_given_back_after_growth_and_when_little_is_left(monkeypatch):
    heap = SimpleNamespace(used=320 * MIB, free=0, spare=2000 * MIB)

    def trim(_padding):
        heap.free = 0

    async def resident_mib_after(*, used, free):
        heap.used, heap.free = used * MIB, free * MIB
        await trio.sleep(60)
        return machine.resident_bytes() // MIB

    monkeypatch.setattr(ctypes, "CDLL", lambda _name: SimpleNamespace(malloc_trim=trim))
    machine = MachineMemory(
        container_bytes=lambda: 4000 * MIB,
        memory_max=lambda: 0,
        resident_bytes=lambda: heap.used + heap.free,
        spare=lambda: Spare("the container's limit", 4000 * MIB, heap.spare, reserve_bytes=0),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(release_free_memory, machine)
        await trio.sleep(1)
        assert await resident_mib_after(used=320, free=10) == 330
        assert await resident_mib_after(used=320, free=11) == 320
        assert await resident_mib_after(used=640, free=5) == 640
        assert await resident_mib_after(used=100, free=540) == 640, "deletes cause no release"
        assert await resident_mib_after(used=130, free=540) == 130
        assert await resident_mib_after(used=500, free=20) == 520, "nor does refilling"
        heap.spare = 100 * MIB
        assert await resident_mib_after(used=500, free=20) == 500
        nursery.cancel_scope.cancel()


COPYING = """
import resource, trio
from cluster.process.memory import SystemMemory, release_free_memory

async def start():
    with trio.move_on_after(0):
        await release_free_memory(SystemMemory().for_node(lambda _: 0))

trio.run(start)
for _ in range(3):
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    [b"v" * size for size in [{size}] * 6]
print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)
"""


@pytest.mark.slow
@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other allocators have other rules")
@pytest.mark.parametrize("size", [MIB // 5, MIB])
def test_copies_of_a_large_value_reuse_the_pages_of_earlier_ones(size):
    page_faults = subprocess.check_output([sys.executable, "-c", COPYING.format(size=size)])
    assert int(page_faults) < 20

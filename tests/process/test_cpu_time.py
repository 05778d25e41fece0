"""The busy time of a process, from files as Linux has them."""

import math
import time

import pytest

from cluster.core.telemetry.metrics import Registry
from cluster.process.cpu_time import (
    BUSY_SECONDS,
    CPU_SECONDS,
    BusyTime,
    add_cpu_metrics,
    quota_cores,
)


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


class Process:
    """A process that has already worked for 100 s, and waited for 50 s."""

    def __init__(self, root):
        self.root = root
        self.cpu_s = 100
        self.waited_s = 50
        self.spend(0, 0)
        self.busy = BusyTime(root, lambda: self.cpu_s)

    def spend(self, cpu_s, waited_s):
        self.cpu_s += cpu_s
        self.waited_s += waited_s
        write(self.root, {"proc/self/schedstat": f"7 {self.waited_s * 10**9} 9"})

    def limit(self, quota):
        """Set `cpu.max`: the allowed microseconds or "max", then the microseconds of the period."""
        write(self.root, {"proc/self/cgroup": "0::/", "sys/fs/cgroup/cpu.max": quota})


@pytest.mark.parametrize(
    ("quota", "waited_s", "busy_s"),
    [
        ("max 100000", 0, 2),
        ("max 100000", 3, 5),
        ("400000 100000", 0, 2),  # one thread cannot use four cores
        ("25000 100000", 0, 8),
        ("25000 100000", 6, 8),  # a process that its quota stops waits, too
        ("50000 100000", 7, 9),
    ],
)
def test_two_seconds_of_work_keep_a_node_busy_for_longer_if_it_gets_no_whole_core(
    tmp_path, quota, waited_s, busy_s
):
    process = Process(tmp_path)
    process.limit(quota)
    process.spend(2, waited_s)
    assert process.busy.seconds() == busy_s


def test_a_new_quota_counts_from_then_on(tmp_path):
    process = Process(tmp_path)
    process.limit("25000 100000")
    process.spend(cpu_s=1, waited_s=0)
    assert process.busy.seconds() == 4
    process.limit("max 100000")
    process.spend(cpu_s=1, waited_s=0)
    assert process.busy.seconds() == 5


def test_a_wait_that_cannot_be_read_is_counted_later(tmp_path):
    process = Process(tmp_path)
    process.spend(cpu_s=1, waited_s=3)
    (tmp_path / "proc/self/schedstat").unlink()
    assert process.busy.seconds() == 1
    process.spend(0, 0)  # writes the file again
    assert process.busy.seconds() == 4


@pytest.mark.parametrize(
    ("membership", "files", "cores"),
    [
        ("0::/pod/node", {"pod/cpu.max": "50000 100000", "pod/node/cpu.max": "max 100000"}, 0.5),
        ("0::/a/b", {"a/cpu.max": "300000 100000", "a/b/cpu.max": "2000 10000"}, 0.2),
        ("0::/a", {"other/cpu.max": "50000 100000"}, math.inf),
        (
            "3:cpuset:/\n2:cpu,cpuacct:/docker/1f\n0::/",
            {"cpu/cpu.cfs_quota_us": 150_000, "cpu/cpu.cfs_period_us": 100_000},
            1.5,
        ),
        ("1:cpu:/", {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 100_000}, math.inf),
    ],
)
def test_the_quota_is_the_smallest_of_the_groups_above_a_process(
    tmp_path, membership, files, cores
):
    write(tmp_path, {"proc/self/cgroup": membership})
    write(tmp_path / "sys/fs/cgroup", files)
    assert quota_cores(tmp_path) == cores


def test_without_the_files_of_linux_the_busy_time_is_the_cpu_time(tmp_path):
    assert BusyTime(tmp_path, iter((1.0, 3.5)).__next__).seconds() == 2.5


def test_the_metrics_follow_this_process():
    registry = Registry()
    add_cpu_metrics(registry)
    before_s = time.process_time()
    assert before_s <= registry.find(CPU_SECONDS).labels().value <= time.process_time()
    assert registry.find(BUSY_SECONDS).labels().value > 0

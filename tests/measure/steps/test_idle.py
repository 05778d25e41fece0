"""An idle node does little work. Only HyperCache's own bytecodes count, which are half of all."""

import gc
from collections import Counter, defaultdict

import pytest
import trio

from actors.testing import virtual
from cluster.assembly.wiring import Wiring
from cluster.process.cpu_time import BusyTime
from cluster.process.memory import SystemMemory, system_limits
from tests.measure.steps import counting
from tests.measure.steps.cluster_size import counted
from tests.measure.steps.figures import why_incomparable
from tests.redis.port.ports import ports, say

pytestmark = pytest.mark.skipif(bool(why_incomparable()), reason=why_incomparable())

IDLE_S = 30
SECOND_MAX = 145_000
READ_MAX = 250
"""Bytecodes for a second of all nodes, and for each kernel file that is read."""


@pytest.mark.slow
@virtual()
async def test_a_second_of_three_nodes_with_disks(monkeypatch):
    absent = Wiring.absent.fget
    monkeypatch.setattr(Wiring, "absent", property(lambda wiring: absent(wiring) - {"history"}))
    counts = defaultdict(Counter)
    async with ports(data_dir="disk") as (_, connect):
        await say(await connect("n1"), "SELECT 16", "SET key value")
        await trio.sleep(20)
        with counted(counts):
            await trio.sleep(IDLE_S)
    assert 0 < sum(each.total() for each in counts.values()) / IDLE_S <= SECOND_MAX


def test_the_regular_readings_of_kernel_files():
    """Simulated nodes make none. Each cgroup and limit of the machine adds to the cost."""
    memory, busy, calls = SystemMemory(), BusyTime(), []
    counting.begin(calls, lambda: None)
    try:
        system_limits()
        memory.spare()
        busy.seconds()
    finally:
        counting.end()
        gc.enable()
    reads = sum(name.endswith(".text_of") for name, _ in calls)
    assert 0 < sum(count for _, count in calls) <= READ_MAX * reads

"""Requests at every level while nodes join and leave: none fails, and none takes long."""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from tests.cluster.kit import ring_changes
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.ring.test_moving_replicas import synced

KEYS = [f"key-{number}" for number in range(40)]
PAUSE_S = 0.002
WAIT_MAX_S = 0.1


async def use(cache, level, waits):
    """Write, read and increment in a loop until cancelled, and note how long each turn takes."""
    round_ = 0
    while True:
        for key in KEYS:
            name, before = f"{level.name}-{key}", trio.current_time()
            await cache.set(name, round_, consistency=level)
            assert await cache.get(name, consistency=level) == round_, name
            assert await cache.incr(f"{name}-count") == round_ + 1
            waits.append(trio.current_time() - before)
            await trio.sleep(PAUSE_S)
        round_ += 1


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
@pytest.mark.parametrize("at", ["n1", "n4"])
async def test_no_request_fails_while_nodes_join_and_leave(at):
    waits = []
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        await ring_changes.add_guest(cluster, "n5")
        async with cluster.client(at) as cache, trio.open_nursery() as nursery:
            for level in Consistency:
                nursery.start_soon(use, cache, level, waits)
            for members in (["n1", "n2", "n3", "n4"], ["n1", "n3", "n4"], ["n1", "n4", "n5"]):
                await ring_changes.begin(cluster, *members)
                await trio.sleep(0.3)
                await synced(cluster)
                await ring_changes.finish(cluster)
                await trio.sleep(0.3)
            nursery.cancel_scope.cancel()
    assert len(waits) > 500
    assert max(waits) < WAIT_MAX_S

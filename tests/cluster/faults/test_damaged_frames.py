"""Damaged frames end their connection with a protocol error, and the nodes connect again."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Unavailable
from tests.cluster.kit.memory_cluster import ALL, memory_cluster


async def set_with_retries(cache, key, value):
    """Write again while no node is reachable, since such a write had no effect."""
    while True:
        try:
            return await cache.set(key, value, ttl=None, timeout=10)
        except Unavailable:
            await trio.sleep(0.5)


@pytest.mark.slow
@virtual()
async def test_a_cluster_goes_on_while_frames_are_damaged():
    async with memory_cluster(3, seed=2) as cluster, cluster.client("n1") as cache:
        cluster.network.faults.corrupt(cluster.names, cluster.names, 0.2)
        for number in range(60):
            await set_with_retries(cache, f"key-{number % 7}", number)
        counters = cluster.network.faults.counters
        assert counters["corrupted"] > 10
        assert cluster.logged("connection of", "ended: ")
        assert not cluster.logged("crashed")
        assert not cluster.logged("error connection of"), "damage is the other side's mistake"
        cluster.network.faults.clear()
        await trio.sleep(5)
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
        for number in range(53, 60):  # the last write of each of the 7 keys
            assert await cache.get(f"key-{number % 7}", consistency=ALL) == number

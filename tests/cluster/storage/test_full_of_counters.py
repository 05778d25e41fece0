"""Nodes whose memory is full of counters: counters are evicted like other keys, locks never are."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import ONE, memory_cluster
from tests.cluster.storage.test_memory import metric

LIMIT = 120_000
FITS = 700
"""Nearly so many counters fill a node. The markers of evicted ones have a room of their own."""
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 2_000, "virtual_nodes": 256}


async def count(cache, numbers):
    """Create counters, one every 20 ms."""
    async with trio.open_nursery() as nursery:
        for number in numbers:
            nursery.start_soon(cache.incr, f"counter:{number}")
            await trio.sleep(0.02)


@pytest.mark.nightly
@pytest.mark.swarm
@virtual(horizon_s=2_000)
async def test_new_counters_are_taken_and_no_lock_is_lost():
    """At a rate at which the markers of the old ones can be purged."""
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client() as cache:
        async with cache.lock("held all the time", ttl=10):
            await count(cache, range(FITS))
            first = FITS
            for _ in range(30):
                await count(cache, range(first, first + 5))
                first += 5
                assert max(await metric(cluster, "memory_bytes")) <= LIMIT
                await trio.sleep(10)
        assert sum(await metric(cluster, "evicted_total")) > 100
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]
        assert await cache.incr(f"counter:{first - 1}") == 2
        again = [await cache.incr(f"counter:{number}") for number in range(20)]
        assert set(again) == {1, 2}, "some were evicted, and begin anew"


@pytest.mark.swarm
@virtual()
async def test_without_a_majority_other_records_make_room():
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client() as cache:
        await count(cache, range(FITS // 2))
        cut = cluster.network.faults.partition("n1", ["n2", "n3"])
        await trio.sleep(3)
        async with cluster.only("n1", timeout=10) as alone:
            for batch in range(40):
                keys = [f"key:{batch}:{number}" for number in range(5)]
                await alone.set_many(dict.fromkeys(keys, "." * 500), consistency=ONE)
                assert (await metric(cluster, "memory_bytes"))[0] <= LIMIT
                await trio.sleep(0.2)
        assert (await metric(cluster, "evicted_total"))[0] > 50
        for fault in cut:
            fault.stop()
        await trio.sleep(5)
        counted = [await cache.incr(f"counter:{number}") for number in range(FITS // 2)]
        assert set(counted) == {2}

"""A key that was purged everywhere is absent at ONE, also for the session that has written it."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import ONE, memory_cluster

FORGOTTEN_S = 100
"""Seconds until expired records are purged, once replicas were compared."""


async def record_counts(cluster):
    """Return the number of records at each node."""
    return [(await cluster.ask(name, "stats"))["replicator"]["records"] for name in cluster.names]


@pytest.mark.slow
@virtual(horizon_s=1000)
async def test_a_key_that_expired_by_another_clients_ttl_is_a_miss():
    async with (
        memory_cluster(3, virtual_nodes=256) as cluster,
        cluster.client() as cache,
        cluster.client() as other,
    ):
        await trio.sleep(2)
        await cache.set("k", "v")
        await other.set("k", "w", ttl=1)
        await trio.sleep(FORGOTTEN_S)
        assert await record_counts(cluster) == [0, 0, 0]
        assert await cache.get("k", consistency=ONE) is None
        assert await cache.get_many(["k", "x"], consistency=ONE) == {}


@pytest.mark.slow
@virtual(horizon_s=1000)
async def test_an_evicted_key_is_a_miss():
    options = {"memory_max_bytes": 1_000_000, "value_max_bytes": 60_000, "virtual_nodes": 256}
    async with memory_cluster(3, **options) as cluster, cluster.client() as cache:
        await trio.sleep(2)
        keys = [f"key-{number}" for number in range(1000)]
        for start in range(0, len(keys), 50):
            await cache.set_many(dict.fromkeys(keys[start : start + 50], "." * 1000))
            await trio.sleep(0.2)
        await trio.sleep(FORGOTTEN_S)
        found = await cache.get_many(keys, consistency=ONE)
        assert await record_counts(cluster) == [len(found)] * 3, "what was evicted was forgotten"
        assert 0 < len(found) < 950


@pytest.mark.slow
@virtual(horizon_s=1000)
async def test_a_key_lost_with_its_only_replica_is_a_miss_for_its_writer_too():
    """The session has written it, but a read at QUORUM would find it absent."""
    async with memory_cluster(3, virtual_nodes=256) as cluster, cluster.client() as cache:
        await trio.sleep(2)
        cut = cluster.network.faults.partition("n1", ["n2", "n3"])
        keys = [f"key-{number}" for number in range(30)]
        for key in keys:
            await cache.set(key, "v", consistency=ONE)
        cluster.kill("n1")
        for fault in cut:
            fault.stop()
        await trio.sleep(10)
        await cluster.start("n1", seeds=("n2",))
        await trio.sleep(FORGOTTEN_S)
        found = [key for key in keys if await cache.get(key, consistency=ONE) == "v"]
        assert 0 < len(found) < len(keys)
        async with cluster.client() as another:
            assert list(await another.get_many(keys)) == found

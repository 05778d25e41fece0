"""Level LINEARIZABLE on whole clusters, also together with the other levels."""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.errors import Unavailable
from tests.cluster.kit.memory_cluster import ONE, QUORUM, memory_cluster

LINEARIZABLE = Consistency.LINEARIZABLE


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("nodes", [1, 2, 3, 5])
async def test_every_coordinator_sees_the_writes_of_the_others(nodes):
    async with memory_cluster(nodes) as cluster:
        for turn, writer in enumerate(cluster.names):
            async with cluster.only(writer, consistency=LINEARIZABLE) as cache:
                await cache.set("key", turn)
            for reader in cluster.names:
                async with cluster.only(reader, consistency=LINEARIZABLE) as cache:
                    assert await cache.get("key") == turn
        async with cluster.client(consistency=LINEARIZABLE) as cache:
            await cache.delete("key")
            assert await cache.get("key") is None
            await cache.set_many({f"k{n}": n for n in range(50)})
            assert await cache.get_many([f"k{n}" for n in range(50)]) == {
                f"k{n}": n for n in range(50)
            }


@pytest.mark.slow
@virtual()
async def test_a_key_with_ordinary_writes_can_be_read_and_written_linearizably():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", "ordinary")
        assert await cache.get("key", consistency=LINEARIZABLE) == "ordinary"
        await cache.set("key", "still ordinary")
        await cache.set("key", "atomic", consistency=LINEARIZABLE)
        for level in (ONE, QUORUM, LINEARIZABLE):
            assert await cache.get("key", consistency=level) == "atomic"


@pytest.mark.slow
@virtual()
async def test_other_levels_write_such_a_key_too():
    async with memory_cluster(4) as cluster:
        for node in ("n1", "n2", "n3", "n4"):  # one of them owns no replica
            async with cluster.only(node) as cache:
                for level in (ONE, QUORUM, Consistency.ALL):
                    await cache.set("key", "atomic", ttl=600, consistency=LINEARIZABLE)
                    assert await cache.touch("key", 1000, consistency=level)
                    await cache.set("key", level.name, consistency=level)
                    assert await cache.get("key", consistency=LINEARIZABLE) == level.name
                    await cache.delete("key", consistency=level)
                    assert await cache.get("key", consistency=LINEARIZABLE) is None


@pytest.mark.slow
@virtual()
async def test_a_touch_keeps_the_stamp():
    async with memory_cluster(3) as cluster, cluster.client(consistency=LINEARIZABLE) as cache:
        stamp = await cache.set("key", "value", ttl=5)
        assert await cache.touch("key", 60)
        await trio.sleep(10)
        entry = await cache.get_entry("key")
        assert (entry.value, entry.stamp) == ("value", stamp)
        await trio.sleep(60)
        assert await cache.get("key") is None
        assert not await cache.touch("key", 60)


@pytest.mark.slow
@virtual()
async def test_without_a_quorum_nothing_is_done():
    async with memory_cluster(3) as cluster:
        async with cluster.client(consistency=LINEARIZABLE) as cache:
            await cache.set("key", 1)
        cluster.kill("n2")
        cluster.kill("n3")
        await trio.sleep(10)
        async with cluster.client() as cache:
            for level in (LINEARIZABLE, ONE):  # a write at ONE needs a majority here, too
                with pytest.raises(Unavailable, match="2 required"):
                    await cache.set("key", 2, consistency=level)
                with pytest.raises(Unavailable, match="2 required"):
                    await cache.touch("key", 2, consistency=level)
            with pytest.raises(Unavailable):
                await cache.get("key", consistency=LINEARIZABLE)
            assert await cache.get("key", consistency=ONE) == 1

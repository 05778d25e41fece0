"""Nodes whose memory is full of counters: they refuse new ones, and still cache other values."""

from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from cluster.client.limiting import RateLimit
from cluster.errors import BatchError, StoreFull
from tests.cluster.kit.memory_cluster import ONE, QUIET, memory_cluster
from tests.cluster.storage.test_memory import metric
from tests.redis.port.talk import redis_cluster, talker

LIMIT = 120_000
FITS = 600
"""More counters than a node accepts."""
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 2_000, "virtual_nodes": 256}


async def count(cache, numbers):
    """Create counters, one every 20 ms."""
    async with trio.open_nursery() as nursery:
        for number in numbers:
            nursery.start_soon(cache.incr, f"counter:{number}")
            await trio.sleep(0.02)


async def fill(cache, ttl=None):
    """Create counters until they are refused, and return those that were accepted."""
    with pytest.raises(BatchError) as refused:
        await cache.incr_many({f"counter:{number}": 1 for number in range(120)}, ttl=ttl)
    assert {type(each) for each in refused.value.errors.values()} == {StoreFull}
    accepted = dict(refused.value.results)
    for key in list(refused.value.errors)[:10]:  # a batch leaves a little room
        with suppress(StoreFull):
            accepted[key] = await cache.incr(key, ttl=ttl)
    return accepted


SMALL = {"memory_max_bytes": 22_000, "value_max_bytes": 1_000, **QUIET}


@pytest.mark.swarm
@virtual()
async def test_new_counters_and_locks_are_refused_and_everything_else_works():
    async with redis_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        assert await say("SET held token NX") == "OK"
        assert await cache.update("balance", lambda _: 10) == 10
        counters = await fill(cache)
        with pytest.raises(StoreFull):
            await cache.update("new", lambda _: 10)
        with pytest.raises(StoreFull, match=r"never evicted.*--memory-max"):
            await cache.add("lock", "token")
        with pytest.raises(StoreFull):
            await RateLimit(cache, "logins", 5, per=60).hit("ann")
        for line in ("INCR new", "SET new token NX", "HINCRBY new field 1"):
            assert str(await say(line)).startswith("-OOM")
        assert await cache.get("new") is None
        assert (await metric(cluster, "full_refusals_total"))[0] >= 5
        async with cache.lock("report"):
            for number in range(40):
                assert await cache.add(f"page:{number}", "p" * 300)
                assert await cache.get(f"page:{number}")
                await trio.sleep(0.1)
        assert sum(await metric(cluster, "evicted_total")) > 20
        assert await cache.incr_many(counters) == dict.fromkeys(counters, 2)
        assert await cache.update("balance", lambda old: old + 1) == 11
        lines = "INCR counter:0", "SET held other NX", "EXPIRE held 9", "DEL held"
        assert [await say(line) for line in lines] == [3, None, 1, 1]
        await cache.delete_many(counters)
        assert await cache.add("lock", "token")


@pytest.mark.swarm
@virtual()
async def test_expired_counters_make_room_for_new_ones():
    async with memory_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        await fill(cache, ttl=5)
        await trio.sleep(7)
        assert await cache.incr("new") == 1


@pytest.mark.swarm
@virtual()
async def test_deletes_and_renewals_work_while_markers_fill_the_memory():
    options = SMALL | {"tombstone_max_bytes": 0}
    async with redis_cluster(1, **options) as cluster, cluster.client(timeout=1) as cache:
        say = await talker(cluster)
        assert [await say(f"SET {key} 1 NX") for key in "abc"] == ["OK"] * 3
        with pytest.raises(StoreFull, match="deleted, expired or evicted"):  # noqa: PT012
            for number in range(200):
                await cache.add(f"code:{number}", "secret")
                assert await cache.pop(f"code:{number}") == "secret"
        await cache.set("ordinary", "takes the last room")
        lines = "INCR a", "EXPIRE a 60", "DEL a", "GETDEL b"
        assert [await say(line) for line in lines] == [2, 1, 1, b"1"]
        assert await cache.pop("c") == b"1"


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

"""Nodes whose memory is full of state: they refuse more, and still cache other values."""

from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from cluster.client.limiting import RateLimit
from cluster.errors import BatchError, StoreFull
from tests.cli.backups.test_backup import run
from tests.cluster.kit.memory_cluster import ONE, QUIET, empty_cluster, memory_cluster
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
async def test_more_state_is_refused_and_everything_else_works():
    async with redis_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        assert await say("SET held token NX") == "OK"
        await cache.set("preset", 1000, evictable=False)
        assert await cache.update("balance", lambda _: 10) == 10
        counters = await fill(cache)
        with pytest.raises(StoreFull):
            await cache.update("new", lambda _: "v" * 50)
        with pytest.raises(StoreFull, match=r"never evicted.*'counter:'.*evictable=True"):
            await cache.add("lock", "t" * 50)
        with pytest.raises(StoreFull):
            await RateLimit(cache, "exports", 5, per=60).hit("ann")
        assert await cache.incr("preset") == 1001
        for line in (f"INCR {'n' * 50}", f"HINCRBY new {'f' * 50} 1", f"APPEND held {'t' * 200}"):
            assert str(await say(line)).startswith("-OOM")
        assert await cache.get("new") is None
        assert (await metric(cluster, "full_refusals_total"))[0] >= 5
        async with cache.lock("report"):
            for number in range(40):
                assert await cache.add(f"page:{number}", "p" * 300, evictable=True)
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
async def test_short_cached_values_in_registers_need_no_room_for_state():
    async def load():
        return "v"

    async with memory_cluster(3, **SMALL) as cluster, cluster.client() as cache:
        with pytest.raises(StoreFull, match="state"):  # noqa: PT012
            for number in range(60):
                await cache.add(f"seen:{number}", "v" * 200)
        long = "k" * 300  # so that none fits into what is left of the share
        assert await cache.add(f"add:{long}", "v", evictable=True)
        await cache.set(f"add:{long}", "longer")
        await cache.get_or_load(f"load:{long}", load, strict=True)
        assert await cache.get_many([f"add:{long}", f"load:{long}"]) == {
            f"add:{long}": "longer",
            f"load:{long}": "v",
        }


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
        assert [await say(f"SET {key} 1 NX EX 50") for key in "abc"] == ["OK"] * 3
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


async def flood(cache):
    """Write four times as much cache as fits, and read it, so that unread keys are evicted."""
    for number in range(130):
        await cache.set(f"page:{number}", "p" * 500)
        for _ in range(4):
            await cache.get(f"page:{number}")
        await trio.sleep(0.05)


@pytest.mark.swarm
@virtual()
async def test_each_call_writes_state_or_cache_unless_it_declares_the_other():
    async def load():
        return 1

    async with memory_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        calls = {
            "set": lambda key, **more: cache.set(key, 1, **more),
            "set_many": lambda key, **more: cache.set_many({key: 1}, **more),
            "get_or_load": lambda key, **more: cache.get_or_load(key, load, **more),
            "add": lambda key, **more: cache.add(key, 1, **more),
            "add_many": lambda key, **more: cache.add_many({key: 1}, **more),
            "replace": lambda key, **more: cache.replace(key, 1, **more),
            "update": lambda key, **more: cache.update(key, lambda _: 1, **more),
            "incr": cache.incr,
            "decr": cache.decr,
            "incr_many": lambda key, **more: cache.incr_many({key: 1}, **more),
        }
        expected = {}
        for name, call in calls.items():
            for evictable in (None, True, False):
                key = f"{name}:{evictable}"
                if name == "replace":
                    await cache.set(key, 0)
                await call(key, evictable=evictable)
                is_plain = name in ("set", "set_many", "get_or_load")
                expected[key] = not (is_plain if evictable is None else evictable)
        for evictable in (None, True):
            await cache.add(key := f"overwritten:{evictable}", "processing")
            await cache.set(key, "r" * 500, evictable=evictable)
            expected[key] = not evictable
        await flood(cache)
        assert {key: await cache.exists(key) for key in expected} == expected


@pytest.mark.swarm
@pytest.mark.parametrize("database", [0, 1])
@pytest.mark.parametrize("is_declared", [False, True])
@virtual()
async def test_a_flood_of_set_nx_is_refused_unless_its_database_is_a_cache(database, is_declared):
    options = SMALL | {"resp_evict": (database,) if is_declared else (5,)}
    async with redis_cluster(1, **options) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        await cache.add("native", "lock")
        await say("SELECT 2")
        await say("SET job token NX EX 600")
        await say(f"SELECT {database}")
        answers = []
        for number in range(100):
            answers.append(str(await say(f"SET :1:session:{number} {'d' * 300} NX EX 1209600")))
            await trio.sleep(0.05)
        if is_declared:
            assert set(answers) == {"OK"}
        else:
            assert answers[-1].startswith("-OOM")
            assert f"database {database}, in keys that begin with ':1:session:'" in answers[-1]
            assert f"--resp-evict {database}" in answers[-1]
            keys = [f":1:session:{number}" for number in range(answers.count("OK"))]
            assert await say(f"EXISTS {' '.join(keys)}") == len(keys)
        status = await cache.control("status")
        assert bool(status["largest_state"]) != is_declared
        await say("SELECT 2")
        assert (await say("GET job"), await cache.get("native")) == (b"token", "lock")


@pytest.mark.swarm
@virtual()
async def test_a_pipeline_that_begins_with_a_plain_set_can_write_state():
    async with redis_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        for line in ("MULTI", "SET order 1000", "INCR order", "EXEC"):
            await say(line)
        await flood(cache)
        assert await say("INCR order") == 1002


@pytest.mark.swarm
@virtual()
async def test_counters_and_locks_do_not_wait_behind_registers_that_cannot_be_evicted():
    options = SMALL | {"tombstone_max_bytes": 0}
    async with redis_cluster(1, **options) as cluster, cluster.client(timeout=1) as cache:
        say = await talker(cluster)
        with pytest.raises(StoreFull, match="--tombstone-bytes-max"):  # noqa: PT012
            for number in range(200):
                await cache.add(f"title:{number}", "short", ttl=600, evictable=True)
        assert await cache.incr("attempts:" + "a" * 20, ttl=60) == 1
        assert await cache.add("lock:" + "a" * 20, "token", ttl=60)
        assert await say(f"SET redis:{'a' * 20} token NX EX 5") == "OK"


@pytest.mark.swarm
@virtual()
async def test_a_node_that_is_full_to_the_byte_still_counts_and_removes():
    async with redis_cluster(1, **SMALL, eviction="none") as cluster, cluster.client() as cache:
        say = await talker(cluster)
        await cache.set("preset", 127)
        for line in ("INCRBY n 127", "HSET h a 9 b 2", "SADD s 1 2", "SET flag 1", "SET rest x"):
            await say(line)
        for size in (900, 50):
            for number in range(30):
                await say(f"SET filler:{size}:{number} {'f' * size}")
        while isinstance(await say("APPEND rest x"), int):
            pass
        assert await cache.incr("preset") == 128
        lines = "INCR n", "HINCRBY h a 1", "DEL absent", "SREM s 1", "HDEL h b", "EXPIRE h 9"
        assert [await say(line) for line in lines] == [128, 10, 0, 1, 1, 1]
        for line in ("INCR new", "HINCRBY h new 1", "SADD s 3 4"):
            assert str(await say(line)).startswith("-OOM")
        assert await say("DEL flag absent") == 1


@pytest.mark.swarm
@pytest.mark.parametrize("large", [33_000, 0])
@virtual()
async def test_the_smallest_node_limits_the_counters(large):
    async with empty_cluster(1) as cluster:
        for name, limit in (("n1", large), ("n2", 22_000), ("n3", 22_000)):
            seeds = () if name == "n1" else ("n1",)
            options = SMALL | {"memory_max_bytes": limit}
            await cluster.start(name, seeds=seeds, bootstrap_expect=3, **options)
        await cluster.serving()
        await trio.sleep(2)
        async with cluster.only("n1") as cache:
            counters = await fill(cache)
            assert 0.75 < len(counters) * (128 + 10 + 34) / 22_000 <= 0.8
            await cache.set("page", "p" * 500, consistency="ALL")


@pytest.mark.swarm
@pytest.mark.parametrize("flags", [[], ["--overwrite"]])
@virtual()
async def test_a_backup_at_the_limit_for_counters_fits_a_node_of_the_same_size(tmp_path, flags):
    async with memory_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        counters = await fill(cache)
        assert (await run(cluster, "export", tmp_path / "keys")).code == 0
    async with memory_cluster(1, **SMALL) as cluster, cluster.client() as cache:
        assert (await run(cluster, "import", tmp_path / "keys", *flags)).code == 0
        assert await cache.get_many(counters) == counters

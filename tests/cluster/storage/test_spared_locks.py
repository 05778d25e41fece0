"""A full cache evicts unread results, and keeps its popular keys and all counters and locks."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import QUIET
from tests.cluster.storage.test_memory import metric
from tests.redis.port.talk import redis_cluster, talker

LIMIT = 40_000
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 2_000, **QUIET}
EXTEND = (
    b"if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('pexpire', KEYS[1], 9e5) end"
)
TAKE = (
    b"if redis.call('exists', KEYS[1]) == 1 then return 0 end "
    b"redis.call('set', KEYS[1], ARGV[1], 'PX', 9e5) return 1"
)


async def take_locks(cluster, cache):
    """Take and renew a lock in each way, and create counters; returns their keys."""
    say = await talker(cluster)
    for key in ("plain", "pexpire", "extended"):
        assert await say(f"SET {key} token NX PX 600000") == "OK"
    assert await say("PEXPIRE pexpire 900000") == 1
    assert [await say("SETNX old token"), await say("EXPIRE old 600")] == [1, 1]
    scripts = [b"EVAL", EXTEND, b"1", b"extended", b"token"], [b"EVAL", TAKE, b"1", b"lua", b"t"]
    assert await say.many(*scripts) == [1, 1]
    for key in ("added", "touched"):
        assert await cache.add(key, "worker 1", ttl=600)
    assert await cache.touch("touched", 900)
    await cache.set("count", 0)
    assert await cache.incr("count") == 1
    counted = await say.many([b"INCR", b"hits"], [b"EXPIRE", b"hits", b"600"])
    assert [*counted, await say("INCRBYFLOAT sum 2")] == [1, 1, b"2"]
    return [
        "plain",
        "pexpire",
        "extended",
        "old",
        "lua",
        "added",
        "touched",
        "count",
        "hits",
        "sum",
    ]


def loading(value):
    async def loader():
        return value

    return lambda cache, key: cache.get_or_load(key, loader, ttl=60)


async def add_page(cache, key):
    await cache.add(key, "p" * 1_000)


async def update_page(cache, key):
    await cache.update(key, lambda _: "p" * 1_000, ttl=60)


@pytest.mark.swarm
@pytest.mark.parametrize(
    ("write", "count"),
    [
        pytest.param(loading("p" * 1_000), 100, id="pages"),
        pytest.param(loading("0123456789abcdef"), 300, id="like leases"),
        pytest.param(loading(b"token"), 300, id="like tokens", marks=pytest.mark.nightly),
        pytest.param(add_page, 100, id="added pages", marks=pytest.mark.nightly),
        pytest.param(update_page, 100, id="updated pages", marks=pytest.mark.nightly),
    ],
)
@virtual()
async def test_unread_values_go_before_popular_keys_and_locks(write, count):
    sessions = [f"session:{number}" for number in range(10)]
    async with (
        redis_cluster(3, **OPTIONS) as cluster,
        cluster.client() as cache,
        cache.lock("report", ttl=600) as lock,
    ):
        locks = await take_locks(cluster, cache)
        await cache.set_many(dict.fromkeys(sessions, "s" * 200), ttl=86_400)
        for number in range(count):
            await write(cache, f"page:{number}")
            if number % 2:
                await cache.get_many(sessions, consistency="ALL")
            await trio.sleep(0.1)
        assert sum(await metric(cluster, "evicted_total")) > 50
        kept = [*sessions, *locks, f"{lock.name}:lock"]
        assert (await cache.get_many(kept)).keys() == set(kept)

"""`hypercache clear` deletes what it was asked to, says how much, and refuses what is unclear.

Exit codes besides 0: 2 (usage error).
"""

import json

import pytest

from actors.testing import virtual
from tests.cli.backups.test_backup import run
from tests.cli.kit.fake_shell import World
from tests.cluster.kit.memory_cluster import memory_cluster

KEYS = ["redis-db2:a", "redis-db2:b", "redis-db3:a", "report", "tmp:1", "tmp:2", "tmpl"]


async def left(cache):
    return sorted([key async for key in cache.keys("")])


@pytest.mark.slow
@virtual()
async def test_a_prefix_then_a_redis_database_then_all():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(KEYS, 1))

        ran = await run(cluster, "clear", "--prefix", "tmp:")
        assert (ran.code, ran.out) == (0, b"deleted 2 keys with the prefix tmp:\n")

        ran = await run(cluster, "clear", "--prefix", "redis-db3:", "--json")
        shown = {"prefix": "redis-db3:", "keys": 1, "redis_databases": {"3": 1}}
        assert json.loads(ran.out) == shown
        assert await left(cache) == ["redis-db2:a", "redis-db2:b", "report", "tmpl"]

        ran = await run(cluster, "clear", "--all")
        assert (ran.code, ran.out) == (0, b"deleted 4 keys (2 in Redis database 2)\n")
        assert "the ordered Redis databases" in ran.err
        assert await left(cache) == []


@pytest.mark.slow
@virtual()
async def test_any_prefix_also_cancels_a_running_load():
    async with memory_cluster(1) as cluster, cluster.client() as cache:

        async def load():
            ran = await run(cluster, "clear", "--prefix", "tmp", "--any-prefix")
            assert (ran.code, ran.out) == (0, b"deleted 3 keys with the prefix tmp\n")
            return "outdated"

        await cache.set_many(dict.fromkeys(KEYS, 1))
        await cache.get_or_load("tmp:3", load)
        assert await left(cache) == KEYS[:4]


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ([], "either --prefix TEXT, or --all"),
        (["--all", "--prefix", "a"], "either --prefix TEXT, or --all"),
        (["--prefix", ""], "--prefix is empty"),
        (["--prefix", "$''"], "--prefix is empty"),
        (["--prefix", "user:*"], "is not a pattern"),
        (["--prefix", "user:*:"], "is not a pattern"),
        (["--prefix", "re"], "--any-prefix"),
        (["--prefix", "user:1"], "separator"),
        (["--prefix", "redis-"], "Name one database"),
        (["--prefix", "redis-db16:"], "send it FLUSHDB"),
        (["--prefix", r"$'\xffordered:'"], "send it FLUSHDB"),
    ],
)
async def test_an_unclear_line_reaches_no_cluster(arguments, part):
    world = World()
    ran = await world.run("clear", *arguments)
    assert (ran.code, ran.out) == (2, b"")
    assert part in ran.err
    assert not world.cache.opened

"""Data commands do not claim success for keys that are in an ordered database."""

import json

import pytest

from actors.testing import virtual
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import call
from tests.cli.kit.fake_shell import FakeCache, World
from tests.cluster.kit.memory_cluster import memory_cluster

WHERE = "session:7 exists in database ordered 2"


@pytest.mark.slow
@virtual()
async def test_commands_say_where_the_key_is():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await call(cluster, ["set", "other", "x"])
        await call(cluster, ["set", "session:7", "mallory"], database=18)
        for line, code in {
            "set session:7 x": 2,
            "mset a=1 session:7=x": 2,
            "add session:7 x": 2,
            "replace session:7 x": 2,
            "incr session:7": 2,
            "touch session:7 --ttl 1": 2,
            "expire session:7 --ttl 1": 2,
            "get session:7": 1,
            "del session:7": 1,
            "clear --prefix session:": 1,
        }.items():
            ran = await run(cluster, *line.split())
            assert (ran.code, b"OK" in ran.out, WHERE in ran.err) == (code, False, True), line
            assert [key async for key in cache.keys("")] == [], line

        long_list = b"".join(b"%0900d\n" % number for number in range(20)) + b"session:7"
        await cache.set("session:7", "ada")
        ran = await run(cluster, "del", "-", stdin=long_list)
        assert (ran.code, ran.out, WHERE in ran.err) == (1, b"deleted 1 of 21 keys\n", True)

        for line in (
            "set session:7 x --unordered",
            "del session:7 --unordered",
            "clear --prefix session: --unordered",
            "set user:1 x",
            "del user:1",
            "clear --prefix user:",
        ):
            ran = await run(cluster, *line.split())
            assert (ran.code, ran.err) == (0, ""), line
        assert await call(cluster, ["get", "session:7"], database=18) == [b"mallory"]


@pytest.mark.slow
@virtual()
async def test_ring_names_the_owners_of_an_ordered_key():
    async with memory_cluster(5) as cluster:
        assert (await run(cluster, "ring", "jobs")).err == ""
        await call(cluster, ["rpush", "jobs", "x"], database=18)
        empty = await run(cluster, "export", "-", "--prefix", "jobs")
        assert "'ordered 0:jobs'" in empty.err
        statuses = json.loads((await run(cluster, "status", "--json")).out)["nodes"]
        holders = {each["node"] for each in statuses if each["logs"]}
        plain = await run(cluster, "ring", "jobs")
        assert {*plain.out.decode().rpartition(": ")[2].strip().split(", ")} != holders
        for name in "ordered 2:jobs", "redis-db18:jobs":
            line = (await run(cluster, "ring", name)).out.decode().splitlines()[-1]
            assert line.startswith("all keys of ordered 2 are in partition")
            assert {*line.rpartition(": ")[2].split(", ")} == holders
            assert plain.err.endswith(f"if you mean jobs at the ordered port: {line}\n")
        assert b"ordered 2:jobs" in (await run(cluster, "large-keys")).out
        assert b"redis-db18:jobs" in (await run(cluster, "large-keys", "--json")).out


async def test_an_unreadable_ordered_database_does_not_stop_a_write():
    class Unreadable(FakeCache):
        async def control(self, _topic, **_arguments):
            return {"databases": [{"database": 16, "error": "no quorum"}]}

    world = World(Unreadable())
    ran = await world.run("set", "k", "v")
    assert (ran.code, world.cache.data) == (0, {b"k": ("v", None)})
    assert "cannot check the ordered databases for these keys: no quorum" in ran.err

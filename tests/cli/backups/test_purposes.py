"""Imported keys are state or cache, as they were in their source."""

import json

import pytest

from actors.testing import virtual
from cluster.cli.backups.importing import record_of
from cluster.core.messages.operations import Purpose
from cluster.core.storage.protection import purpose_of
from tests.cli.backups.test_backup import bodies, run
from tests.cli.backups.test_from_redis import URL, Redis
from tests.cli.backups.test_restore import set_aside, states
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.port.talk import redis_cluster, talker

pytestmark = pytest.mark.slow

WRITTEN = {
    b"page": Purpose.CACHE,
    b"parts": Purpose.CACHE,
    b"title": Purpose.CACHE,
    b"seen": Purpose.REDIS_STATE,
    b"cart": Purpose.REDIS_STATE,
    b"hits": Purpose.REDIS_STATE,
    b"redis-db2:hits": Purpose.REDIS_STATE,
    b"order": Purpose.STATE,
    b"jobs": Purpose.STATE,
}


async def purposes(cluster, keys):
    return dict(zip(keys, await bodies(cluster, *keys, part=purpose_of), strict=True))


@pytest.mark.parametrize("name", ["backup.hc", "backup.jsonl"])
@pytest.mark.parametrize("flag", ["--skip-existing", "--overwrite"])
@virtual()
async def test_a_backup_keeps_the_purpose_of_each_key(tmp_path, name, flag):
    async with redis_cluster(1) as cluster, cluster.client() as cache:
        say = await talker(cluster)
        await cache.set_many({"page": 7, "parts": [b"a"]})
        await cache.add("title", "short", evictable=True)
        await say(f"SET seen {'x' * 500} NX")
        await say("HSET cart apple 2")
        for line in ("INCR hits", "SELECT 2", "INCR hits"):
            await say(line)
        await cache.add_many({"order": "x" * 500, "jobs": [b"a"]})
        assert await purposes(cluster, WRITTEN) == WRITTEN
        await run(cluster, "export", tmp_path / name)
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        if flag == "--overwrite":
            await cache.set_many(dict.fromkeys(WRITTEN, "newer"))
        assert (await run(cluster, "import", tmp_path / name, flag)).out == b"9 written\n"
        assert await purposes(cluster, WRITTEN) == WRITTEN


@virtual()
async def test_restore_keeps_the_purpose_of_each_key(tmp_path):
    records = {key.decode(): record_of(b"\1value", 0, each) for key, each in WRITTEN.items()}
    set_aside(tmp_path / "n1", [states(**records)], cluster="default")
    async with memory_cluster(1) as cluster:
        assert (await run(cluster, "restore", tmp_path / "n1")).code == 0
        assert await purposes(cluster, WRITTEN) == WRITTEN


@virtual()
async def test_only_collections_are_state_if_a_line_does_not_say():
    lines = [{"key": "text", "value": "7"}, {"key": "cart", "type": "set", "value": ["a"]}]
    async with memory_cluster(1) as cluster:
        await run(cluster, "import", "-", stdin="\n".join(map(json.dumps, lines)).encode())
        found = await bodies(cluster, b"text", b"cart", part=purpose_of)
    assert found == [Purpose.CACHE, Purpose.REDIS_STATE]


@virtual()
async def test_the_keys_of_redis_are_state_unless_their_database_is_declared(monkeypatch):
    keys = {b"k": (b"string", b"x" * 500, 86_400_000), b"h": (b"hash", [b"f", b"v"], -1)}
    Redis(monkeypatch, {1: keys, 11: keys})
    async with memory_cluster(1, resp_evict=(2, 11)) as cluster:
        assert (await run(cluster, "import", URL)).out == b"4 written\n"
        for database, purpose in ((1, Purpose.REDIS_STATE), (11, Purpose.CACHE)):
            names = [b"redis-db%d:%b" % (database, key) for key in keys]
            assert await bodies(cluster, *names, part=purpose_of) == [purpose] * 2

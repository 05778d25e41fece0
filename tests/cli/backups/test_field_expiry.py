"""Expiring hash fields in exports and imports, and an import after FLUSHALL."""

import json

import pytest
import trio

from actors.testing import virtual
from cluster.cli.backups.ordered_import import PieceSender
from cluster.redis.core.commands.answers import decoded
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import FAR_MS, SMALL, TASKS, call
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.redis.port.talk import redis_cluster, talker

pytestmark = pytest.mark.slow

FIELDS = TASKS[:400]
"""Several pieces."""


def setting(key, names, *options):
    return ["hsetex", key, *options, "fields", len(names), *(x for y in names for x in (y, y))]


async def times(cluster, key, names):
    (answer,) = await call(cluster, ["hpexpiretime", key, "fields", len(names), *names])
    return decoded(answer)


@pytest.mark.parametrize("name", ["backup.hc", "backup.jsonl"])
@virtual()
async def test_fields_come_back_with_their_expiries(tmp_path, name):
    async with memory_cluster(1, **SMALL) as cluster:
        await call(
            cluster,
            setting("large", FIELDS),
            setting("large", FIELDS[::2], "pxat", FAR_MS + 1),
            setting("small", ["soon"], "ex", 30),
            setting("small", ["far"], "pxat", FAR_MS),
            ["pexpireat", "small", FAR_MS + 7],
            setting("gone", ["soon"], "ex", 30),
            setting("plain", ["f"]),
        )
        assert (await run(cluster, "export", tmp_path / name)).out == b"4 keys\n"
        await call(cluster, ["flushdb"])
        await trio.sleep(31)
        ran = await run(cluster, "import", tmp_path / name)
        assert (ran.code, ran.out, ran.err) == (0, b"3 written, 1 expired\n", "")
        assert await times(cluster, "large", FIELDS) == [FAR_MS + 1, -1] * 200
        assert await times(cluster, "small", ["soon", "far"]) == [-2, FAR_MS]
        looks = ["dbsize"], ["hlen", "large"], ["ttl", "large"], ["pexpiretime", "small"]
        assert await call(cluster, *looks) == [3, len(FIELDS), -1, FAR_MS + 7]
        assert await call(cluster, ["hget", "large", FIELDS[2]]) == [FIELDS[2].encode()]


@virtual()
async def test_fields_may_expire_between_the_pieces_of_an_import(tmp_path, monkeypatch):
    async def slowly_and_twice(sender, database, pieces, store=PieceSender._store):
        await trio.sleep(12)
        if not pieces[0].is_last:
            await store(sender, database, pieces)
        return await store(sender, database, pieces)

    async with memory_cluster(1, **SMALL) as cluster:
        await call(cluster, setting("h", FIELDS, "ex", 20), setting("h", ["kept"]))
        await run(cluster, "export", tmp_path / "backup.hc")
        await call(cluster, ["flushdb"])
        monkeypatch.setattr(PieceSender, "_store", slowly_and_twice)
        ran = await run(cluster, "import", tmp_path / "backup.hc")
        assert (ran.code, ran.out, ran.err) == (0, b"1 written\n", "")
        assert await call(cluster, ["dbsize"], ["hlen", "h"], ["hexists", "h", "kept"]) == [1, 1, 1]


@virtual()
async def test_json_lines_take_the_expiry_of_a_field_as_they_take_that_of_a_key(tmp_path):
    rows = [["a", "1", "2096-10-02T07:06:40Z"], ["b", "2"], ["c", "3", None]]
    lines = [
        {"database": 16, "key": "h", "type": "hash", "value": rows},
        {"database": 0, "key": "h", "type": "hash", "value": rows},
        *(
            {"database": 16, "key": "bad", "type": "hash", "value": [["a", "1", *rest], rows[0]]}
            for rest in (["soon"], [-1], [10**11], [None, "more"])
        ),
    ]
    (file := tmp_path / "keys.jsonl").write_text("\n".join(map(json.dumps, lines)))
    async with memory_cluster(1) as cluster:
        ran = await run(cluster, "import", file)
        assert (ran.code, ran.out) == (1, b"1 written, 5 left out\n")
        assert "line 2 is skipped: fields can expire only in an ordered" in ran.err
        assert await times(cluster, "h", "abc") == [FAR_MS, -1, -1]


@pytest.mark.parametrize("name", ["backup.hc", "backup.jsonl"])
@virtual()
async def test_the_scripts_that_survive_flushall_do_not_fail_an_import(tmp_path, name):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say("SCRIPT LOAD return(1)")
        await say("SET k v")
        assert (await run(cluster, "export", tmp_path / name)).out == b"2 keys\n"
        await say("FLUSHALL")
        ran = await run(cluster, "import", tmp_path / name)
        assert (ran.code, ran.out, ran.err) == (0, b"2 written\n", "")
        assert await say("GET k") == b"v"

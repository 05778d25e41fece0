"""OBJECT answers alike in both kinds of database, in transactions and in scripts."""

import pytest

from actors.testing import virtual
from cluster.redis.core.commands.answers import Problem
from tests.redis.port.talk import redis_cluster, talker

ENCODINGS = {
    "SET k 12": b"int",
    f"SET k {'x' * 44}": b"embstr",
    f"SET k {'x' * 45}": b"raw",
    "RPUSH k a": b"listpack",
    f"RPUSH k {'x' * 9000}": b"quicklist",
    "SADD k 1 2": b"intset",
    "SADD k 1 a": b"listpack",
    f"HSET k a {'x' * 65}": b"hashtable",
    f"ZADD k 1 {'x' * 65}": b"skiplist",
    "DEL k": None,
}


async def in_every_way(say, subcommand):
    """Return the answer for the key `k`, which must be the same alone, in a script and in MULTI."""
    words = [b"OBJECT", subcommand, b"k"]
    script = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"1", b"k", *words]
    alone, scripted, _, _, (queued,) = await say.many(words, script, [b"MULTI"], words, [b"EXEC"])
    assert alone == scripted == queued
    return alone


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@virtual()
async def test_the_answers(database):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say(f"SELECT {database}")
        for line, encoding in ENCODINGS.items():
            await say("DEL k")
            await say(line)
            assert await in_every_way(say, b"ENCODING") == encoding
        assert await in_every_way(say, b"IDLETIME") is None
        await say("SET k v")
        assert await in_every_way(say, b"REFCOUNT") == 1
        assert isinstance(await in_every_way(say, b"IDLETIME"), Problem)
        assert (await say("OBJECT ENCODING")).startswith("-ERR wrong number of arguments")
        assert b"OBJECT ENCODING key" in await say("OBJECT HELP")

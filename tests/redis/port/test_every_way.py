"""One table of commands gets the same answers and refusals, however they are sent."""

import json
from contextlib import asynccontextmanager
from itertools import groupby
from operator import itemgetter

import pytest

from actors.testing import virtual
from chaos.clients.redis.link import ErrorReply
from cluster.core.identity.proofs import digest_of
from cluster.redis.core.commands.table import COMMANDS, FUNCTIONS, plan_of
from tests.gateway.kit.identities import rules
from tests.redis.port.ports import ports, say

TABLE = """
r  GET own:t                            = null
w  SET own:t 1                          = "OK"
rw SET own:t 2 NX                       = null
rw SET own:t 3 xx GET                   = "1"
w  SET own:t 3 EX 0                     = "-ERR invalid expire time in 'set' command"
w  SETEX own:t 100 4                    = "OK"
w  PSETEX own:t 100000 5                = "OK"
w  SET own:t NX EX 100                  = "OK"
rw SET own:t 6 KEEPTTL                  = "OK"
rw PERSIST own:t                        = 1
r  TTL own:t                            = -1
r  PTTL own:t                           = -1
rw SETNX own:t 7                        = 0
rw GETSET own:t 8                       = "6"
rw INCR own:t                           = 9
rw DECR own:t                           = 8
rw INCRBY own:t 5                       = 13
rw DECRBY own:t 3                       = 10
rw INCRBYFLOAT own:t 0.5                = "10.5"
rw INCR own:t                           = "-ERR value is not an integer or out of range"
rw APPEND own:t x                       = 5
rw SETRANGE own:t 0 ab                  = 5
r  STRLEN own:t                         = 5
r  GETRANGE own:t 0 1                   = "ab"
r  SUBSTR own:t 2 -1                    = ".5x"
rw EXPIRE own:t 100 XX                  = 0
rw PEXPIRE own:t 100000                 = 1
rw EXPIREAT own:t 4000000000            = 1
r  PEXPIRETIME own:t                    = 4000000000000
rw PEXPIREAT own:t 4000000001000        = 1
r  EXPIRETIME own:t                     = 4000000001
rw GETEX own:t PERSIST                  = "ab.5x"
rw GETDEL own:t                         = "ab.5x"
r  EXISTS own:t                         = 0
w  MSET own:t m                         = "OK"
r  MGET own:t                           = ["m"]
r  TOUCH own:t                          = 1
rw DEL own:t                            = 1
rw UNLINK own:t                         = 0
rw PFADD own:p a b a                    = 1
rw PFADD own:p b                        = 0
r  PFCOUNT own:p                        = 2
rw SETBIT own:b 9 1                     = 0
r  GETBIT own:b 9                       = 1
r  BITCOUNT own:b                       = 1
r  BITPOS own:b 1                       = 9
rw BITFIELD own:b INCRBY u8 #1 1        = [65]
r  BITFIELD_RO own:b GET u16 0          = [65]
rw DEL own:p                            = 1
rw LPUSHX own:l a                       = 0
rw LPUSH own:l b a                      = 2
rw RPUSH own:l c d                      = 4
rw RPUSHX own:l e                       = 5
r  TYPE own:l                           = "list"
r  GET own:l = "-WRONGTYPE Operation against a key holding the wrong kind of value"
r  MGET own:l                           = [null]
rw LPOP own:l                           = "a"
rw RPOP own:l 1                         = ["e"]
rw LSET own:l 0 x                       = "OK"
rw LINSERT own:l AFTER x y              = 4
rw LREM own:l 0 c                       = 1
rw LTRIM own:l 1 -1                     = "OK"
r  LLEN own:l                           = 2
r  LINDEX own:l 0                       = "y"
r  LPOS own:l d                         = 1
r  LRANGE own:l 0 -1                    = ["y", "d"]
rw HSET own:h a 1                       = 1
rw HMSET own:h b 2                      = "OK"
rw HSETNX own:h a 3                     = 0
rw HDEL own:h b c                       = 1
rw HSET own:h d 4                       = 1
rw HGETDEL own:h FIELDS 2 d b           = ["4", null]
rw HINCRBY own:h a 2                    = 3
rw HINCRBYFLOAT own:h a 0.5             = "3.5"
r  HGET own:h a                         = "3.5"
r  HMGET own:h b a                      = [null, "3.5"]
r  HGETALL own:h                        = ["a", "3.5"]
r  HEXISTS own:h b                      = 0
r  HKEYS own:h                          = ["a"]
r  HVALS own:h                          = ["3.5"]
r  HLEN own:h                           = 1
r  HSTRLEN own:h a                      = 3
r  HRANDFIELD own:h                     = "a"
r  HSCAN own:h 0                        = ["0", ["a", "3.5"]]
rw SADD own:s a b                       = 2
rw SREM own:s b                         = 1
r  SMEMBERS own:s                       = ["a"]
r  SISMEMBER own:s a                    = 1
r  SMISMEMBER own:s a b                 = [1, 0]
r  SRANDMEMBER own:s -2                 = ["a", "a"]
r  SSCAN own:s 0                        = ["0", ["a"]]
r  SUNION own:s                         = ["a"]
r  SINTER own:s                         = ["a"]
r  SDIFF own:s                          = ["a"]
rw SPOP own:s                           = "a"
r  SCARD own:s                          = 0
rw ZADD own:z 1 a 2 b 3 c 4 d 5 e 6 f 7 g = 7
rw ZINCRBY own:z 0.5 a                  = "1.5"
r  ZSCORE own:z a                       = "1.5"
r  ZMSCORE own:z x b                    = [null, "2"]
r  ZCOUNT own:z (2 4                    = 2
r  ZRANK own:z b                        = 1
r  ZREVRANK own:z b                     = 5
r  ZRANGE own:z 1 1 WITHSCORES          = ["b", "2"]
r  ZREVRANGE own:z 0 0                  = ["g"]
r  ZRANGEBYSCORE own:z 2 3              = ["b", "c"]
r  ZREVRANGEBYSCORE own:z 3 2           = ["c", "b"]
rw ZPOPMIN own:z                        = ["a", "1.5"]
rw ZPOPMAX own:z 2                      = ["g", "7", "f", "6"]
rw ZREM own:z b                         = 1
rw ZREMRANGEBYRANK own:z 0 0            = 1
rw ZREMRANGEBYSCORE own:z 4 4           = 1
r  ZLEXCOUNT own:z - +                  = 1
r  ZRANGEBYLEX own:z [e +               = ["e"]
r  ZREVRANGEBYLEX own:z + [e            = ["e"]
r  ZRANDMEMBER own:z                    = "e"
r  ZSCAN own:z 0                        = ["0", ["e", "5"]]
rw ZREMRANGEBYLEX own:z - +             = 1
r  ZCARD own:z                          = 0
"""
"""One history: the scopes that each command needs, its words, and its answer."""
ROWS = [line.split(" = ") for line in TABLE.strip().splitlines()]
SCOPES = [head.split()[0] for head, _ in ROWS]
WORDS = [head.split()[1:] for head, _ in ROWS]
ANSWERS = [json.loads(answer) for _, answer in ROWS]

PREFIXES = {"inside": ["own:", "redis-db16:own:"], "outside": ["x:", "redis-db16:x:"]}
LIMITED = "".join(
    f'[[token]]\nid = "{name}"\nsha256 = "{digest_of(name).hex()}"\nscopes = ["read", "write"]\n'
    f"key_prefixes = {json.dumps(prefixes)}\n"
    for name, prefixes in PREFIXES.items()
)


async def alone(link):
    return [(await link.ask([words], 60))[0] for words in WORDS]


async def in_a_pipeline(link):
    return await link.ask(WORDS, 60)


async def each_in_multi(link):
    """Return each command's answer from its own EXEC, or the error that kept it from queueing."""
    found = await link.ask([each for words in WORDS for each in (["MULTI"], words, ["EXEC"])], 60)
    pairs = zip(found[1::3], found[2::3], strict=True)
    return [done[0] if noted == "QUEUED" else noted for noted, done in pairs]


async def all_in_multi(link):
    """Return the answers of one EXEC per key; if that fails, those from queueing the commands."""
    found = []
    for _, on_key in groupby(WORDS, itemgetter(1)):
        _, *noted, done = await link.ask([["MULTI"], *on_key, ["EXEC"]], 60)
        found += done if isinstance(done, list) else noted
    return found


async def in_scripts(link):
    source = "return redis.pcall(unpack(ARGV))"
    scripts = [
        ["EVAL_RO" if scopes == "r" else "EVAL", source, 1, words[1], *words]
        for scopes, words in zip(SCOPES, WORDS, strict=True)
    ]
    return await link.ask(scripts, 60)


in_every_way = pytest.mark.parametrize(
    "way", [alone, in_a_pipeline, each_in_multi, all_in_multi, in_scripts]
)
in_both_databases = pytest.mark.parametrize("database", [0, 16])


@asynccontextmanager
async def selected(nodes, database):
    async with ports(nodes) as (cluster, connect):
        link = await connect("n1")
        assert await say(link, f"SELECT {database}") == "OK"
        yield cluster, link


async def answers(way, link):
    return [f"-{each.text}" if isinstance(each, ErrorReply) else each for each in await way(link)]


def test_the_table_has_every_command_on_a_key():
    assert {words[0].lower().encode() for words in WORDS} == FUNCTIONS.keys()


@pytest.mark.slow
@in_every_way
@in_both_databases
@virtual()
async def test_the_answers_are_the_same(way, database):
    async with selected(3, database) as (_, link):
        assert await answers(way, link) == ANSWERS


@pytest.mark.slow
@in_every_way
@in_both_databases
@virtual()
async def test_limited_tokens_are_refused_the_same_commands(way, database):
    async with selected(1, database) as (cluster, link):
        cluster["n1"].node.control.access_control.authority.put_in_force(rules(more=LIMITED))

        async def check(token, allowed):
            """Check that only commands with exactly the scopes `allowed` pass; None: none do."""
            assert await say(link, f"AUTH {token}") == "OK"
            refused = [str(each).startswith("-NOPERM") for each in await answers(way, link)]
            assert refused == [scopes != allowed for scopes in SCOPES], token

        await check("outside", None)
        await check("reader", "r")
        assert await say(link, "AUTH inside", "DBSIZE") == 0
        assert await answers(way, link) == ANSWERS
        await check("writer", None if way is in_scripts else "w")  # any script can read


@pytest.mark.slow
@in_both_databases
@virtual()
async def test_a_script_that_handles_a_limit_keeps_its_writes_before_an_own_error(database):
    source = "redis.call('incr', KEYS[1]) pcall(string.rep, 'x', 1e9) return {err = 'MINE no'}"
    script, own = ["EVAL", source, 1, "k"], ErrorReply("MINE no")
    async with selected(1, database) as (_, link):
        found = await link.ask([script, ["MULTI"], script, ["EXEC"], ["GET", "k"]], 60)
    assert found == [own, "OK", "QUEUED", [own], "2"]


@pytest.mark.parametrize(
    ("line", "kind", "scopes", "keys", "channels"),
    [
        ("mset a 1 b 2", "REPLACE", "w", "ab", ""),
        ("set a 1 nx get", "TAKE", "rw", "a", ""),
        ("zunionstore a 2 b c weights 1 2", "STEP", "rw", "abc", ""),
        ("evalsha name 2 a b c", "SCRIPT", "rw", "ab", ""),
        ("eval_ro source 2 a", "SCRIPT", "r", "", ""),
        ("memory usage a", "READ", "r", "a", ""),
        ("flushall", "STEP", "w", "", ""),
        ("watch a b", "OTHER", "r", "ab", ""),
        ("publish a b", "OTHER", "w", "", "a"),
        ("psubscribe a b", "OTHER", "r", "", "ab"),
        ("pubsub numsub a", "OTHER", "r", "", "a"),
        ("echo a", "OTHER", "", "", ""),
    ],
)
def test_the_plans_of_other_commands(line, kind, scopes, keys, channels):
    """Each letter is one scope (read, write), one key or one channel."""
    plan = plan_of(COMMANDS[line.split()[0]], line.encode().split())
    assert (plan.kind.name, {each.value[0] for each in plan.scopes}) == (kind, set(scopes))
    assert (b"".join(plan.keys), b"".join(plan.channels)) == (keys.encode(), channels.encode())

"""Transactions, watches and subscriptions of all clients share the memory of one budget."""

from actors.testing import virtual
from cluster.gateway.redis import connection, parsing
from cluster.gateway.redis.transactions import commands
from tests.gateway.redis.talk import redis_cluster, services_of, talker

SMALL = {"client_memory_max_bytes": 100_000, "value_max_bytes": 20_000}
VALUE = bytes(10_000)
DISCARDED = f"-EXECABORT Transaction discarded because of: {commands.NO_ROOM}"


async def queue(say, key, count):
    assert await say("MULTI") == "OK"
    for _ in range(count):
        assert await say("SET", key, VALUE) == "QUEUED"


def metric(cluster, name, *labels):
    family = cluster["n1"].node.registry.find(f"hypercache_dist_client_memory_{name}")
    return family.labels(*labels).value


@virtual()
async def test_the_largest_transaction_makes_room_and_does_nothing():
    async with redis_cluster(1, **SMALL) as cluster:
        large, small = await talker(cluster), await talker(cluster)
        await queue(large, b"large", 7)
        assert 70_000 < metric(cluster, "bytes") < metric(cluster, "limit_bytes") == 100_000
        await queue(small, b"small", 4)
        assert await large("SET late 1") == "QUEUED"
        assert [await large("EXEC"), await small("EXEC")] == [DISCARDED, ["OK"] * 4]
        assert await large("EXISTS large late") == 0
        assert (metric(cluster, "bytes"), metric(cluster, "losses_total", "transaction")) == (0, 1)


@virtual()
async def test_a_transaction_beyond_the_budget_is_discarded_and_the_next_one_runs():
    async with redis_cluster(1, **SMALL) as cluster:
        say = await talker(cluster)
        await say("SELECT 16")
        await queue(say, b"key", 12)
        assert [await say("EXEC"), await say("EXISTS key")] == [DISCARDED, 0]
        await queue(say, b"key", 8)
        assert await say("EXEC") == ["OK"] * 8
        assert await say("RPUSH list", *[VALUE] * 11) == f"-{parsing.NO_ROOM}"
        assert metric(cluster, "bytes") == 0


@virtual()
async def test_a_client_that_has_lost_its_watch_executes_nothing():
    async with redis_cluster(1, **SMALL) as cluster:
        watcher, other = await talker(cluster), await talker(cluster)
        keys = [b"%d" % number for number in range(30)]
        assert await watcher("WATCH", *keys) == f"-{commands.NO_ROOM_TO_WATCH}"
        await watcher("UNWATCH")
        assert await watcher("WATCH", *keys[:20]) == "OK"
        await queue(other, b"other", 3)
        await queue(watcher, b"key", 1)
        assert [await watcher("EXEC"), await watcher("EXISTS key")] == [None, 0]


@virtual()
async def test_subscriptions_count_until_their_client_leaves():
    async with redis_cluster(1, **SMALL) as cluster:
        say = await talker(cluster)
        for count in (1, 2, 3):
            assert (await say("PSUBSCRIBE", b"%d*" % count))[-1] == count
        assert await say("PSUBSCRIBE 4*") == f"-{connection.NO_ROOM_TO_LISTEN}"
        assert (await say("PUNSUBSCRIBE 1*"))[-1] == 2
        assert (await say("PSUBSCRIBE 4*"))[-1] == 3
        await say("RESET")
        assert services_of(cluster).access_control.kept.size == 0


@virtual()
async def test_the_budget_is_what_the_records_leave():
    async with redis_cluster(1, memory_max_bytes=64 << 20) as cluster:
        assert metric(cluster, "limit_bytes") == 152 << 20
        await (await talker(cluster))("SET key", bytes(800_000))
        assert 1_100_000 < (152 << 20) - metric(cluster, "limit_bytes") < 1_101_000

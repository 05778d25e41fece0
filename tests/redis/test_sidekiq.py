"""The commands of Sidekiq 7.3, which speaks only RESP3. `tests/redis/applications` runs 6.4."""

from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.config.redis_ports import PortKind
from tests.redis.port.talk import ORDERED_PORT, redis_cluster, talker

TAKE_DUE_JOB = b"""
local due = redis.call("zrange", KEYS[1], "-inf", ARGV[1], "byscore", "limit", 0, 1)[1]
if due then redis.call("zrem", KEYS[1], due) end
return due
"""
BUCKETS = 26


@asynccontextmanager
async def worker_and_web():
    """Yield the connections of a worker and of the web pages, which are at different nodes."""
    async with redis_cluster(2, resp_redeliver="all", **ORDERED_PORT) as cluster:
        worker = await talker(cluster, "n1", PortKind.ORDERED)
        web = await talker(cluster, "n2", PortKind.ORDERED)
        for each in (worker, web):
            assert (await each("HELLO 3"))[b"proto"] == 3
        yield worker, web


async def pipeline(say, *lines):
    return await say.many(*(line.encode().split() for line in lines))


async def transaction(say, *lines):
    *_, answers = await pipeline(say, "MULTI", *lines, "EXEC")
    return answers


@pytest.mark.slow
@virtual()
async def test_a_worker_starts_beats_and_gets_a_signal():
    async def beat():
        return await transaction(
            worker,
            "SADD processes host:1",
            "EXISTS host:1",
            "HSET host:1 info {} busy 1 quiet false",
            "EXPIRE host:1 60",
            "RPOP host:1-signals",
        )

    async with worker_and_web() as (worker, web):
        info = (await worker("INFO")).splitlines()
        assert b"maxmemory_policy:noeviction" in info
        assert any(line.startswith(b"redis_version:7.") for line in info)
        assert await worker("SET process_cleanup 1 NX EX 60") == "OK"
        assert await web("SET process_cleanup 1 NX EX 60") is None
        work = ("UNLINK host:1:work", "HSET host:1:work thread {}", "EXPIRE host:1:work 60")
        assert await transaction(worker, *work) == [0, 1, 1]
        assert await beat() == [1, 0, 3, 1, None]

        assert await web("SSCAN processes 0") == [b"0", [b"host:1"]]
        assert await web("HGETALL host:1:work") == {b"thread": b"{}"}
        await transaction(web, "LPUSH host:1-signals TSTP", "EXPIRE host:1-signals 60")
        assert await beat() == [0, 1, 0, 1, b"TSTP"]


@virtual()
async def test_heartbeats_add_up_the_metrics_of_a_minute():
    async def store_metrics():
        return await pipeline(
            worker,
            "BITFIELD Mail-29-12:48 OVERFLOW SAT INCRBY u16 #0 40000 INCRBY u16 #3 7",
            "EXPIRE Mail-29-12:48 28800",
            "HINCRBY j|20261229|12:48 Mail|p 40007",
            "EXPIRE j|20261229|12:48 28800",
        )

    async with worker_and_web() as (worker, web):
        assert await store_metrics() == [[40000, 7], 1, 40007, 1]
        assert await store_metrics() == [[65535, 14], 1, 80014, 1]

        buckets = " ".join(f"GET u16 #{number}" for number in range(BUCKETS))
        assert await pipeline(
            web,
            f"BITFIELD_RO Mail-29-12:48 {buckets}",
            f"BITFIELD_RO Mail-29-12:47 {buckets}",
            "HMGET j|20261229|12:48 Mail|p Mail|f",
        ) == [[65535, 0, 0, 14, *[0] * (BUCKETS - 4)], [0] * BUCKETS, [b"80014", None]]


@pytest.mark.slow
@virtual()
async def test_a_job_is_scheduled_runs_and_ends_among_the_dead():
    async with worker_and_web() as (worker, web):
        assert await web("ZADD schedule 100.5 early 200.5 late") == 2
        digest = (await worker("SCRIPT LOAD", TAKE_DUE_JOB)).decode()
        assert await worker(f"EVALSHA {digest} 1 schedule 150.25") == b"early"
        assert await worker(f"EVALSHA {digest} 1 schedule 150.25") is None
        assert await pipeline(worker, "SADD queues default", "LPUSH queue:default early") == [1, 1]
        assert await worker("BRPOP queue:mail queue:default 2") == [b"queue:default", b"early"]
        assert await worker("BRPOP queue:mail queue:default 2") is None

        bury = ("ZADD dead 160.5 early", "ZREMRANGEBYSCORE dead -inf 60")
        assert await transaction(worker, *bury, "ZREMRANGEBYRANK dead 0 -10000") == [1, 0, 0]
        page = ("ZCARD dead", "ZRANGE dead 0 24 REV withscores")
        assert await transaction(web, *page) == [1, [[b"early", 160.5]]]
        assert await web("ZPOPMIN schedule 1") == [[b"late", 200.5]]

        await trio.sleep(15)  # longer than nodes wait before they put a job back
        assert await web("LLEN queue:default") == 0

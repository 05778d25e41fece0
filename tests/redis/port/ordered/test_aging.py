"""What reads, backups, expiry and a full queue cost in writes and memory."""

import sys

import pytest
import trio

from actors.testing import virtual
from tests.redis.core.ordered.kit.calm import note_entries
from tests.redis.port.ordered.kit import ask, log_at, ordered
from tests.redis.port.ports import say


async def store(link, *options, count=100):
    await link.ask([["SET", key, "x" * 1000, *options] for key in range(count)], 60)


@pytest.mark.slow
@virtual()
async def test_reads_write_nothing():
    def written():
        name = "hypercache_dist_journal_written_bytes_total"
        indexes = [log_at(cluster, node).last.index for node in cluster.names]
        return sum(cluster[node].counter(name) for node in cluster.names), indexes

    async with ordered(data_dir="disk") as (cluster, connect):
        links = [await connect(node) for node in cluster.names]
        for link in links:  # the first batch of a node is always committed
            await say(link, "SET key " + "x" * 5000)
        await trio.sleep(1)
        bytes_before, indexes_before = written()
        for link in links * 5:
            assert await say(link, "STRLEN key") == 5000
        await trio.sleep(1)
        size_bytes, indexes = written()
        assert size_bytes - bytes_before < 5000, "only signs of life"
        assert indexes == indexes_before


@pytest.mark.slow
@virtual()
async def test_an_export_repeats_its_last_answer_after_a_flush():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await store(link, count=1500)
        await trio.sleep(1)
        last = await cluster.ask("n1", "ordered_export", database=16)
        while last["cursor"]:
            request = {"database": 16, "export": last["export"], "cursor": last["cursor"]}
            last = await cluster.ask("n1", "ordered_export", **request)
        await say(link, "FLUSHDB")
        await trio.sleep(4)
        assert await cluster.ask("n1", "ordered_export", **request) == last


@pytest.mark.slow
@virtual()
async def test_mass_expiry_frees_all_rows_in_small_commits(monkeypatch):
    async with ordered(1) as (cluster, connect):
        await store(await connect("n1"), "EX", 15, count=2000)
        await trio.sleep(14)
        sizes = note_entries(monkeypatch)
        await trio.sleep(10)
        assert log_at(cluster, "n1").table.row_count < 10
        assert max(sizes) < 100_000


@pytest.mark.slow
@virtual()
async def test_workers_have_a_reserve_where_producers_are_refused():
    async def repeat_until_refused(command, size):
        """Send `command(count)` with a value of this size; returns how many passed before OOM."""
        for count in range(200):
            if hasattr(answer := await ask(link, *command(count), "x" * size), "text"):
                assert answer.text.startswith("OOM")
                return count
            await trio.sleep(0.3)
        raise AssertionError("it was never refused")

    write_first = "redis.call('expire', 'q', 9999) redis.call('set', 'k' .. ARGV[1], ARGV[2])"
    enqueue = "redis.call('hset', 'jobs', 1, 2) redis.call('rpush', 'q', 1)"
    async with ordered(1, memory_max_bytes=500_000, value_max_bytes=30_000) as (_, connect):
        link = await connect("n1")
        assert await say(link, "XGROUP CREATE s first $ MKSTREAM") == "OK"
        for _ in range(4):
            await repeat_until_refused(lambda _: ["RPUSH", "q"], 20_000)
            await trio.sleep(4)
        assert "OOM" in (await ask(link, "EVAL", enqueue, 0)).text
        assert "OOM" in (await say(link, "MULTI", "HSET jobs 1 2", "LPUSH q 1", "EXEC")).text
        assert await say(link, "EXISTS jobs") == 0
        assert await say(link, "SADD workers a") == 1
        assert await say(link, "MULTI", "SREM workers a", "LPUSH back a", "EXEC") == [1, 1]
        assert 15 < await repeat_until_refused(lambda key: ["SET", key], 1000) < 40
        assert "OOM" in (await say(link, "SET small 1")).text
        assert await repeat_until_refused(lambda x: ["EVAL", write_first, 0, x], 1000) < 7
        assert "BUSYGROUP" in (await say(link, "XGROUP CREATE s first $")).text
        assert await say(link, "XGROUP DESTROY s first") == 1
        assert await say(link, "BLMOVE q running LEFT LEFT 1") == "x" * 20_000


@pytest.mark.slow
@virtual()
async def test_the_workers_of_a_full_queue_can_use_locks_counters_and_the_cache():
    options = {"memory_max_bytes": 500_000, "value_max_bytes": 30_000}
    async with ordered(**options) as (cluster, connect), cluster.client() as cache:
        link = await connect("n1")
        for command in ("RPUSH", "APPEND"):  # the second uses up the workers' reserve
            while not hasattr(await ask(link, command, command, "x" * 4_000), "text"):  # noqa: ASYNC110 - virtual time
                await trio.sleep(0.2)
        assert await say(link, "LLEN RPUSH") > 90
        findings = (await cluster.ask("n1", "overview"))["findings"]
        memory = next(x for x in findings if x["check"] == "there is memory for all values")
        assert "queues of the ordered databases drain" in memory["advice"]
        for task in range(100):
            async with cache.lock(f"order {task}"):
                await cache.set(f"page {task}", "p" * 1_000, ttl=60)
                assert await cache.incr(f"attempts {task % 10}", ttl=60) == task // 10 + 1


@virtual()
async def test_scripts_that_lack_the_extra_are_counted(monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa", None)
    async with ordered(1) as (cluster, connect):
        for database, line in (0, "EVAL return 1 k"), (16, "EVAL return 0"), (16, "SCRIPT LOAD x"):
            assert "extra `lua`" in (await say(await connect("n1", database), line)).text
        assert cluster["n1"].counter("hypercache_dist_scripts_without_lua_total") == 3

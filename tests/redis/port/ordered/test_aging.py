"""What reads, backups, expiry and a full queue cost in writes and memory."""

import sys

import pytest
import trio

from actors.testing import virtual
from cluster.redis.core.ordered.leading import checkpoints, space
from cluster.redis.core.ordered.storing import DatabaseStore
from cluster.redis.messages import ReadHead, ReadPages
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ordered.test_leaders import at, pages_at
from tests.redis.port.ports import say


async def store(link, *options, count=100):
    await link.ask([["SET", key, "x" * 1000, *options] for key in range(count)], 60)


@pytest.mark.slow
@virtual()
async def test_reads_write_nothing():
    def written():
        name = "hypercache_dist_journal_written_bytes_total"
        return sum(cluster[node].counter(name) for node in cluster.names)

    async with ordered(data_dir="disk") as (cluster, connect):
        links = [await connect(node) for node in cluster.names]
        for link in links:  # the first batch of a node is always committed
            await say(link, "SET key " + "x" * 5000)
        await trio.sleep(1)
        before = written()
        for link in links * 5:
            assert await say(link, "STRLEN key") == 5000
        await trio.sleep(1)
        assert written() - before < 5000, "not one copy of the head; only signs of life"


@pytest.mark.slow
@virtual()
async def test_a_backup_keeps_the_pages_of_its_commit_and_only_until_it_ends():
    """Of two backups, "a" ends by a request with `keep_s=0`, and "given up" by running out."""

    async def pages_after_changes():
        for _ in range(2):
            await store(link)
            await trio.sleep(3)
        return {*await pages_at(cluster, "n1")}

    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        first = await pages_after_changes()
        root = (await at(cluster, "n1", "ordered", ReadHead(16, keep_s=60, backup="a"))).root
        second = await pages_after_changes() - first
        await at(cluster, "n1", "ordered", ReadHead(16, keep_s=20, backup="given up"))
        held = await pages_after_changes()
        assert held > first | second
        assert len(held) < 3.3 * len(first), "about three trees: two backups and the present one"
        await at(cluster, "n1", "ordered", ReadHead(16, keep_s=0, backup="a", root=root))
        assert await pages_after_changes() & (first | second) == second
        await trio.sleep(12)
        assert second.isdisjoint(await pages_at(cluster, "n1"))


@pytest.mark.slow
@virtual()
async def test_a_backup_goes_on_at_the_next_leader():
    async with ordered() as (cluster, connect):
        await store(await connect("n1"))
        await trio.sleep(1)
        root = (await at(cluster, "n2", "ordered", ReadHead(16, keep_s=20, backup="a"))).root
        cluster.kill("n1")
        await store(await connect("n2"))
        for _ in range(3):
            await trio.sleep(12)
            await at(cluster, "n2", "ordered", ReadHead(16, keep_s=20, backup="a", root=root))
            assert await at(cluster, "n2", "ordered", ReadPages(16, [root]))


@pytest.mark.slow
@virtual()
async def test_an_export_frees_its_pages_at_its_end_and_repeats_its_last_answer():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await store(link, count=20)
        await trio.sleep(1)
        last = await cluster.ask("n1", "ordered_export", database=16)
        await say(link, "FLUSHDB")
        await trio.sleep(4)
        assert await pages_at(cluster, "n1") == []
        assert await cluster.ask("n1", "ordered_export", database=16, export=last["export"]) == last


@pytest.mark.slow
@virtual()
async def test_mass_expiry_leaves_the_tail_short_and_few_pages_unused(monkeypatch):
    tails, unused = [], []

    def slowly(self, pages, save=DatabaseStore.save):
        yield from self._scheduler.sleep(0.1)
        yield from save(self, pages)

    def noting(self, bytes_max, shorten=checkpoints.Checkpoints.shorten_tail):
        tails.append(self.rows.tail_bytes)
        unused.append(len(self._space._unused))
        return shorten(self, bytes_max)

    async with ordered(1) as (cluster, connect):
        await store(await connect("n1"), "EX", 15, count=2000)
        await trio.sleep(14)
        before = counted(cluster, "pages_total", "written")
        monkeypatch.setattr(DatabaseStore, "save", slowly)
        monkeypatch.setattr(checkpoints.Checkpoints, "shorten_tail", noting)
        monkeypatch.setattr(space, "UNUSED_FEW", 100)
        await trio.sleep(40)
        assert len(await pages_at(cluster, "n1")) == 1
        assert max(tails) < 20_000
        assert max(unused) < 400
        assert counted(cluster, "pages_total", "written") - before < 1000, "neighbours go together"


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

    enqueue = "redis.call('hset', 'jobs', 1, 2) redis.call('rpush', 'q', 1)"
    async with ordered(1, memory_max_bytes=500_000, value_max_bytes=30_000) as (_, connect):
        link = await connect("n1")
        assert await say(link, "XGROUP CREATE s first $ MKSTREAM") == "OK"
        for _ in range(4):
            await repeat_until_refused(lambda _: ["RPUSH", "q"], 20_000)
            await trio.sleep(4)  # replaced pages have gone
        assert "OOM" in (await ask(link, "EVAL", enqueue, 0)).text
        assert "OOM" in (await say(link, "MULTI", "HSET jobs 1 2", "LPUSH q 1", "EXEC")).text
        assert await say(link, "EXISTS jobs") == 0
        assert await say(link, "SADD workers a") == 1
        assert await say(link, "MULTI", "SREM workers a", "LPUSH back a", "EXEC") == [1, 1]
        assert 15 < await repeat_until_refused(lambda key: ["SET", key], 1000) < 40
        for line in ("XGROUP CREATE s more $ MKSTREAM", "XGROUP CREATECONSUMER s first one"):
            assert "OOM" in (await say(link, line)).text
        assert await say(link, "XGROUP DESTROY s first") == 1
        assert await say(link, "BLMOVE q running LEFT LEFT 1") == "x" * 20_000


@virtual()
async def test_scripts_that_lack_the_extra_are_counted(monkeypatch):
    monkeypatch.setitem(sys.modules, "lupa", None)
    async with ordered(1) as (cluster, connect):
        for database, line in (0, "EVAL return 1 k"), (16, "EVAL return 0"), (16, "SCRIPT LOAD x"):
            assert "extra `lua`" in (await say(await connect("n1", database), line)).text
        assert cluster["n1"].counter("hypercache_dist_scripts_without_lua_total") == 3

"""What reads, backups, expiry and a full queue cost in writes and memory."""

import pytest
import trio

from actors.testing import virtual
from cluster.services.messages.ordered import ReadHead, ReadPages
from tests.gateway.redis.ordered.kit import ordered
from tests.gateway.redis.ordered.test_leaders import at, pages_at
from tests.gateway.redis.ports import say


async def store(link, *options, count=100):
    await link.ask([["SET", key, "x" * 1000, *options] for key in range(count)], 60)


@virtual()
async def test_reads_write_nothing():
    def written():
        name = "hypercache_dist_journal_written_bytes_total"
        return sum(cluster[node].counter(name) for node in cluster.names)

    async with ordered(data_dir="disk") as (cluster, connect):
        links = [await connect(node) for node in cluster.names]
        await say(links[0], "SET key " + "x" * 5000)
        await trio.sleep(1)
        before = written()
        for link in links * 5:
            assert await say(link, "STRLEN key") == 5000
        await trio.sleep(1)
        assert written() - before < 5000, "not one copy of the head; only signs of life"


@pytest.mark.slow
@virtual()
async def test_a_backup_keeps_the_pages_of_its_commit_and_only_until_it_ends():
    async def pages_after_changes():
        for _ in range(2):
            await store(link)
            await trio.sleep(3)
        return {*await pages_at(cluster, "n1")}

    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        first = await pages_after_changes()
        root = (await at(cluster, "n1", "ordered", ReadHead(16, 60, "a"))).root
        second = await pages_after_changes() - first
        await at(cluster, "n1", "ordered", ReadHead(16, 20, "given up"))
        held = await pages_after_changes()
        assert held > first | second
        assert len(held) < 3.3 * len(first)
        await at(cluster, "n1", "ordered", ReadHead(16, 0, "a", root))
        assert await pages_after_changes() & (first | second) == second
        await trio.sleep(12)
        assert second.isdisjoint(await pages_at(cluster, "n1"))


@pytest.mark.slow
@virtual()
async def test_a_backup_goes_on_at_the_next_leader():
    async with ordered() as (cluster, connect):
        await store(await connect("n1"))
        await trio.sleep(1)
        root = (await at(cluster, "n2", "ordered", ReadHead(16, 20, "a"))).root
        cluster.kill("n1")
        await store(await connect("n2"))
        for _ in range(3):
            await trio.sleep(12)
            await at(cluster, "n2", "ordered", ReadHead(16, 20, "a", root))
            assert await at(cluster, "n2", "ordered", ReadPages(16, [root]))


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

"""The journal stays within its allowance, whatever is written and whenever the node crashes."""

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.core.journal import upkeep
from cluster.core.storage import unsaved
from cluster.services.journal import journal
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

OPTIONS = {"data_dir": "disk", "virtual_nodes": 256}
KEYS = [f"key-{number}" for number in range(400)]


@pytest.fixture(autouse=True)
def small_compactions(monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 10_000)
    monkeypatch.setattr(upkeep, "AGAIN_RECORDS", 10)


async def journal_bytes(cluster):
    return sum(size for _, size in await cluster.disks["n1"].sizes())


def data_bytes(cluster):
    return cluster["n1"].node.ledger.table.statistics().bytes


async def write_until_compacting(cluster, cache, share):
    """Overwrite keys until a compaction has come this far."""
    files = cluster.disks["n1"]
    for number in range(10 * len(KEYS)):
        await cache.set(KEYS[number % len(KEYS)], bytes(2000))
        *old, new = (size / data_bytes(cluster) for _, size in await files.sizes())
        if sum(old) > 1.1 and new > share:
            return
    pytest.fail("no compaction has begun")


async def assert_a_restart_finds_all_keys(cluster):
    cluster.kill("n1")
    await cluster.start("n1", **OPTIONS)
    await cluster.serving()
    async with cluster.client() as cache:
        assert await cache.get_many(KEYS) == dict.fromkeys(KEYS, bytes(2000))


@virtual(horizon_s=100)
async def test_a_large_value_that_changes_often_speeds_up_the_compaction():
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
        peak_bytes = 0
        for _ in range(60):
            await cache.set("large", bytes(80_000))
            peak_bytes = max(peak_bytes, await journal_bytes(cluster))
        assert peak_bytes < 2.5 * data_bytes(cluster)


@virtual(horizon_s=100)
async def test_a_compaction_continues_after_each_crash():
    async with memory_cluster(1, **OPTIONS) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
            await write_until_compacting(cluster, cache, 0.5)
        for _ in range(8):
            cluster.kill("n1")
            await cluster.start("n1", **OPTIONS)
            await trio.sleep(4)
            assert await journal_bytes(cluster) < 2.6 * data_bytes(cluster)
        assert await journal_bytes(cluster) < 1.5 * data_bytes(cluster)
        await assert_a_restart_finds_all_keys(cluster)


@virtual(horizon_s=100)
async def test_a_compaction_that_no_longer_fits_does_not_hold_up_deletes(monkeypatch):
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        cluster.limit_disk("n1", 4 << 20)
        await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
        await write_until_compacting(cluster, cache, 0.1)
        monkeypatch.setattr(upkeep, "AGAIN_RECORDS", 200)
        disk = cluster.disks["n1"]
        disk.aside[0, "foreign"] = bytes(disk.size_bytes - disk.used_bytes - disk.reserve_bytes)
        await trio.sleep(3)
        for key in KEYS:
            await cache.delete(key)
        await trio.sleep(3)
        assert await journal_bytes(cluster) < 200_000
        await cache.set("new", bytes(2000))


@virtual(horizon_s=100)
async def test_many_small_changes_after_a_large_one_begin_no_compaction():
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
        await trio.sleep(1)
        before = cluster["n1"].counter("hypercache_dist_journal_written_bytes_total")
        for _ in range(5):
            await cache.set("large", bytes(10_000))
            await cache.set_many({f"small-{number}": 1 for number in range(50)})
        written = cluster["n1"].counter("hypercache_dist_journal_written_bytes_total") - before
        assert written < 100_000


@virtual(horizon_s=100)
async def test_a_compaction_that_cannot_fit_leaves_the_rest_of_a_shared_disk_free():
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        cluster.limit_disk("n1", 4 << 20)
        await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
        disk = cluster.disks["n1"]
        disk.aside[0, "foreign"] = bytes((await disk.space()).free_bytes - 500_000)
        await trio.sleep(3)
        for key in KEYS[:80]:
            await cache.set(key, bytes(2000))
        await trio.sleep(30)
        assert (await disk.space()).free_bytes > 250_000
        await cache.delete_many(KEYS[100:])
        await trio.sleep(30)
        assert await journal_bytes(cluster) < 400_000


@virtual(horizon_s=100)
async def test_a_flush_that_is_abandoned_in_the_middle_of_a_partition_loses_nothing(monkeypatch):
    monkeypatch.setattr(journal, "WRITTEN_AT_ONCE", 1)
    monkeypatch.setattr(unsaved, "PORTION_BYTES", 1000)
    async with memory_cluster(1, **OPTIONS) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
            await write_until_compacting(cluster, cache, 0.1)
        ledger = cluster["n1"].node.ledger
        next_changes, cut = ledger.next_changes, []

        def drop_a_replica_once(*args):
            changes = next_changes(*args)
            if not (cut or changes.start) and changes.has_more and not changes.portions[-1].dropped:
                cut.append(ledger.flush)
                monkeypatch.setattr(upkeep, "AGAIN_RECORDS", 1)
            elif cut == [ledger.flush]:
                return attrs.evolve(changes, is_void=True)
            return changes

        monkeypatch.setattr(upkeep, "AGAIN_RECORDS", 200)
        monkeypatch.setattr(ledger, "next_changes", drop_a_replica_once)
        await trio.sleep(1)
        assert cut
        await assert_a_restart_finds_all_keys(cluster)


@virtual(horizon_s=100)
async def test_a_compaction_skips_nothing_if_the_journal_crashes_while_it_has_to_wait(monkeypatch):
    # A flush has to fail before the next measurement of the disk makes the compaction wait.
    monkeypatch.setattr("cluster.services.journal.journal.STRICT_PAUSE_S", 0.5)
    async with memory_cluster(1, **OPTIONS) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, bytes(2000)))
            await write_until_compacting(cluster, cache, 0.1)
        ledger, disk = cluster["n1"].node.ledger, cluster.disks["n1"]
        begin_flush, lost = ledger.begin_flush, []

        def lose_one_answer(asked, *args):
            if ledger.saved.failure and not lost:
                lost.append(begin_flush(asked, *args))
            return begin_flush(asked, *args)

        monkeypatch.setattr(ledger, "begin_flush", lose_one_answer)
        cluster.limit_disk("n1", (disk.used_bytes + 1000) * 32 // 31)
        await trio.sleep(3)
        assert lost
        cluster.limit_disk("n1", 1 << 30)
        await trio.sleep(40)
        assert await journal_bytes(cluster) < 1.5 * data_bytes(cluster)
        await assert_a_restart_finds_all_keys(cluster)

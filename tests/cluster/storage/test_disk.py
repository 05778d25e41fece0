"""Nodes that keep their records on a disk: what is left after all of them have stopped."""

import errno
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.core.journal import upkeep
from tests.cluster.kit.memory_cluster import ALL, QUORUM, empty_cluster
from tests.cluster.kit.ring_changes import begin, finish, ring_of
from tests.cluster.storage.test_disk_majority import cut
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say

LOSSES = "hypercache_dist_possible_data_loss_total"
BEHIND = "hypercache_dist_journal_behind_seconds"
PULLED = "hypercache_dist_transfer_keys_total"
NAMES = ("n1", "n2", "n3")
KEYS = [f"key-{number}" for number in range(300)]
LINEARIZABLE = Consistency.LINEARIZABLE
SAVED_S = 1.1


async def start(cluster, *names, **options):
    """Start nodes that have a disk. The first time, they bootstrap a ring together."""
    options = {"bootstrap_expect": 3, "data_dir": "disk", "fsync_interval_s": 1.0} | options
    for name in names or NAMES:
        await cluster.start(name, seeds=NAMES, **options)
    await cluster.serving()


@asynccontextmanager
async def running(**options):
    async with empty_cluster() as cluster:
        await start(cluster, **options)
        yield cluster


async def read_all_keys(cluster, *names):
    async with cluster.client(*names) as cache:
        return await cache.get_many(KEYS, consistency=QUORUM)


@pytest.mark.slow
@virtual()
async def test_all_nodes_crash_together_and_what_was_saved_is_there():
    async with running() as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=QUORUM)
            await cache.delete(KEYS[0])
            await cache.incr("counter", 5)
            await trio.sleep(SAVED_S)
        cut(cluster)
        began = trio.current_time()
        await start(cluster, bootstrap_expect=2)
        assert trio.current_time() - began < 7, "the ceilings are 5 s ahead"
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS[1:], "value")
        async with cluster.client() as cache:
            assert await cache.incr("counter", 1) == 6
        assert cluster["n1"].counter(LOSSES) > 0, "the last second may be missing"


@pytest.mark.slow
@virtual()
async def test_nothing_is_missing_after_a_clean_shutdown_of_all_nodes():
    async with running() as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=QUORUM)
        for name in NAMES:
            await cluster.stop(name)
        await start(cluster)
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS, "value")
        assert [cluster[name].counter(LOSSES) for name in NAMES] == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_a_node_alone_finds_its_records():
    async with empty_cluster() as cluster:
        for value in ("first", "second"):
            await cluster.start("n1", data_dir="disk")
            await cluster.serving()
            async with cluster.client() as cache:
                assert await cache.get("key") == (None if value == "first" else "first")
                await cache.set("key", value)
            assert cluster["n1"].counter(LOSSES) == 0
            await cluster.stop("n1")


@pytest.mark.slow
@virtual()
async def test_a_restarted_node_pulls_only_what_it_has_missed():
    async with running() as cluster:
        async with cluster.client("n1", "n2") as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
            await trio.sleep(SAVED_S)
            cluster.kill("n3")
            await cluster.wait_reachable("n1", "n1", "n2")
            await cache.set(KEYS[0], "newer")
            await start(cluster, "n3")
        assert cluster["n3"].counter(PULLED) < 20, "one partition, from two owners"
        assert cluster["n3"].counter(LOSSES) == 0


@pytest.mark.swarm
@virtual()
async def test_a_cluster_that_has_grown_comes_back_as_it_was():
    async with running() as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        await start(cluster, "n4", bootstrap_expect=None)
        await cluster.wait_reachable("n1", *NAMES, "n4")
        await cluster.ask("n1", "change", join=["n4"])
        with trio.fail_after(30):
            while "n4" not in [each.id for each in (await ring_of(cluster, "n2")).members]:  # noqa: ASYNC110
                await trio.sleep(0.5)
        await trio.sleep(SAVED_S)
        names = [*NAMES, "n4"]
        cut(cluster)
        await start(cluster, *names)
        assert [len((await ring_of(cluster, name)).members) for name in names] == [4] * 4
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS, "value")


@pytest.mark.slow
@virtual()
async def test_a_ring_that_moves_no_record_is_kept_too():
    async with running() as cluster:
        await trio.sleep(SAVED_S)
        await begin(cluster, "n1", "n2")
        await finish(cluster)
        await trio.sleep(SAVED_S)
        cut(cluster)
        await cluster.start("n1", data_dir="disk")
        assert (await ring_of(cluster, "n1")).epoch == 3


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_a_journal_stays_small_and_its_oldest_segments_go_first():
    small = {"SMALL_BYTES": 10_000, "SEGMENT_BYTES": 20_000}
    async with empty_cluster() as cluster:
        with patch.multiple(upkeep, **small):
            await start(cluster)
            async with cluster.client() as cache:
                for lap in range(60):
                    await cache.set_many(dict.fromkeys(KEYS, f"{lap:0100}"), consistency=ALL)
                    await trio.sleep(0.5)
                disk = cluster.disks["n1"]
                live = cluster["n1"].node.ledger.table.statistics().bytes
                assert sum(size for _, size in await disk.sizes()) < 2.5 * live + 40_000
                assert len(disk.deleted) > 10
                assert disk.deleted == sorted(disk.deleted)
            await trio.sleep(SAVED_S)
            cut(cluster)
            await start(cluster)
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS, f"{59:0100}")


@pytest.mark.slow
@virtual()
async def test_a_journal_stays_small_while_an_ordered_database_is_in_use(monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 10_000)
    async with ordered(data_dir="disk") as (cluster, connect), cluster.client() as cache:
        assert await say(await connect("n1"), "INCR n") == 1
        sizes = []
        for lap in range(40):
            await cache.set_many(dict.fromkeys(KEYS[lap % 10 :: 10], f"{lap:01000}"))
            sizes.append(sum(size for _, size in await cluster.disks["n1"].sizes()))
        assert max(sizes) < 2.5 * cluster["n1"].node.ledger.table.statistics().bytes


@pytest.mark.slow
@virtual()
async def test_a_full_disk_stops_nobody_and_is_caught_up_with():
    async with running() as cluster:
        disk = cluster.disks["n1"]
        disk.failure = errno.ENOSPC
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
            await trio.sleep(40)
            assert cluster["n1"].counter(BEHIND) > 30
            assert cluster.logged("n1", "error", "No space left on device")
            disk.failure = 0
            await trio.sleep(12)
            assert cluster["n1"].counter(BEHIND) < 2
        cut(cluster)
        await start(cluster)
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS, "value")


@pytest.mark.slow
@virtual()
async def test_a_disk_that_was_replaced_gets_everything_again():
    async with running() as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
            await trio.sleep(SAVED_S)
            cluster.disks["n1"].lose()
            await cache.set("other", "value")
            await trio.sleep(3)
        cut(cluster)
        for name in NAMES[1:]:
            del cluster.disks[name]
        await start(cluster)
        assert await read_all_keys(cluster) == dict.fromkeys(KEYS, "value")


@pytest.mark.slow
@virtual()
async def test_a_journal_without_its_first_files_does_not_claim_to_be_whole():
    """Otherwise, after a clean shutdown, keys in these files would count as never written."""
    async with running() as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        # Two boots, so that each journal has a second file.
        for lap in range(2):
            for name in NAMES:
                await cluster.stop(name)
            if not lap:
                await start(cluster)
        for disk in cluster.disks.values():
            (first, _), *_ = await disk.sizes()
            await disk.delete(first)
        await start(cluster)
        assert await read_all_keys(cluster) == {}
        assert cluster["n1"].counter(LOSSES) > 0
        assert cluster.logged("n1", "error", "the first files of the journal are missing")


@pytest.mark.swarm
@virtual()
async def test_with_an_interval_of_0_nothing_is_acknowledged_before_it_is_saved():
    """All crash at once, while clients write at all levels; nothing was given time to be saved."""
    acknowledged = {}

    async def write(cache, level):
        for lap in range(10_000):
            key = f"{level}-{lap % 20}"
            await cache.set(key, lap, consistency=level)
            acknowledged[key] = lap
            counted.append(await cache.incr(f"count-{level}"))

    counted = []
    async with running(fsync_interval_s=0.0) as cluster:
        for disk in cluster.disks.values():
            disk.delay_s = 0.003
        async with cluster.client() as cache, trio.open_nursery() as writers:
            for level in (QUORUM, ALL, LINEARIZABLE):
                writers.start_soon(write, cache, level)
            await trio.sleep(3)
            cut(cluster)
            writers.cancel_scope.cancel()
        assert len(counted) > 200
        await start(cluster, fsync_interval_s=0.0)
        async with cluster.client() as cache:
            there = await cache.get_many(list(acknowledged), consistency=QUORUM)
            assert {key for key, lap in acknowledged.items() if there.get(key, -1) < lap} == set()
            counts = [await cache.get(f"count-{level}") for level in (QUORUM, ALL, LINEARIZABLE)]
            assert len(counted) <= sum(counts) <= len(counted) + 3
        assert [cluster[name].counter(LOSSES) for name in NAMES] == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_status_tells_size_lag_and_failure():
    async with running() as cluster:
        await trio.sleep(SAVED_S)
        disk = (await cluster.ask("n1", "status"))["disk"]
        assert disk["bytes"] == sum(size for _, size in await cluster.disks["n1"].sizes())
        assert (disk["failure"], disk["behind_s"] < SAVED_S) == ("", True)
        cluster.disks["n1"].failure = errno.ENOSPC
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "value"), consistency=ALL)
        await trio.sleep(10)
        disk = (await cluster.ask("n1", "status"))["disk"]
        assert (disk["failure"], disk["behind_s"] > 9) == ("No space left on device", True)


@pytest.mark.slow
@virtual()
async def test_an_idle_journal_with_many_retired_registers_is_not_saved_again(monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 64 << 10)
    keys = [f"rate-limit:{number:08}" for number in range(1500)]
    async with running(membership="static") as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(keys, 1), ttl=1, consistency=LINEARIZABLE)
        counter = cluster["n1"].counter
        # Wait until all registers are retired, for at most 300 s.
        for _ in range(300):
            if counter("hypercache_dist_registers_retired") < len(keys):
                await trio.sleep(1)
        await trio.sleep(5)
        before = counter("hypercache_dist_journal_written_bytes_total")
        await trio.sleep(20)
        written = counter("hypercache_dist_journal_written_bytes_total") - before
        assert written < upkeep.SMALL_BYTES < counter("hypercache_dist_journal_bytes")

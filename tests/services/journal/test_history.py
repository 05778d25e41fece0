"""Compacted segments are retained only where needed, and within limits of time and space."""

import errno

import pytest
import trio

from actors.testing import virtual
from cluster.core.journal import upkeep
from cluster.services.journal.files import Directory
from tests.cli.backups.test_ordered import call
from tests.cluster.kit.memory_cluster import memory_cluster

SPREAD = {"data_dir": "disk", "replication_factor": 1, "journal_history_s": 10.0}
DROPPED = "hypercache_dist_journal_history_dropped_total"


async def compact(cluster, *, is_ordered=True):
    if is_ordered:
        await call(cluster, *(["set", number, "x" * 500] for number in range(60)))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(upkeep, "SMALL_BYTES", 0)
        patch.setattr(upkeep, "LIMIT", -upkeep.SPARE)
        await trio.sleep(2)
    await trio.sleep(1)
    assert cluster.disks["n1"].deleted
    return cluster.disks["n1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "is_ordered"),
    [({}, False), ({"replication_factor": 2}, True), ({"journal_history_s": 0.0}, True)],
)
@virtual()
async def test_only_spread_ordered_databases_have_a_history(options, is_ordered):
    async with memory_cluster(2, **SPREAD | options) as cluster:
        assert not (await compact(cluster, is_ordered=is_ordered)).history


@pytest.mark.slow
@virtual()
async def test_the_history_survives_a_restart_and_then_expires():
    async with memory_cluster(2, **SPREAD) as cluster:
        await compact(cluster)
        cluster.kill("n1")
        await cluster.start("n1", seeds=("n2",), **SPREAD)
        await trio.sleep(5)
        assert 1 in cluster.disks["n1"].history
        await trio.sleep(12)
        assert not cluster.disks["n1"].history
        assert cluster["n1"].counter(DROPPED) == 0


@pytest.mark.slow
@virtual()
async def test_the_history_shrinks_when_the_disk_fills():
    async with memory_cluster(2, **SPREAD) as cluster:
        disk = await compact(cluster)
        *older, newest = disk.history
        disk.room_bytes = 4 * len(disk.history[newest])
        await trio.sleep(2)
        assert [*disk.history] == [newest]
        cluster.break_disk("n1", 0.0, errno.ENOSPC)
        await trio.sleep(4)
        assert not disk.history
        assert cluster["n1"].counter(DROPPED) == len(older) + 1
        async with cluster.client() as cache:
            short, full = [await cache.control("status", node=each) for each in cluster.names]
        assert 2 < short["disk"]["history_cut_to_s"] < 10
        assert full["disk"]["history_cut_to_s"] is None


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("size", "per_flush"), [(300, 1000), (2000, 100), (2000, 400), (2000, 900)]
)
@virtual()
async def test_the_history_stays_within_the_formula_of_the_manual(size, per_flush, monkeypatch):
    monkeypatch.setattr(upkeep, "SPARE", 0)  # the worst case: ordered databases are idle
    keys = [f"key:{number:06}" for number in range(12_000_000 // (size + 30))]
    options = SPREAD | {"journal_history_s": 900.0}
    async with memory_cluster(2, **options) as cluster, cluster.client() as cache:
        await call(cluster, *(["set", number, "x" * 500] for number in range(600)))
        for at in range(0, len(keys), 500):
            await cache.set_many(dict.fromkeys(keys[at : at + 500], bytes(size)))
        await trio.sleep(2)
        disks = cluster.disks.values()
        for disk in disks:
            disk.room_bytes = 1 << 40
        journal_bytes = sum([each for disk in disks for _, each in await disk.sizes()])
        writes = keys * 2
        for at in range(0, len(writes), per_flush):
            await cache.set_many(dict.fromkeys(writes[at : at + per_flush], bytes(size)))
            await trio.sleep(0.5)
        assert all(disk.history for disk in disks)
        history_bytes = sum(len(each) for disk in disks for each in disk.history.values())
    factor = (history_bytes - journal_bytes) / (len(writes) * (size + 30))
    assert 2 < factor < 6


async def test_a_directory_lists_its_history_separately(tmp_path):
    files = Directory(str(tmp_path))
    await files.create(1, b"old")
    await files.create(2, b"newer")
    for number in (1, 7):
        await files.move_to_history(number)
    assert (await files.history_sizes(), await files.sizes()) == ([(1, 3)], [(2, 5)])
    await files.delete_history(1)
    assert await files.history_sizes() == []
    assert await files.free_bytes() > 0
    files.close()

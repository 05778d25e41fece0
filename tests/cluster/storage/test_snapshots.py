"""Nodes that are restored from snapshots of their disks."""

import errno
import random

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

KEYS = [f"key-{number}" for number in range(50)]
OLD, NEW = dict.fromkeys(KEYS, "old"), dict.fromkeys(KEYS, "new")
NAMES = ("n1", "n2", "n3")
SAVED_S = 1.2
BACK_S = 20
PURGED_S = 110

pytestmark = pytest.mark.slow


def snapshot(cluster, name):
    return cluster.disks[name].after_crash(random.Random(1))


async def restart(cluster, name, disk=None, **options):
    if name in cluster.names:
        cluster.kill(name)
    if disk is not None:
        cluster.disks[name] = disk
    await cluster.start(name, seeds=NAMES, data_dir="disk", **options)


async def write(cluster, values, **options):
    async with cluster.client() as cache:
        await cache.set_many(values, **{"consistency": ALL} | options)
    await trio.sleep(SAVED_S)


async def read(cluster):
    await trio.sleep(BACK_S)
    async with cluster.client() as cache:
        return await cache.get_many(KEYS, consistency=ALL)


async def crash_loop_on_a_full_disk(cluster):
    repair = cluster.break_disk("n3", 0.0, errno.ENOSPC)
    for _ in range(10):
        await restart(cluster, "n3")
        await trio.sleep(1)
    cluster.kill("n3")
    repair()


async def replace_the_other_disks(cluster):
    for name in ("n1", "n2"):
        cluster.kill(name)
        del cluster.disks[name]
        await restart(cluster, name)
        await cluster.serving()


async def restart_the_others(cluster):
    for name in NAMES:
        cluster.kill(name)
    for name in ("n1", "n2"):
        await restart(cluster, name)


@pytest.mark.parametrize("skew_ms", [0, pytest.param(-3_600_000, marks=pytest.mark.nightly)])
@pytest.mark.parametrize(
    "event",
    [
        crash_loop_on_a_full_disk,
        pytest.param(replace_the_other_disks, marks=pytest.mark.nightly),
        pytest.param(restart_the_others, marks=pytest.mark.nightly),
    ],
)
@virtual(horizon_s=1000)
async def test_a_snapshot_from_before_a_purge_is_set_aside(event, skew_ms):
    async with memory_cluster(3, data_dir="disk", boots_max=4) as cluster:
        await write(cluster, OLD)
        disk = snapshot(cluster, "n3")
        await write(cluster, NEW, ttl=1)
        await trio.sleep(PURGED_S)
        await event(cluster)
        await restart(cluster, "n3", disk, skew_ms=skew_ms)
        assert await read(cluster) == {}
        assert await cluster.disks["n3"].quarantined_bytes()


@virtual(horizon_s=1000)
async def test_a_rolled_back_journal_does_not_vouch_for_the_writes_that_it_has_lost():
    """Only n1 and n3 have the new values, and the snapshot of n3 ends with a clean shutdown."""
    async with memory_cluster(3, data_dir="disk", boots_max=3) as cluster:
        await write(cluster, OLD)
        await cluster.stop("n3")
        disk = snapshot(cluster, "n3")
        await restart(cluster, "n3")
        await trio.sleep(BACK_S)
        await cluster.stop("n2")
        await write(cluster, NEW, consistency="QUORUM")
        await cluster.stop("n1")
        await restart(cluster, "n3", disk)
        await restart(cluster, "n2")
        await trio.sleep(BACK_S)
        with pytest.raises(ClusterError):
            async with cluster.client() as cache:
                await cache.get(KEYS[0])
        await restart(cluster, "n1")
        assert await read(cluster) == NEW
        assert not await cluster.disks["n3"].quarantined_bytes()


@pytest.mark.parametrize("purges", [pytest.param(False, marks=pytest.mark.nightly), True])
@virtual(horizon_s=1000)
async def test_snapshots_of_different_ages_keep_the_keys_that_predate_them(purges):
    async with memory_cluster(5, data_dir="disk", boots_max=3) as cluster:
        await write(cluster, OLD)
        disks = {}
        for name in cluster.names:
            if purges:
                await write(cluster, {f"{name}:{key}": 1 for key in KEYS}, ttl=1)
            await trio.sleep(PURGED_S if name == "n5" else 5)
            disks[name] = snapshot(cluster, name)
        assert bool(cluster["n5"].counter("hypercache_dist_expired_purged_total")) == purges
        for name in disks:
            cluster.kill(name)
        for name, disk in disks.items():
            await restart(cluster, name, disk, accept_old_journals=purges)
        assert await read(cluster) == OLD
        for name in disks:
            await restart(cluster, name)
        assert await read(cluster) == OLD
        assert not any([await disk.quarantined_bytes() for disk in cluster.disks.values()])


@pytest.mark.parametrize("age_s", [25, pytest.param(PURGED_S, marks=pytest.mark.nightly)])
@virtual(horizon_s=1000)
async def test_the_restart_after_a_refused_journal_is_not_counted_as_a_crash(age_s):
    async with memory_cluster(3, data_dir="disk", boots_max=3) as cluster:
        await write(cluster, OLD)
        disk = snapshot(cluster, "n3")
        await write(cluster, NEW, ttl=1)
        await trio.sleep(age_s)
        # The peers dial the boot that they will refuse, before it hears their refusal.
        lost = cluster.network.faults.drop(["n1", "n2"], "n3", 1.0, message="Reject")
        await restart(cluster, "n3", disk)
        await trio.sleep(4)
        lost.stop()
        await trio.sleep(15)
        assert cluster["n3"].earlier
        for name in ("n1", "n2"):
            assert cluster[name].counter("hypercache_dist_member_recent_crashes", node="n3") == 1

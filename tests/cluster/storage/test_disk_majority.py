"""After a full stop a majority of whole disks serves again, and ring changes outlast power cuts."""

import errno
from contextlib import nullcontext

import pytest
import trio

from actors.testing import virtual
from cluster.core.replicator.recovery.announcer import Announcer
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.errors import ClusterError, ConfigError, Unavailable
from tests.chaos.planted import disk_bugs
from tests.cluster.kit.memory_cluster import ALL, QUORUM, memory_cluster
from tests.cluster.kit.ring_changes import ring_of

KEYS = [f"key-{number}" for number in range(40)]
OLD, NEW = dict.fromkeys(KEYS, "old"), dict.fromkeys(KEYS, "new")
NAMES = ("n1", "n2", "n3")
SAVED_S = 1.2
BACK_S = 15
PAGES = "hypercache_dist_transfer_pages_total"
LOSSES = "hypercache_dist_possible_data_loss_total"
LAGGING_DISK = {"data_dir": "disk", "fsync_interval_s": 1.0}
"""These nodes reply before they sync, so a power cut can lose writes."""

WITH_THE_RULE = pytest.mark.parametrize("holds", [True, False], ids=["rule", "planted bug"])


def with_disks(nodes=3, **options):
    return memory_cluster(nodes, boots_max=3, **LAGGING_DISK | options)


async def write(cluster, values, *, saved=True, level=ALL):
    async with cluster.client() as cache:
        await cache.set_many(values, consistency=level)
    await trio.sleep(SAVED_S if saved else 0)


async def read(cluster, *names, level=QUORUM):
    async with cluster.client(*names) as cache:
        return await cache.get_many(KEYS, consistency=level)


def cut(cluster):
    """Cut the power: kill all nodes at once."""
    for name in cluster.names:
        cluster.kill(name)


async def start(cluster, *names, **options):
    for name in names:
        await cluster.start(name, seeds=NAMES, **LAGGING_DISK | options)


async def back(cluster, *names, **options):
    """Start these nodes from their disks, and wait until they serve."""
    await start(cluster, *names, **options)
    with trio.fail_after(BACK_S):
        await cluster.serving(*names)


async def changed(cluster, name="n1"):
    """Wait until the ring change has ended; return the ids of the members."""
    with trio.fail_after(30):
        while (ring := await ring_of(cluster, name)).is_changing:  # noqa: ASYNC110 - virtual
            await trio.sleep(0.2)
    return [each.id for each in ring.members]


async def only_n3_saves(cluster, values, failure=errno.ENOSPC):
    """Write values that the disks of n1 and n2 do not get."""
    for name in ("n1", "n2"):
        cluster.disks[name].failure = failure
    await write(cluster, values)


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("interval_s", [0.0, 1.0, 3600.0])
@pytest.mark.parametrize(("nodes", "away"), [(3, 1), (5, 2)])
@virtual(horizon_s=200)
async def test_a_majority_serves_after_a_clean_stop_and_loses_nothing(nodes, away, interval_s):
    options = {"replication_factor": nodes, "fsync_interval_s": interval_s}
    async with with_disks(nodes, **options) as cluster:
        names = cluster.names
        await write(cluster, OLD, saved=False)
        for name in names:
            await cluster.stop(name)
        await back(cluster, *names[:-away], **options)
        assert await read(cluster) == OLD
        await write(cluster, NEW, level=QUORUM)
        await back(cluster, *names[-away:], **options)
        assert await read(cluster, level=ALL) == NEW
        assert not any(cluster[name].counter(LOSSES) for name in names)
        assert not any(disk.aside for disk in cluster.disks.values())


def silence_n3(patch):
    """Make n3 ignore requests for pages, while it still answers probes."""
    may_give = DiskRecovery.may_give
    patch.setattr(DiskRecovery, "may_give", lambda x, each: x._own != "n3" and may_give(x, each))


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_waiting_for_a_silent_owner_does_not_pull_again_from_the_other(monkeypatch):
    async with with_disks() as cluster:
        await write(cluster, OLD)
        cluster.kill("n1")
        silence_n3(monkeypatch)
        await start(cluster, "n1")
        await trio.sleep(BACK_S)
        pages = cluster["n1"].counter(PAGES)
        await trio.sleep(5)
        assert cluster["n1"].counter(PAGES) == pages > 0


@pytest.mark.slow
@pytest.mark.parametrize("is_clean", [True, False], ids=["clean stop", "power cut"])
@virtual(horizon_s=200)
async def test_a_silent_owner_is_awaited_only_if_writes_may_be_lost(monkeypatch, is_clean):
    async with with_disks() as cluster:
        await write(cluster, OLD)
        for name in NAMES if is_clean else ():
            await cluster.stop(name)
        if not is_clean:
            cut(cluster)
        with monkeypatch.context() as patch:
            silence_n3(patch)
            await start(cluster, *NAMES)
            await trio.sleep(BACK_S)
            with nullcontext() if is_clean else pytest.raises(ClusterError):
                assert await read(cluster, "n1", "n2") == OLD
        await cluster.serving()
        assert await read(cluster) == OLD
        assert not any(disk.aside for disk in cluster.disks.values())


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_with_three_replicas_on_five_nodes_all_keys_are_served_that_have_a_majority():
    async with with_disks(5) as cluster:
        await write(cluster, OLD)
        ring = await ring_of(cluster, "n1")
        cut(cluster)
        await start(cluster, *NAMES)
        await trio.sleep(BACK_S)
        served = [key for key in KEYS if len({*ring.owners_of(key.encode())} & {*NAMES}) > 1]
        assert 0 < len(served) < len(KEYS)
        async with cluster.client(*NAMES) as cache:
            assert await cache.get_many(served) == dict.fromkeys(served, "old")
        await back(cluster, "n4", "n5")
        await cluster.serving()
        assert await read(cluster, level=ALL) == OLD


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_writes_that_only_the_absent_disk_has_do_not_come_back(holds):
    with nullcontext() if holds else disk_bugs.late_disks_keep_their_writes():
        async with with_disks() as cluster:
            await write(cluster, OLD)
            began_ms = cluster["n1"].node.environment.wall_ms()
            await only_n3_saves(cluster, NEW)
            cut(cluster)
            await back(cluster, "n1", "n2")
            assert await read(cluster) == OLD
            loss = (await cluster.ask("n1", "status"))["loss"] or (
                await cluster.ask("n2", "status")
            )["loss"]
            assert began_ms - 4_000 < loss["from_ms"] <= began_ms < loss["until_ms"]
            await back(cluster, "n3")
            assert await read(cluster, level=ALL) == (OLD if holds else NEW)
            await trio.sleep(SAVED_S)
            disk = (await cluster.ask("n3", "status"))["disk"]
            assert (disk["set_aside_bytes"] > 0) is holds


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_node_that_ran_on_while_the_others_lost_writes_starts_again_without_them():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        await only_n3_saves(cluster, NEW)
        apart = cluster.network.faults.partition("n3", ["n1", "n2"])
        boot = cluster["n3"].node.boot
        for name in ("n1", "n2"):
            cluster.kill(name)
        await back(cluster, "n1", "n2")
        await trio.sleep(1)
        for fault in apart:
            fault.stop()
        await trio.sleep(10)
        assert cluster["n3"].node.boot > boot
        assert await read(cluster, level=ALL) == OLD


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_one_crash_beside_a_partition_waits_and_loses_nothing():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        away = cluster.network.faults.partition("n1", ["n2", "n3"])
        cluster.disks["n2"].failure = errno.ENOSPC
        async with cluster.only("n2") as cache:
            await cache.set_many(NEW)
        apart = cluster.network.faults.partition("n3", ["n1", "n2"])
        cluster.kill("n2")
        for fault in away:
            fault.stop()
        await start(cluster, "n2")
        await trio.sleep(2 * BACK_S)
        assert not cluster["n2"].node.serving.is_set()
        for fault in apart:
            fault.stop()
        await cluster.serving()
        await trio.sleep(3)  # n2 may be ready before n1 and n3 have found each other again
        assert await read(cluster, level=ALL) == NEW


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_an_empty_disk_does_not_count_for_the_majority():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        cut(cluster)
        cluster.set_disk("n2")
        await start(cluster, "n1", "n2")
        await trio.sleep(2 * BACK_S)
        with pytest.raises(ClusterError):
            await read(cluster, "n1")
        await back(cluster, "n3")
        await cluster.serving()
        assert await read(cluster) == OLD


@pytest.mark.swarm
@pytest.mark.parametrize("change", [{"replace": "n3=n4"}, {"remove": "n3", "force": True}])
@virtual(horizon_s=200)
async def test_the_absent_node_can_be_replaced_or_removed(change):
    async with with_disks() as cluster:
        await write(cluster, OLD)
        cut(cluster)
        await back(cluster, "n1", "n2")
        await start(cluster, "n4")
        await cluster.wait_reachable("n1", "n2", "n4")
        await trio.sleep(1)
        await cluster.ask("n1", "change", **change)
        assert "n3" not in await changed(cluster)
        await start(cluster, "n3")
        await trio.sleep(3)
        assert await read(cluster, "n1", level=ALL) == OLD


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_change_that_waits_for_the_absent_node_can_be_cancelled():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        await start(cluster, "n4", no_rebalance=True)
        await cluster.wait_reachable("n1", *NAMES, "n4")
        await cluster.ask("n1", "change", join=["n4"])
        cut(cluster)
        await back(cluster, "n1", "n2", "n4")
        assert (await cluster.ask("n1", "ring"))["change"]["waits_for"] == ["n3"]
        await cluster.ask("n1", "cancel")
        assert await changed(cluster) == [*NAMES]
        assert await read(cluster, "n1") == OLD


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_change_waits_for_a_full_disk_and_says_so():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        await start(cluster, "n4")
        await cluster.wait_reachable("n1", *NAMES, "n4")
        cluster.disks["n4"].failure = errno.ENOSPC
        await cluster.ask("n1", "change", join=["n4"])
        await trio.sleep(20)
        assert (await cluster.ask("n1", "ring"))["change"]["waits_for_disks"] == ["n4"]
        cluster.disks["n4"].failure = 0
        assert await changed(cluster) == [*NAMES, "n4"]


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_no_change_begins_while_most_disks_are_full():
    async with with_disks() as cluster:
        await start(cluster, "n4")
        await cluster.wait_reachable("n1", *NAMES, "n4")
        await only_n3_saves(cluster, OLD)
        with pytest.raises(Unavailable, match="the disk of n1 cannot store the change"):
            await cluster.ask("n1", "change", join=["n4"])
        with pytest.raises(Unavailable, match="n1, n2 could not save a vote"):
            await cluster["n3"].node.control.answer("change", {"join": ["n4"]}, 20)
        assert (await ring_of(cluster, "n3")).epoch == 1


@pytest.mark.swarm
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_an_empty_node_takes_nothing_from_a_disk_that_another_node_refuses(
    holds, monkeypatch
):
    # Otherwise n2 learns the floor of n1 from n3, and refuses the disk itself.
    monkeypatch.setattr(Announcer, "_with_floors", lambda _self, _node, message: message)
    with nullcontext() if holds else disk_bugs.loaded_replicas_are_given_at_once():
        async with with_disks() as cluster:
            await write(cluster, OLD)
            cut(cluster)
            old = cluster.disks["n1"]
            cluster.disks.clear()
            await back(cluster, *NAMES, bootstrap_expect=3)
            await trio.sleep(SAVED_S)
            cut(cluster)
            cluster.set_disk("n1", old)
            cluster.set_disk("n2")
            apart = cluster.network.faults.partition("n1", "n3")
            await start(cluster, *NAMES)
            await trio.sleep(8)
            for fault in apart:
                fault.stop()
            await trio.sleep(8)
            await cluster.serving()
            assert await read(cluster, level=ALL) == ({} if holds else OLD)


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_journals_stay_in_use_after_a_boot_in_which_their_disks_were_full(holds):
    with nullcontext() if holds else disk_bugs.every_boot_has_to_be_saved():
        async with with_disks() as cluster:
            await write(cluster, OLD)
            mend = cluster.break_disk("n1", 0.0, errno.ENOSPC)
            for _ in range(2):
                cluster.kill("n1")
                await start(cluster, "n1")
                await trio.sleep(3)
            mend()
            assert (not cluster.disks["n1"].aside) is holds


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_no_lock_is_granted_above_the_ceiling_and_tokens_rise_after_a_cut():
    async with with_disks() as cluster:
        async with cluster.client() as cache:
            await only_n3_saves(cluster, OLD, errno.EIO)
            async with cache.lock("job", ttl=1) as lock:
                before = lock.token
            await trio.sleep(6)
            with pytest.raises(ClusterError):
                async with cache.lock("another job", ttl=1, timeout=3):
                    pass
            assert await cache.incr("counter") == 1, "all else goes on"
        cut(cluster)
        await back(cluster, "n1", "n2", skew_ms=-60_000)
        async with cluster.client() as cache, cache.lock("job", ttl=1, timeout=5) as lock:
            assert lock.token > before


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_failed_flushes_give_their_room_back():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        disk = cluster.disks["n1"]
        before = sum(size for _, size in await disk.sizes())
        disk.failure = errno.ENOSPC
        await write(cluster, dict.fromkeys(KEYS, "." * 1000))
        await trio.sleep(30)
        sizes = await disk.sizes()
        assert len(sizes) == 2
        assert sum(size for _, size in sizes) < before + 1000


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_node_with_unsaved_changes_is_not_drained_and_says_so_when_it_stops():
    async with with_disks() as cluster:
        await only_n3_saves(cluster, OLD)
        with pytest.raises(Unavailable, match="not saved, and would be lost with it: No space"):
            await cluster.ask("n1", "drain")
        assert "are not saved (No space left" in (await cluster.stop("n1")).node.unsaved
        assert (await cluster.stop("n3")).node.unsaved == ""


@pytest.mark.slow
@virtual()
async def test_another_replication_factor_than_that_of_the_journal_ends_the_start():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        cluster.kill("n1")
        with pytest.raises(ConfigError, match="written with --replication-factor 3, not 2"):
            await start(cluster, "n1", replication_factor=2)


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_all_nodes_serve_after_a_clean_stop_although_one_link_is_broken():
    async with with_disks() as cluster:
        cluster.network.faults.partition("n1", ["n3"])
        await write(cluster, OLD, level=QUORUM)
        for name in NAMES:
            await cluster.stop(name)
        await back(cluster, *NAMES)
        for name in NAMES:
            assert await read(cluster, name) == OLD


async def power_cut_beside_a_broken_link(cluster):
    """Leave the last writes only on the disk of n3, whose link to n1 breaks."""
    await write(cluster, OLD)
    await only_n3_saves(cluster, NEW)
    cut(cluster)
    for disk in cluster.disks.values():
        disk.failure = None
    cluster.network.faults.partition("n1", ["n3"])


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_both_ends_of_a_broken_link_pull_through_the_third_node_after_a_power_cut():
    async with with_disks() as cluster:
        await power_cut_beside_a_broken_link(cluster)
        await back(cluster, *NAMES)
        for name in NAMES:
            assert await read(cluster, name) == NEW
        assert (await cluster.ask("n2", "stats"))["replicator"]["transfer_relayed"] > 0
        assert not any(disk.aside for disk in cluster.disks.values())

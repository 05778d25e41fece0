"""A node that the others have gone on without returns, and recovery that waits for its clock."""

import errno
from unittest.mock import patch

import attrs
import pytest
import trio

from actors import Ref
from actors.testing import virtual
from cluster.core.journal.frames import START, framed
from cluster.core.types import COUNTER_BITS, JOURNAL_BOOTS_MAX
from cluster.services.journal.contents import packed_head
from cluster.services.journal.loading import segment_of
from cluster.services.messages.ring_keeper import RingChanged
from tests.cluster.kit.memory_cluster import QUORUM
from tests.cluster.kit.ring_changes import ring_of
from tests.cluster.storage.test_disk_majority import (
    NAMES,
    OLD,
    SAVED_S,
    back,
    cut,
    read,
    start,
    with_disks,
    write,
)

RECOVERING = "hypercache_dist_partitions_warming"


async def go_on_without_n3(cluster, **options):
    await write(cluster, OLD)
    cut(cluster)
    await back(cluster, "n1", "n2", **options)


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_replica_that_was_left_behind_votes_only_once_its_disk_says_so():
    """Otherwise it would count as one that has acknowledged nothing, after another crash."""
    async with with_disks() as cluster:
        await go_on_without_n3(cluster)
        mend = cluster.break_disk("n3", 0.0, errno.ENOSPC)
        await start(cluster, "n3")
        await trio.sleep(10)
        assert cluster["n3"].counter(RECOVERING) == 256, "all of its partitions"
        mend()
        with trio.fail_after(5):
            await cluster.serving()


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_it_does_not_wait_for_a_long_interval():
    async with with_disks(fsync_interval_s=3600.0) as cluster:
        await go_on_without_n3(cluster, fsync_interval_s=3600.0)
        await back(cluster, "n3", fsync_interval_s=3600.0)
        assert cluster["n3"].counter(RECOVERING) == 0


@pytest.mark.swarm
@virtual(horizon_s=200)
async def test_a_new_member_that_was_left_behind_gets_the_ring_after_the_announcements():
    tell = Ref.tell_control

    async def tell_later(ref, message):
        await trio.sleep(0.05)
        tell(ref, message)

    def delay_rings(ref, message, **options):
        if isinstance(message, RingChanged):
            return nursery.start_soon(tell_later, ref, message)
        return tell(ref, message, **options)

    async with with_disks() as cluster, trio.open_nursery() as nursery:
        await write(cluster, OLD)
        await start(cluster, "n4")
        await cluster.wait_reachable("n1", *NAMES, "n4")
        cluster.disks["n4"].delay_s = 0.1
        await cluster.ask("n1", "change", join=["n4"])
        while (await ring_of(cluster, "n1")).epoch < 3:  # noqa: ASYNC110 - virtual
            await trio.sleep(0.01)
        assert cluster["n4"].node.journal.upkeep.saved.state.replicas.epoch == 2
        cut(cluster)
        await back(cluster, *NAMES)
        await trio.sleep(10)
        with patch.object(Ref, "tell_control", delay_rings):
            await start(cluster, "n4")
            await trio.sleep(10)
        assert (await ring_of(cluster, "n4")).epoch == 3
        assert cluster["n4"].counter(RECOVERING) == 0


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_discarded_journal_is_kept_though_the_node_crashes_before_it_is_renamed():
    async with with_disks() as cluster:
        await go_on_without_n3(cluster)
        disk = cluster.disks["n3"]
        old = {number for number, _ in await disk.sizes()}
        with patch.object(type(disk), "quarantine", side_effect=OSError(errno.EIO, "planted")):
            await back(cluster, "n3")
            await trio.sleep(SAVED_S)
            cluster.kill("n3")
        await back(cluster, "n3")
        await trio.sleep(SAVED_S)
        assert old <= {number for number, _ in cluster.disks["n3"].aside}


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_an_old_fence_does_not_destroy_the_last_replica_in_a_damaged_journal():
    async with with_disks() as cluster:
        await go_on_without_n3(cluster)
        await back(cluster, "n3")
        await trio.sleep(SAVED_S)
        await cluster.stop("n3")
        await back(cluster, "n3")
        await cluster.stop("n1")
        await write(cluster, {"key": "on two disks"}, level=QUORUM)
        for name in ("n2", "n3"):
            await cluster.stop(name)
        cluster.set_disk("n2")
        (first, size), *_ = await cluster.disks["n3"].sizes()
        cluster.disks["n3"].damage(first, size // 2)
        await back(cluster, *NAMES)
        await trio.sleep(SAVED_S)
        assert any(b"on two disks" in data for data in cluster.disks["n3"].aside.values())


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_journal_stays_whole_through_many_boots_with_a_full_disk():
    async with with_disks() as cluster:
        await write(cluster, OLD)
        mend = cluster.break_disk("n1", 0.0, errno.ENOSPC)
        for _ in range(8):
            cluster.kill("n1")
            await start(cluster, "n1")
            await trio.sleep(0.5)
            assert cluster["n1"].node.journal.found.replay.is_whole
        mend()
        await trio.sleep(5)
        cut(cluster)
        await back(cluster, "n1", "n2")
        assert await read(cluster) == OLD


@pytest.mark.slow
@pytest.mark.parametrize("apart_s", [0, 5])
@virtual(horizon_s=200)
async def test_sole_owners_serve_once_they_have_compared_their_clocks(apart_s):
    async with with_disks(2, replication_factor=1) as cluster:
        await trio.sleep(SAVED_S)
        for name in ("n1", "n2"):
            await cluster.stop(name)
        await start(cluster, "n1", replication_factor=1)
        await trio.sleep(apart_s)
        await back(cluster, "n2", replication_factor=1)
        await trio.sleep(5)
        assert cluster["n1"].counter(RECOVERING) == 0


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_node_with_a_wrong_clock_recovers_after_slow_first_answers():
    async with with_disks() as cluster:
        await cluster.stop("n3")
        faults, others = cluster.network.faults, ["n1", "n2"]
        slow = faults.delay("n3", others, 0.3, 0.3), faults.delay(others, "n3", 0.3, 0.3)
        await start(cluster, "n3", skew_ms=5_000)
        await trio.sleep(15)
        for each in slow:
            each.stop()
        await trio.sleep(30)
        assert cluster["n3"].counter(RECOVERING) == 0


@pytest.mark.slow
@virtual(horizon_s=200)
async def test_a_node_starts_again_if_peers_have_only_heard_of_its_later_boot():
    """Seed 720013 of the swarm: they accepted its connections, and ignored it for good."""
    async with with_disks() as cluster:
        await write(cluster, OLD)
        earlier = cluster.kill("n1").node.boot
        for name in ("n3", "n2"):  # each hears of that boot from the other
            await cluster.stop(name)
            await start(cluster, name)
            await trio.sleep(1)
        cluster.set_disk("n1")
        await start(cluster, "n1", skew_ms=-60_000)
        await trio.sleep(15)
        assert cluster["n1"].node.boot > earlier
        assert await read(cluster) == OLD


async def fail_to_start(disk, times):
    """Add a segment of a new boot for each start, as if that had failed on a taken port."""
    for _ in range(times):
        number, size = (await disk.sizes())[-1]
        last = segment_of(number, await disk.read(number)).head
        boot, boots = last.boot + (1 << COUNTER_BITS), [*last.boots, last.boot]
        head = attrs.evolve(last, number=number + 1, boot=boot, boots=boots, before_bytes=size)
        await disk.create(head.number, START + framed(packed_head(head), 0))
        await disk.sync(head.number)


@pytest.mark.slow
@pytest.mark.parametrize("times", [3, JOURNAL_BOOTS_MAX])
@virtual(horizon_s=400)
async def test_nodes_keep_their_journals_after_many_starts_that_met_nobody(times):
    async with with_disks() as cluster:
        await write(cluster, OLD)
        for name in NAMES:  # the first boot of a journal is always named
            await cluster.stop(name)
        await back(cluster, *NAMES)
        await trio.sleep(SAVED_S)
        for name in NAMES:
            await cluster.stop(name)
            await fail_to_start(cluster.disks[name], times)
        await trio.sleep(1)
        await start(cluster, *NAMES)
        await trio.sleep(15)
        assert [name for name in NAMES if cluster.disks[name].aside] == []
        assert await read(cluster) == OLD

"""Old values that could return from a disk: the rules against that, and what happens without
each.
"""

import errno
import random
from contextlib import contextmanager, nullcontext
from unittest.mock import PropertyMock, patch

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.core.journal.frames import frames_in
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.replay import Replay
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.messages.paxos import RegisterAccept
from cluster.core.owners.peer_journals import JournalVerdict, PeerJournals
from cluster.core.replicator.purging import tombstone_gc
from cluster.core.replicator.recovery.replica_judge import ReplicaJudge
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage.clock import HybridClock, ballot
from cluster.core.storage.record import make
from cluster.errors import ClusterError
from cluster.services.messages.replicator import PeerBatch
from cluster.wire.client_messages import FrameHeader
from tests.chaos.planted import disk_bugs
from tests.cluster.kit.memory_cluster import ALL, QUORUM, memory_cluster
from tests.cluster.kit.ring_changes import begin, finish, ring_of, spread

KEYS = [f"key-{number}" for number in range(50)]
OLD, NEW = dict.fromkeys(KEYS, "old"), dict.fromkeys(KEYS, "new")
SAVED_S = 1.2
LOSSES = "hypercache_dist_possible_data_loss_total"
PURGED_S = 110
"""Seconds until expired records are purged."""

WITH_THE_RULE = pytest.mark.parametrize("holds", [True, False], ids=["rule", "planted bug"])


@contextmanager
def purge_whatever_disks_have():
    """Plant the bug that owners do not wait for each other's disks before they purge."""
    with (
        patch.object(JournalLedger, "is_behind", lambda *_: False),
        patch.object(tombstone_gc, "floor_for", lambda _first, last: last),
    ):
        yield


def use_old_disks(*, is_on):
    """If `is_on`, plant the bug that nodes use a journal although it is outdated."""
    return (
        patch.object(PeerJournals, "judge", lambda *_: JournalVerdict.CURRENT)
        if is_on
        else nullcontext()
    )


async def restart(cluster, *names, **options):
    """Kill nodes together, and start them again with their disks."""
    for name in names:
        cluster.kill(name)
    for name in names:
        options = {"data_dir": "disk"} | options
        await cluster.start(name, seeds=("n1", "n2", "n3"), **options)


@pytest.mark.swarm
@WITH_THE_RULE
@virtual(horizon_s=1000)
async def test_nothing_is_purged_while_an_owner_has_it_in_memory_only(holds):
    with nullcontext() if holds else purge_whatever_disks_have(), use_old_disks(is_on=not holds):
        lagging = memory_cluster(3, data_dir="disk", fsync_interval_s=1.0)
        async with lagging as cluster, cluster.client() as cache:
            await cache.set_many(OLD, consistency=ALL)
            await trio.sleep(SAVED_S)
            cluster.disks["n1"].failure = errno.ENOSPC
            await cache.set_many(NEW, ttl=1, consistency=ALL)
            await trio.sleep(PURGED_S)
            await restart(cluster, "n1")
            await cluster.serving("n1")
            assert await cache.get_many(KEYS, consistency=ALL) == ({} if holds else OLD)


@pytest.mark.nightly
@pytest.mark.swarm
@WITH_THE_RULE
@pytest.mark.parametrize("all_crash", [False, True], ids=["one restarts", "all restart"])
@virtual(horizon_s=1000)
async def test_a_disk_that_its_node_ran_without_is_not_used_again(holds, all_crash):
    """n1 runs without its disk while keys expire. Then it starts twice before it meets others."""
    with use_old_disks(is_on=not holds):
        async with memory_cluster(3, data_dir="disk", boots_max=3) as cluster:
            async with cluster.client("n2", "n3") as cache:
                await cache.set_many(OLD, consistency=ALL)
                await trio.sleep(SAVED_S)
                await restart(cluster, "n1", data_dir=None)
                await cluster.serving("n1")
                await cache.set_many(NEW, ttl=1, consistency=ALL)
                await trio.sleep(PURGED_S)
            apart = cluster.network.faults.partition("n1", ["n2", "n3"])
            await restart(cluster, *(cluster.names if all_crash else ["n1"]))
            await trio.sleep(1)
            await restart(cluster, "n1")
            for fault in apart:
                fault.stop()
            await trio.sleep(3)  # until n1 has booted again
            await cluster.serving()
            async with cluster.client() as cache:
                assert await cache.get_many(KEYS, consistency=ALL) == ({} if holds else OLD)


@pytest.mark.slow
@pytest.mark.parametrize("data_dir", ["disk", None], ids=["full disk", "ran without it"])
@virtual()
async def test_a_later_boot_outdates_a_journal_only_if_the_node_ran_without_it(data_dir):
    """The journal of n1 lacks a boot in which its clock was ahead."""
    async with memory_cluster(3, data_dir="disk", boots_max=3) as cluster:
        await trio.sleep(SAVED_S)
        await cluster.stop("n1")
        cluster.disks["n1"].failure = errno.ENOSPC
        await cluster.start("n1", seeds=cluster.names, data_dir=data_dir, skew_ms=60_000)
        await trio.sleep(3)
        cluster.kill("n1")
        cluster.disks["n1"].failure = 0
        life = await cluster.start("n1", seeds=cluster.names, data_dir="disk")
        await trio.sleep(3)
        await cluster.serving("n1")
        assert life.earlier, "its peers have refused a boot"
        assert bool(await cluster.disks["n1"].quarantined_bytes()) == (data_dir is None)


@pytest.mark.swarm
@WITH_THE_RULE
@pytest.mark.parametrize("starts_alone", [False, True], ids=["among peers", "alone at first"])
@virtual(horizon_s=1000)
async def test_a_copy_of_a_disk_from_the_same_boot_is_not_used(holds, starts_alone):
    with use_old_disks(is_on=not holds):
        async with (
            memory_cluster(3, data_dir="disk", boots_max=3) as cluster,
            cluster.client("n2", "n3") as cache,
        ):
            await cache.set_many(OLD, consistency=ALL)
            await trio.sleep(SAVED_S)
            copy = cluster.disks["n1"].after_crash(random.Random(1))
            await cache.set_many(NEW, ttl=1, consistency=ALL)
            await trio.sleep(PURGED_S)
            cluster.kill("n1")
            cluster.disks["n1"] = copy
            if starts_alone:
                apart = cluster.network.faults.partition("n1", ["n2", "n3"])
                await cluster.start("n1", seeds=cluster.names, data_dir="disk")
                await trio.sleep(5)
                cluster.kill("n1")
                for fault in apart:
                    fault.stop()
            await cluster.start("n1", seeds=cluster.names, data_dir="disk")
            await trio.sleep(3)
            await cluster.serving("n1")
            assert await cache.get_many(KEYS, consistency=ALL) == ({} if holds else OLD)


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [True, False], ids=["old copy", "current disk"])
@virtual(horizon_s=1000)
async def test_a_start_with_a_clock_that_is_ahead_hides_no_old_copy(is_old):
    async with (
        memory_cluster(3, data_dir="disk", boots_max=3) as cluster,
        cluster.client("n2", "n3") as cache,
    ):
        await cache.set_many(OLD, consistency=ALL)
        await trio.sleep(SAVED_S)
        await restart(cluster, "n1", skew_ms=3_600_000)
        await trio.sleep(5)
        copy = cluster.disks["n1"].after_crash(random.Random(1))
        await cache.set_many(NEW, ttl=1, consistency=ALL)
        await trio.sleep(PURGED_S)
        cluster.kill("n1")
        if is_old:
            cluster.disks["n1"] = copy
        await cluster.start("n1", seeds=cluster.names, data_dir="disk")
        await trio.sleep(3)
        await cluster.serving("n1")
        assert await cache.get_many(KEYS, consistency=ALL) == {}
        assert bool(await cluster.disks["n1"].quarantined_bytes()) == is_old


@pytest.mark.nightly
@pytest.mark.swarm
@WITH_THE_RULE
@virtual(horizon_s=1000)
async def test_copies_from_before_a_change_of_the_ring_are_dropped(holds):
    """n4 is down while others own its keys, which expire; then it owns them again."""
    names = ("n1", "n2", "n3", "n4")
    no_ring, no_vote = PropertyMock(return_value=None), PropertyMock(return_value=())
    forget_ring = patch.multiple(FoundJournal, ring=no_ring, vote=no_vote, create=True)
    with nullcontext() if holds else forget_ring:
        async with memory_cluster(4, data_dir="disk") as cluster, cluster.client("n1") as cache:
            await cache.set_many(OLD, consistency=ALL)
            await trio.sleep(SAVED_S)
            cluster.kill("n4")
            await begin(cluster, *names[:3], removed=["n4"])
            await trio.sleep(2)
            await finish(cluster)
            await cache.set_many(NEW, ttl=1, consistency=ALL)
            await trio.sleep(PURGED_S)
            await begin(cluster, *(await members(cluster, "n4")))
            await finish(cluster)
            await cluster.start("n4", seeds=names[:3], data_dir="disk")
            await spread(cluster)
            await cluster.serving("n4")
            await trio.sleep(10)
            assert (await cache.get_many(KEYS, consistency=ALL) == {}) is holds


async def members(cluster, absent):
    """Return the members of the ring, and one that does not run."""
    return [*cluster.names, RingMember(absent, f"{absent}:7946")]


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_a_cluster_whose_clocks_were_set_back_reads_and_writes_what_it_had(holds):
    bug = nullcontext() if holds else patch.object(HybridClock, "advance_to", lambda *_: None)
    async with memory_cluster(3, data_dir="disk") as cluster:
        async with cluster.client() as cache:
            await cache.set_many(OLD, consistency=ALL)
            await trio.sleep(SAVED_S)
        with bug:
            await restart(cluster, *cluster.names, skew_ms=-3_600_000)
            await cluster.serving()
            async with cluster.client() as cache:
                with nullcontext() if holds else pytest.raises(ClusterError):
                    assert await cache.get_many(KEYS) == OLD
                    await cache.set_many(NEW)
                    assert await cache.get_many(KEYS, consistency=QUORUM) == NEW


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=1000)
async def test_records_saved_before_a_damaged_frame_are_not_loaded(holds):
    """The unreadable frames have the expiry of keys that all owners have purged since."""
    rule = nullcontext() if holds else patch.object(Replay, "damaged", lambda _: None)
    with rule:
        async with memory_cluster(3, data_dir="disk") as cluster, cluster.client("n2") as cache:
            await cache.set_many(OLD, consistency=ALL)
            await trio.sleep(SAVED_S)
            disk = cluster.disks["n1"]
            ((number, size_before_new),) = await disk.sizes()
            await cache.set_many(NEW, ttl=1, consistency=ALL)
            await trio.sleep(PURGED_S)
            ((_, size_after_purge),) = await disk.sizes()
            await cache.set("other", "value", consistency=ALL)
            await trio.sleep(SAVED_S)
            ends = [frame.end for frame in frames_in(await disk.read(number))]
            for at in (end for end in ends if size_before_new <= end < size_after_purge):
                disk.damage(number, at)
            await restart(cluster, "n1")
            await cluster.serving("n1")
            assert await cache.get_many(KEYS, consistency=ALL) == ({} if holds else OLD)


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_writes_that_a_crash_of_all_may_have_cost_are_counted(holds):
    rule = patch.object(Replay, "is_closed", PropertyMock(return_value=True), create=True)
    async with memory_cluster(3, data_dir="disk", fsync_interval_s=1.0) as cluster:
        await trio.sleep(SAVED_S)  # else the nodes forget their ring, too
        async with cluster.client() as cache:
            await cache.set_many(OLD, consistency=ALL)
        with nullcontext() if holds else rule:
            await restart(cluster, *cluster.names)
            await cluster.serving()
            async with cluster.client() as cache:
                assert await cache.get_many(KEYS, consistency=ALL) == {}, "nothing was saved yet"
        lost = sum(cluster[name].counter(LOSSES) for name in cluster.names)
        assert (lost > 0) is holds


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_a_node_that_starts_with_its_clock_ahead_expires_nothing_by_it(holds):
    with nullcontext() if holds else disk_bugs.one_clock_expires_values():
        async with memory_cluster(3, data_dir="disk") as cluster:
            async with cluster.client() as cache:
                await cache.set_many(OLD, ttl=3600, consistency=ALL)
                await cache.set("short", "." * 10_000, ttl=3, consistency=ALL)
                await trio.sleep(SAVED_S)
            apart = cluster.network.faults.partition("n1", ["n2", "n3"])
            await restart(cluster, "n1", skew_ms=7_200_000)
            await trio.sleep(3)
            for fault in apart:
                fault.stop()
            await cluster.serving()
            await trio.sleep(6)
            held = cluster["n1"].node.ledger.table.statistics()
            assert (held.expiring, held.gone) == ((len(KEYS), 1) if holds else (0, len(KEYS) + 1))


@pytest.mark.slow
@WITH_THE_RULE
@virtual(horizon_s=200)
async def test_acceptors_that_forgot_their_promises_refuse_earlier_ballots(holds):
    """All have promised a higher one before the crash, so a proposal may come too late."""
    key = KEYS[0].encode()
    async with memory_cluster(3, data_dir="disk") as cluster:
        async with cluster.client() as cache:
            await cache.set(KEYS[0], "old", consistency=Consistency.LINEARIZABLE)
        await trio.sleep(SAVED_S)
        before = cluster["n1"].node.ledger.clock.last
        late = make(ballot(before + 1, cluster["n1"].node.boot), b"\x02late")
        rule = patch.object(ReplicaJudge, "_refuse_earlier_ballots", lambda *_: None)
        with nullcontext() if holds else rule:
            await restart(cluster, *cluster.names)
            await cluster.serving()
        view, boot = await ring_of(cluster, "n1"), cluster["n1"].node.boot
        accept = RegisterAccept(1, trio.current_time() + 1, [key], [late], [b""], [1])
        header = FrameHeader(before, view.epoch, view.digest)
        replicator = cluster["n2"].node.system.ref("replicator")
        replicator.tell(PeerBatch("n1", boot, header, [accept], 100))
        await trio.sleep(0.1)
        held = cluster["n2"].node.ledger.table.get(key)
        assert (held != late) is holds


@pytest.mark.slow
@virtual(horizon_s=1000)
async def test_evicted_keys_stay_away_and_the_memory_has_its_limit():
    options = {"memory_max_bytes": 300_000, "value_max_bytes": 10_000, "data_dir": "disk"}
    async with memory_cluster(3, **options) as cluster:
        keys = [f"key-{number}" for number in range(600)]
        async with cluster.client() as cache:
            for start in range(0, len(keys), 50):
                await cache.set_many(dict.fromkeys(keys[start : start + 50], "." * 1000))
                await trio.sleep(0.2)
            await trio.sleep(PURGED_S)
            before = await cache.get_many(keys)
        await restart(cluster, *cluster.names, **options)
        await cluster.serving()
        async with cluster.client() as cache:
            assert await cache.get_many(keys) == before
        assert 0 < len(before) < 400
        for name in cluster.names:
            assert cluster[name].counter("hypercache_dist_memory_bytes") <= 300_000

"""Pulls around the broken link between n1 and n3 keep the rules of direct pulls."""

import random

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.transfer import RelayedRead, TransferRead
from cluster.core.replicator.recovery.announcer import Announcer
from cluster.services.messages.replicator import PeerBatch
from cluster.wire.client_messages import FrameHeader
from tests.cluster.kit.memory_cluster import ALL, QUORUM, memory_cluster
from tests.cluster.kit.ring_changes import ring_of

KEYS = [f"key-{number}" for number in range(40)]
OLD = dict.fromkeys(KEYS, "old")
NAMES = ("n1", "n2", "n3")
SAVED_S = 1.2
BACK_S = 15
PURGED_S = 110
DISK = {"data_dir": "disk", "fsync_interval_s": 1.0}
"""With an interval, a crashed node doubts its journal, and must pull from the others to vote."""


@pytest.fixture
def relays_learn_no_floors(monkeypatch):
    """Otherwise the relay itself refuses an old journal, and the two ends are not tested."""
    monkeypatch.setattr(Announcer, "_with_floors", lambda _self, _node, message: message)


async def counted(cluster, name, counter):
    return (await cluster.ask(name, "stats"))["replicator"][counter]


async def disk_with_purged_keys(cluster):
    """Return a copy of the disk of n3, whose keys have expired and were purged since."""
    async with cluster.client() as cache:
        await cache.set_many(OLD, consistency=ALL)
        await trio.sleep(SAVED_S)
        copy = cluster.disks["n3"].after_crash(random.Random(1))
        await cache.set_many(dict.fromkeys(KEYS, "new"), ttl=1, consistency=ALL)
    await trio.sleep(PURGED_S)
    return copy


@pytest.mark.slow
@pytest.mark.parametrize("has_defaults", [False, True])
@virtual(horizon_s=1000)
async def test_no_page_of_an_old_journal_is_taken_from_a_relay_that_has_just_recovered(
    request, has_defaults
):
    """n2 votes, but has not compared its replicas with those of n3 since it lost its disk."""
    disk = {"data_dir": "disk"} if has_defaults else DISK
    if not has_defaults:
        request.getfixturevalue("relays_learn_no_floors")
    async with memory_cluster(3, **disk, boots_max=3) as cluster:
        copy = await disk_with_purged_keys(cluster)
        cluster.kill("n2")
        del cluster.disks["n2"]
        await cluster.start("n2", seeds=NAMES, **disk)
        await cluster.serving()
        cluster.kill("n1")
        cluster.kill("n3")
        cluster.disks["n3"] = copy
        broken = cluster.network.faults.partition("n1", ["n3"])
        for name in ("n1", "n3"):
            await cluster.start(name, seeds=NAMES, **disk)
        await trio.sleep(BACK_S)
        assert has_defaults or await counted(cluster, "n2", "transfer_relayed") > 0
        for fault in broken:
            fault.stop()
        await trio.sleep(BACK_S)
        async with cluster.client() as cache:
            assert await cache.get_many(KEYS, consistency=QUORUM) == {}
            assert await cache.get_many(KEYS, consistency=ALL) == {}


@pytest.mark.slow
@pytest.mark.usefixtures("relays_learn_no_floors")
@virtual(horizon_s=1000)
async def test_an_old_journal_gets_no_vote_through_a_relay_that_has_lost_its_disk():
    """Only n1 can tell that the journal of n3 is old."""
    async with memory_cluster(3, **DISK, boots_max=3) as cluster:
        copy = await disk_with_purged_keys(cluster)
        cluster.kill("n2")
        cluster.kill("n3")
        del cluster.disks["n2"]
        cluster.disks["n3"] = copy
        broken = cluster.network.faults.partition("n1", ["n3"])
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=NAMES, **DISK)
        await trio.sleep(BACK_S)
        assert await counted(cluster, "n2", "transfer_relayed") > 0
        for fault in broken:
            fault.stop()
        await trio.sleep(BACK_S)
        async with cluster.client() as cache:
            assert await cache.get_many(KEYS, consistency=QUORUM) == {}
            assert await cache.get_many(KEYS, consistency=ALL) == {}
        assert await cluster.disks["n3"].quarantined_bytes()


async def pages_given_to_n1(cluster, boot, *, in_same_ring=True):
    """Let n2 pass a request of n1 on to n3 twice, and return how many pages n3 gives."""
    view = await ring_of(cluster, "n3")
    digest = view.digest if in_same_ring else view.digest ^ 1
    read = RelayedRead(
        "n1", boot, view.epoch, digest, "n3", TransferRead(1, [0], [], b"", 4096), []
    )
    header = FrameHeader(0, view.epoch, view.digest)
    before = await counted(cluster, "n3", "transfer_pages_given")
    for _ in range(2):
        batch = PeerBatch("n2", cluster["n2"].node.boot, header, [read], 100)
        cluster["n3"].node.system.ref("replicator").tell(batch)
        await trio.sleep(SAVED_S)
    return await counted(cluster, "n3", "transfer_pages_given") - before


@pytest.mark.slow
@pytest.mark.usefixtures("relays_learn_no_floors")
@virtual(horizon_s=200)
async def test_the_source_goes_by_the_fence_the_boot_and_the_ring_of_the_puller():
    async with memory_cluster(3, **DISK, boots_max=3) as cluster:
        await trio.sleep(SAVED_S)
        fenced_boot = cluster["n1"].node.boot
        for name in NAMES:
            cluster.kill(name)
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=NAMES, **DISK)
        await cluster.serving("n2", "n3")
        await trio.sleep(SAVED_S)
        assert await pages_given_to_n1(cluster, fenced_boot) == 0
        known = cluster["n3"].node.ledger.known_boots
        boot = known.fences["n1"] + 1
        assert await pages_given_to_n1(cluster, boot) == 1, "only once the boot is saved"
        assert known.latest("n1") == boot
        assert await pages_given_to_n1(cluster, boot, in_same_ring=False) == 0

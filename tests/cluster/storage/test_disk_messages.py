"""Journal, replicator and ring keeper talk by messages, whichever of them crashes or is late."""

import errno
import random
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from actors.tracing import TraceRecord
from cluster.core.journal import upkeep
from cluster.core.journal.flushes import ChangesSaved, ChangesToSave
from cluster.core.journal.ledger import JournalLedger
from cluster.core.storage import unsaved
from cluster.services.journal.journal import STRICT_PAUSE_S, Journal
from cluster.services.journal.loading import load_journal
from cluster.services.ring_keeper.ring_keeper import RingKeeper
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.kit.ring_changes import ring_of

VALUES = {f"key-{number}": "value" for number in range(40)}


@pytest.fixture(autouse=True)
def small_portions(monkeypatch):
    monkeypatch.setattr(unsaved, "PORTION_KEYS", 5)


async def on_disk(cluster, config):
    """Return what n1 would load after a power cut now."""
    loaded = await load_journal(
        cluster.copy_of_disk("n1"),
        cluster=config.cluster_name,
        node_id="n1",
        partitions=config.virtual_nodes,
        replication_factor=config.replication_factor,
        warn=pytest.fail,
    )
    return loaded.found


def crashing(actor, kind, number=1):
    """Let an actor crash on its `number`-th message of this kind, which is lost."""
    receive, seen = actor.receive, []

    def crash(self, ctx, message):
        if isinstance(message, kind):
            seen.append(message)
            if len(seen) == number:
                raise RuntimeError("planted")
        return receive(self, ctx, message)

    return patch.object(actor, "receive", crash)


@pytest.mark.slow
@virtual()
async def test_the_trace_shows_what_a_reply_has_waited_for():
    async with memory_cluster(1, data_dir="disk", fsync_interval_s=0) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(VALUES)
        records = [TraceRecord(*each) for each in cluster["n1"].ring]
        sent = [each.type for each in records if each.kind == "send"]
        assert sent[sent.index("ClientBatch") + 1 : sent.index("Replies")] == [
            "ChangesToSave",
            *("ContinueTurn", "ChangesToSave") * 2,
            "BeginTurn",
        ]


@pytest.mark.slow
@pytest.mark.parametrize("lost", [1, 2, 3])
@virtual()
async def test_a_write_is_acknowledged_once_a_crashed_journal_has_saved_it(lost):
    async with memory_cluster(1, data_dir="disk", fsync_interval_s=0) as cluster:
        node = cluster["n1"].node
        async with cluster.client() as cache:
            with crashing(Journal, ChangesToSave, lost):
                await cache.set_many(VALUES)
            assert len((await on_disk(cluster, node.config)).records) == len(VALUES)
        assert node.system.cell("journal").crashes == 1


@pytest.mark.slow
@virtual()
async def test_a_direct_read_begins_the_flush_that_it_waits_for():
    async with (
        memory_cluster(3, data_dir="disk", fsync_interval_s=0) as cluster,
        cluster.client(direct=True) as cache,
    ):
        node = cluster["n1"].node
        await cache.set("key", "value")
        await trio.sleep(1)
        began_at, direct = trio.current_time(), cache.statistics().direct
        for _ in range(3):
            node.ledger.unsaved.note([b"key"])
            assert await cache.get("key", consistency="ALL") == "value"
            assert not node.unsaved
        assert cache.statistics().direct == direct + 3
        assert trio.current_time() - began_at < STRICT_PAUSE_S


@pytest.mark.slow
@virtual()
async def test_a_disk_that_is_replaced_after_a_full_segment_gets_everything(monkeypatch):
    monkeypatch.setattr(upkeep, "SEGMENT_BYTES", 20_000)
    async with memory_cluster(1, data_dir="disk") as cluster:
        node = cluster["n1"].node
        async with cluster.client() as cache:
            await cache.set("key", random.Random(0).randbytes(30_000))
        for _ in range(30):
            await trio.sleep(0.1)
            if not node.unsaved:
                break
        assert node.journal.upkeep.is_full(1)
        await trio.sleep(0.1)  # well before the next flush is due
        cluster.disks["n1"].lose()
        await trio.sleep(10)
        assert len((await on_disk(cluster, node.config)).records) == 1


@pytest.mark.slow
@pytest.mark.parametrize("actor", ["journal", "replicator"])
@virtual()
async def test_a_full_mailbox_holds_up_no_flush(actor):
    options = {"data_dir": "disk", "fsync_interval_s": 1.0}
    async with memory_cluster(1, **options) as cluster, cluster.client() as cache:
        node = cluster["n1"].node
        await cache.set_many(VALUES)
        node.system.squeeze(actor)
        await trio.sleep(1)
        assert len((await on_disk(cluster, node.config)).records) == len(VALUES)


@pytest.mark.slow
@pytest.mark.parametrize("frozen", ["journal", "replicator"])
@pytest.mark.parametrize("crashes", [False, True])
@virtual()
async def test_the_rest_is_saved_though_the_replicator_answers_no_more(frozen, crashes):
    async with memory_cluster(1, data_dir="disk", fsync_interval_s=1.0) as cluster:
        life = cluster["n1"]
        async with cluster.client() as cache:
            await cache.set_many(VALUES)
            life.node.system.suspend(frozen)
        await trio.sleep(1)
        assert life.node.unsaved
        if crashes:
            life.crash("replicator")
            await life.ended.wait()
            cluster.bury("n1")
        else:
            await cluster.stop("n1")
        found = await on_disk(cluster, life.node.config)
        assert (len(found.records), found.replay.is_closed) == (len(VALUES), True)
        assert not life.node.unsaved


@pytest.mark.slow
@virtual()
async def test_no_flush_has_a_ring_with_the_vote_of_an_older_one():
    states, note_saved = [], JournalLedger.note_saved

    def noted(ledger, report):
        states.append(report.state)
        note_saved(ledger, report)

    async with memory_cluster(1, data_dir="disk") as cluster:
        await cluster.start("n2", seeds=("n1",), data_dir="disk")
        await cluster.wait_reachable("n1", "n2")
        with patch.object(JournalLedger, "note_saved", noted):
            await cluster.ask("n1", "change", join=["n2"])
            await trio.sleep(10)
        assert (await ring_of(cluster, "n1")).epoch == 3
    # For each flush: the epoch of its ring, and the epoch of its vote.
    epochs = {(each.ring[0], each.vote[0][0]) for each in states if each.ring and each.vote}
    assert {ring for ring, _ in epochs} == {1, 2, 3}
    assert all(ring <= vote for ring, vote in epochs)


@virtual()
async def test_a_ring_keeper_gets_the_report_that_it_has_lost_in_a_crash():
    async with memory_cluster(1, data_dir="disk") as cluster:
        await trio.sleep(1)
        with crashing(RingKeeper, ChangesSaved):
            mend = cluster.break_disk("n1", 0.0, errno.EIO)
            await trio.sleep(5)
        keeper = cluster["n1"].node.system.cell("ring_keeper")
        assert keeper.crashes == 1
        assert keeper.current._behaviour._agreement._disk_failure
        cluster["n1"].crash("journal")
        mend()
        await trio.sleep(5)
        assert not keeper.current._behaviour._agreement._disk_failure


@pytest.mark.slow
@virtual()
async def test_a_shutdown_continues_the_flush_under_way(monkeypatch):
    """Written twice, it might not fit on the disk."""
    async with memory_cluster(1, data_dir="disk", fsync_interval_s=20) as cluster:
        config, disk = cluster["n1"].node.config, cluster.disks["n1"]
        async with cluster.client() as cache:
            for number in range(320):
                await cache.set(f"key-{number}", bytes(100_000))
        append, sizes, has_begun = disk.append, [], trio.Event()

        async def counted(number, data):
            await append(number, data)
            sizes.append(len(data))
            if sum(sizes) > 1_000_000:
                has_begun.set()

        monkeypatch.setattr(disk, "append", counted)
        await has_begun.wait()
        await cluster.stop("n1")
        assert sum(sizes) < 33_000_000, "the 32 MB of values are written once"
        assert len((await on_disk(cluster, config)).records) == 320

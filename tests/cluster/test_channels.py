"""The six subsystems take every message from their memory channel, in their own task."""

from collections import Counter
from unittest.mock import Mock

import pytest
import trio

from actors._messaging.mailbox import Mailbox
from actors.testing import virtual
from cluster.core.messages.operations import DirectRead
from cluster.services.anti_entropy.anti_entropy import AntiEntropy
from cluster.services.failure_detector.failure_detector import FailureDetector
from cluster.services.hint_queue.hint_queue import HintQueue
from cluster.services.messages.replicator import ClientBatch
from cluster.services.rebalancer.rebalancer import Rebalancer
from cluster.services.replicator.replicator import Replicator
from cluster.services.ring_keeper.ring_keeper import RingKeeper
from cluster.wire.client_messages import FrameHeader
from tests.redis.port.ports import ports, say

SIX = (RingKeeper, Replicator, HintQueue, FailureDetector, AntiEntropy, Rebalancer)
CALLS = 30
REPLICATED_CALLS = 8 * CALLS
"""The calls of one `load` that need the replicator. Ordered database 16 has its own log."""


class Deliveries:
    """Counts, by class of actor, the messages that came by the channel and those that did not."""

    def __init__(self, monkeypatch):
        self.by_channel = Counter()
        self.past_channel = Counter()
        self._own_tasks = {}
        self._taken = {}
        """By task: the item that it has last taken out of a mailbox."""
        self._watch_mailboxes(monkeypatch)
        for actor in SIX:
            self._watch_actor(monkeypatch, actor)

    def _watch_mailboxes(self, monkeypatch):
        take = Mailbox.take

        def watched_take(mailbox):
            item = take(mailbox)
            self._taken[trio.lowlevel.current_task()] = getattr(item, "envelope", item)
            return item

        monkeypatch.setattr(Mailbox, "take", watched_take)

    def _watch_actor(self, monkeypatch, actor):
        started, receive = actor.started, actor.receive

        async def watched_started(behaviour, ctx):
            await started(behaviour, ctx)
            self._own_tasks[ctx] = trio.lowlevel.current_task()

        def watched_receive(behaviour, ctx, message):
            task = trio.lowlevel.current_task()
            envelope = self._taken.pop(task, None)
            was_taken = isinstance(envelope, tuple) and envelope[0] is message
            is_own_task = self._own_tasks.get(ctx) is task
            counts = self.by_channel if was_taken and is_own_task else self.past_channel
            counts[actor] += 1
            return receive(behaviour, ctx, message)

        monkeypatch.setattr(actor, "started", watched_started)
        monkeypatch.setattr(actor, "receive", watched_receive)


async def write_and_read(cluster, *, direct):
    async with cluster.client("n1", direct=direct) as cache:
        for number in range(CALLS):
            await cache.set(f"key {number}", number, ttl=60)
            await cache.get(f"key {number}")
            await cache.incr("count")


async def use_redis(connect, database):
    link = await connect("n1")
    await say(link, f"select {database}")
    for number in range(CALLS):
        await say(link, f"set key{number} {number}")
        await say(link, f"get key{number}")


async def load(cluster, connect):
    async with trio.open_nursery() as nursery:
        nursery.start_soon(lambda: write_and_read(cluster, direct=True))
        nursery.start_soon(lambda: write_and_read(cluster, direct=False))
        nursery.start_soon(use_redis, connect, 0)
        nursery.start_soon(use_redis, connect, 16)


@pytest.mark.slow
@virtual()
async def test_no_message_passes_the_channel_of_a_subsystem(monkeypatch):
    deliveries = Deliveries(monkeypatch)
    async with ports() as (cluster, connect):
        await load(cluster, connect)
        cluster.kill("n3")
        await load(cluster, connect)
        await cluster.start("n3", seeds=("n1",))
        await load(cluster, connect)
        await cluster.ask("n1", "sync")
    assert not deliveries.past_channel
    # In each of the three loads, a typical call takes a request, a peer's copy and its reply.
    assert deliveries.by_channel[Replicator] > 3 * 3 * REPLICATED_CALLS
    assert all(deliveries.by_channel[actor] > CALLS for actor in SIX), deliveries.by_channel


@pytest.mark.slow
@virtual()
async def test_a_subsystem_that_lets_others_run_its_handler_is_found(monkeypatch):
    monkeypatch.setattr(FailureDetector, "never_waits", True)
    deliveries = Deliveries(monkeypatch)
    async with ports(1):
        await trio.sleep(5)
    assert list(deliveries.past_channel) == [FailureDetector]


@virtual()
async def test_a_reader_hears_of_its_batch_once_that_is_served():
    """`on_taken` runs after the read is counted: the reader times direct requests by it."""
    async with ports(1) as (cluster, _):
        node = cluster["n1"].node
        coordinator = node.system.cell("replicator").current._behaviour._coordinator
        counted = []
        read = DirectRead(1, trio.current_time() + 1, [b"k"])
        batch = ClientBatch(7, Mock(), FrameHeader(0, 0, 0), [read], 0)
        batch.on_taken = lambda: counted.append(coordinator.counters.direct_reads)
        node.system.ref("replicator").tell(batch)
        await trio.sleep(0.1)
        assert counted == [1]

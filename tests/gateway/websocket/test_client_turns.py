"""A client hands over what has arrived in turns, and is refused what has waited too long."""

from contextlib import AsyncExitStack
from functools import partial
from unittest.mock import ANY

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import FailureCode, Read, Refused, Settled
from cluster.core.scheduling.fair_queue import REQUEST_WORK, TURN_WORK
from cluster.environment import SimulatedEnvironment
from cluster.errors import ConnectionLost
from cluster.gateway.scheduling import turns
from cluster.gateway.websocket.client_writer import NO_REQUEST
from cluster.gateway.websocket.connected_principals import ConnectedPrincipals
from cluster.gateway.websocket.graceful_close import GracefulClose
from cluster.services.messages.front_door import Replies
from cluster.services.messages.replicator import ClientBatch
from cluster.wire.client_messages import FrameHeader
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.gateway.kit.door_world import NOBODY, client, front_door, write

CYCLE_S = 0.1


def read(request_id, timeout_s=2.0):
    return Read(request_id, 2, trio.current_time() + timeout_s, [b"k"])


def ids_by_batch(world):
    """Return the request ids of each batch for the replicator; 0 for a message without one."""
    batches = world.told(world.replicator, ClientBatch)
    return [[getattr(each, "request_id", 0) for each in batch.requests] for batch in batches]


def take_waiting(world):
    """Report each batch as taken by the replicator, once."""
    for batch in world.told(world.replicator, ClientBatch):
        on_taken, batch.on_taken = batch.on_taken, lambda: None
        on_taken()


async def take_batches(world, seconds):
    """Play a replicator that takes each batch within 10 ms."""
    for _ in range(round(seconds * 100)):
        await trio.sleep(0.01)
        take_waiting(world)


@pytest.fixture
def slow_cycles(monkeypatch):
    async def wait_until_idle(_):
        await trio.sleep(CYCLE_S)

    monkeypatch.setattr(turns, "IDLE_WAIT_S", 1.0)
    monkeypatch.setattr(SimulatedEnvironment, "wait_until_idle", wait_until_idle)


@virtual()
async def test_frames_that_have_arrived_are_one_batch_for_each_ring():
    """A header is a clock, an epoch and the ring's digest.

    A batch has its frames' highest clock.
    """
    async with front_door() as world, client(world) as caller:
        for number, (clock, digest) in enumerate(((5, 7), (9, 7), (3, 8)), 1):
            caller.arrive(write(number), header=FrameHeader(clock, 1, digest))
        await trio.sleep(0.1)
        assert ids_by_batch(world) == [[1, 2], [3]]
        headers = [each.header for each in world.told(world.replicator, ClientBatch)]
        assert headers == [FrameHeader(9, 1, 7), FrameHeader(3, 1, 8)]


@virtual()
async def test_a_large_frame_takes_several_turns_each_after_the_one_before_was_taken():
    async with front_door() as world, client(world) as caller:
        await caller.send(*map(read, range(1, 101)))
        await trio.sleep(0.5)
        assert len(ids_by_batch(world)) == 1
        await take_batches(world, 0.2)
        batches = ids_by_batch(world)
        assert [each for batch in batches for each in batch] == [*range(1, 101)]
        assert max(map(len, batches)) <= TURN_WORK // REQUEST_WORK


@pytest.mark.slow
@pytest.mark.usefixtures("slow_cycles")
@virtual()
async def test_a_quiet_client_does_not_wait_for_the_turns_of_another():
    async with front_door() as world, client(world) as caller, client(world, 71, "q") as quiet:
        await caller.send(*map(read, range(1, 301)))
        await take_batches(world, 0.25)
        quiet.arrive(read(999))
        await trio.sleep(0.001)
        assert ids_by_batch(world)[-1] == [999]


@pytest.mark.slow
@pytest.mark.usefixtures("slow_cycles")
@virtual()
async def test_a_burst_that_takes_nearly_all_of_its_time_is_served_whole():
    async with front_door() as world, client(world) as caller:
        await caller.send(*map(read, range(1, 351)))
        await take_batches(world, 1.4)
        assert ids_by_batch(world)[-1][-1] < 350
        await take_batches(world, 0.6)
        assert sum(map(len, ids_by_batch(world))) == 350
        assert world.counter("requests_shed", "websocket") == 0


@pytest.mark.slow
@pytest.mark.usefixtures("slow_cycles")
@virtual()
async def test_under_lasting_overload_each_request_begins_in_time_or_is_refused():
    sent_at, refused = {}, {}

    async def hear(caller):
        while True:
            for answer in await caller.receive():
                assert answer.code == FailureCode.OVERLOADED
                refused[answer.request_id] = trio.current_time()

    async with front_door() as world, client(world) as caller, trio.open_nursery() as nursery:
        nursery.start_soon(hear, caller)
        nursery.start_soon(take_batches, world, 10)
        for first in range(1, 2400, 40):  # the node takes about 20 in this time
            sent_at.update(dict.fromkeys(range(first, first + 40), trio.current_time()))
            await caller.send(*map(read, range(first, first + 40)), Settled(1))
            await trio.sleep(CYCLE_S)
        await trio.sleep(1.5)
        nursery.cancel_scope.cancel()
        begun = [each for batch in ids_by_batch(world) for each in batch]
        assert world.counter("requests_shed", "websocket") == len(refused) > 500
    assert begun.count(0) == 60, "what needs no answer is never refused"
    assert sorted([*filter(None, begun), *refused]) == [*sent_at]
    assert all(0.8 < at - sent_at[each] < 1.5 for each, at in refused.items())


@virtual()
async def test_frames_before_a_bad_one_count_and_those_after_it_do_not():
    async with front_door() as world, client(world) as caller:
        caller.arrive(write(1))
        caller.connection.peer.deliver(b"no frame")
        caller.arrive(write(2))
        with pytest.raises(ConnectionLost, match="1002"):
            await caller.receive()
        assert ids_by_batch(world) == [[1]]


@virtual()
async def test_a_client_whose_token_ends_learns_that_its_waiting_requests_were_not_read(
    monkeypatch,
):
    reading, ends = GracefulClose.reading, []

    def noting(closer, number, reader):
        ends.append(partial(closer.end, number, "the token has expired"))
        return reading(closer, number, reader)

    monkeypatch.setattr(GracefulClose, "reading", noting)
    monkeypatch.setattr(ConnectedPrincipals, "may_get_older_answers", lambda *_: False)
    async with front_door() as world, client(world) as caller:
        await caller.send(*map(read, range(1, 101)))
        await trio.sleep(0.01)
        ends[0]()
        await take_batches(world, 0.02)
        [batch] = world.told(world.replicator, ClientBatch)
        answers = [Refused(each.request_id, FailureCode.TIMEOUT, "") for each in batch.requests]
        batch.reply_to.tell(Replies(NOBODY, answers))
        assert await caller.receive() == answers
        goodbye = Refused(
            NO_REQUEST, FailureCode.DRAINING, "the token has expired", message_count=ANY
        )
        assert await caller.receive() == [goodbye]


@pytest.mark.slow
@virtual()
async def test_coordinated_reads_of_many_connections_share_a_round():
    async def rounds():
        return sum([(await cluster.ask(n, "stats"))["replicator"]["rounds"] for n in cluster.lives])

    async with memory_cluster(3, **QUIET) as cluster, AsyncExitStack() as stack:
        connecting = [cluster.client(direct=False) for _ in range(10)]
        caches = [await stack.enter_async_context(each) for each in connecting]
        await trio.sleep(1)
        for life in cluster.lives.values():  # so that frames arrive together
            cluster.network.delivery.busy_s[life.host] = 0.01
        before = await rounds()
        async with trio.open_nursery() as nursery:
            for cache in caches:
                nursery.start_soon(cache.get, "k")
        assert 0 < await rounds() - before <= len(cluster.lives)

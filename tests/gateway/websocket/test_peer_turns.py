"""In its turn, the connection of a peer hands over all frames that have arrived."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.ordered import OrderedPart
from cluster.errors import ConnectionLost
from cluster.gateway.websocket import readers
from cluster.services.messages.peers import OrderedHeard
from cluster.services.messages.replicator import PeerBatch
from cluster.wire.client_messages import FrameHeader, RingRequest
from tests.gateway.kit.door_world import CODEC, NOBODY, front_door, peer, replica_write


async def rounds_by_batch(world):
    await trio.sleep(0.1)
    batches = world.told(world.replicator, PeerBatch)
    return [[each.round_id for each in batch.messages] for batch in batches]


@virtual()
async def test_frames_that_have_arrived_are_one_batch_with_their_highest_clock():
    async with front_door() as world, peer(world) as caller:
        for number, clock in enumerate((5, 9, 7, 0)):
            caller.arrive(replica_write(number), header=FrameHeader(clock, 1, 1))
        assert await rounds_by_batch(world) == [[0, 1, 2, 3]]
        [batch] = world.told(world.replicator, PeerBatch)
        assert batch.header == FrameHeader(9, 1, 1)


@virtual()
async def test_each_message_keeps_the_ring_under_which_it_was_sent():
    async with front_door() as world, peer(world) as caller:
        for number, digest in enumerate((7, 7, 8, 8)):
            caller.arrive(replica_write(number), header=FrameHeader(0, 1, digest))
        assert await rounds_by_batch(world) == [[0, 1], [2, 3]]
        assert [each.header.digest for each in world.told(world.replicator, PeerBatch)] == [7, 8]


@virtual()
async def test_a_message_for_another_actor_begins_a_new_batch():
    async with front_door() as world, peer(world) as caller:
        caller.arrive(replica_write(0))
        caller.arrive(RingRequest(), replica_write(1))
        caller.arrive(replica_write(2))
        assert await rounds_by_batch(world) == [[0], [1, 2]]


@pytest.mark.parametrize("header", [FrameHeader(0, 0, 0), FrameHeader(5, 1, 1)])
@virtual()
async def test_lone_parts_keep_their_order_and_are_counted_like_other_frames(header):
    parts = [OrderedPart(16, number, 0, 1, b"part") for number in range(2)]
    async with front_door() as world, peer(world) as caller:
        for number, part in enumerate(parts):
            caller.arrive(part, header=header)
            caller.arrive(replica_write(number))
        assert await rounds_by_batch(world) == [[0], [1]]
        assert [each.part for each in world.told(world.ordered, OrderedHeard)] == parts
        assert world.counter("frames", "peer", "in") == 4


@pytest.mark.parametrize("limit", ["PEER_TURN_FRAMES", "PEER_TURN_BYTES"])
@virtual()
async def test_a_turn_has_limits(monkeypatch, limit):
    async with front_door() as world, peer(world) as caller:
        size_bytes = len(CODEC.encode(NOBODY, [replica_write(0)], trio.current_time()))
        monkeypatch.setattr(readers, limit, 3 if limit == "PEER_TURN_FRAMES" else 3 * size_bytes)
        for number in range(5):
            caller.arrive(replica_write(number))
        assert await rounds_by_batch(world) == [[0, 1, 2], [3, 4]]
        assert world.told(world.replicator, PeerBatch)[0].size_bytes == 3 * size_bytes


@virtual()
async def test_frames_before_a_bad_one_count_and_those_after_it_do_not():
    async with front_door() as world, peer(world) as caller:
        caller.arrive(replica_write(0))
        caller.connection.peer.deliver(b"no frame")
        caller.arrive(replica_write(1))
        with pytest.raises(ConnectionLost, match="1002"):
            await caller.receive()
        assert await rounds_by_batch(world) == [[0]]

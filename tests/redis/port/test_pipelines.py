"""Connections share the room for commands that wait."""

import pytest
import trio

from actors.testing import virtual
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from cluster.redis.port.pipelines import (
    CHUNK_BYTES,
    RECEIVE_BYTES,
    STUCK_S,
    OverrunError,
    PipelineRoom,
    PipelineStream,
)

READ_BYTES = RECEIVE_BYTES + CHUNK_BYTES


class Client:
    """Sends numbered chunks, and takes each answer after `pause_s`."""

    def __init__(self, room, nursery, chunks, pause_s=float("inf"), is_known=True):
        self.chunks, self.pause_s, self.sent, self.overruns = chunks, pause_s, 0, []
        self.stream = PipelineStream(
            self, room, nursery, lambda: is_known, lambda: self.overruns.append(trio.current_time())
        )

    async def receive_some(self, size):
        await trio.sleep(0.001 if self.sent < self.chunks else float("inf"))
        self.sent += 1
        return bytes([self.sent]) * size

    def receive_now(self, size):
        return bytes([self.sent]) * size

    async def send_all(self, _):
        await trio.sleep(self.pause_s)


@pytest.mark.slow
@virtual()
async def test_a_client_that_reads_its_answers_is_slowed_down_and_never_closed():
    room = PipelineRoom(10 * READ_BYTES, KeptBytes(0))
    async with trio.open_nursery() as nursery:
        client = Client(room, nursery, 100, STUCK_S / 2)
        for number in range(1, 101):
            assert (await client.stream.receive_some())[0] == number
            await client.stream.send_all(b"answer")
            assert room.taken_bytes <= room.size_bytes
        assert (client.overruns, room.taken_bytes) == ([], 0)
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@virtual()
async def test_half_of_the_room_is_filled_while_commands_are_executed():
    """A known client has one chunk taken and five read ahead. Of a stranger, none is read ahead."""
    room = PipelineRoom(10 * READ_BYTES, KeptBytes(0))
    async with trio.open_nursery() as nursery:
        client, stranger = Client(room, nursery, 100), Client(room, nursery, 100, is_known=False)
        await stranger.stream.receive_some()
        await client.stream.receive_some()
        await trio.sleep(60)
        assert (client.sent, stranger.sent, client.overruns) == (6, 1, [])
        client.stream.close()
        assert (room.taken_bytes, room.streams) == (0, {})
        nursery.cancel_scope.cancel()


@virtual()
async def test_the_connection_that_holds_the_most_makes_room():
    room = PipelineRoom(10 * READ_BYTES, KeptBytes(0))
    async with trio.open_nursery() as nursery:
        large, small = Client(room, nursery, 9), Client(room, nursery, 5)
        for client in (large, small):
            nursery.start_soon(client.stream.send_all, b"answer")
            await trio.sleep(1)
        assert small.sent < 5
        await trio.sleep(STUCK_S)
        assert (len(large.overruns), small.overruns, small.sent) == (1, [], 5)
        assert room.taken_bytes == 5 * READ_BYTES
        with pytest.raises(OverrunError):
            await large.stream.receive_some()
        nursery.cancel_scope.cancel()

"""Requests that will get no answer no longer count against a client's limit."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import DirectRead, Read, ReadReply, Settled, Write
from cluster.core.scheduling.usage import REQUESTS
from cluster.core.types import Level
from cluster.net.handshake import dial_handshake
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.handshake import client_hello
from tests.cluster.kit.memory_cluster import memory_cluster

CODEC, EMPTY_HEADER = Codec(), FrameHeader(0, 0, 0)
REQUESTS_PER_FRAME = 1000


@pytest.mark.slow
@virtual()
async def test_a_client_is_read_on_however_much_of_it_came_too_late_or_twice():
    """After twice its limit of late and repeated requests, a client's read is still answered."""
    async with memory_cluster(1) as cluster:
        transport = cluster.network.transport("client")
        async with transport.dial("n1:7946", timeout_s=1) as connection:
            await dial_handshake(connection, client_hello(7), CODEC, 5)

            async def send(*messages):
                await connection.send(CODEC.encode(EMPTY_HEADER, messages, trio.current_time()))

            async def outcome(number):
                with trio.fail_after(5):
                    while True:
                        frame = CODEC.decode(await connection.receive(), trio.current_time())
                        for each in frame.messages:
                            if getattr(each, "request_id", None) == number:
                                return each

            now = trio.current_time()
            await send(Write(1, Level.QUORUM, now + 2, [b"k"], [b"\x01v"]))
            await outcome(1)
            await send(Settled(2))
            late = DirectRead(3, now - 1, [b"k"])
            copy = Write(1, Level.QUORUM, now + 60, [b"k"], [b"\x01v"])
            for _ in range(2 * REQUESTS // REQUESTS_PER_FRAME):
                await send(*[late, copy] * (REQUESTS_PER_FRAME // 2))
            await send(Read(4, Level.QUORUM, trio.current_time() + 2, [b"k"]))
            assert isinstance(await outcome(4), ReadReply)

"""Real nodes stop under load: callers notice nothing, and no client keeps a node from stopping."""

import socket
from contextlib import suppress

import pytest
import trio

from cluster.client import connect
from cluster.wire.handshake import client_hello
from tests.process.kit.raw import CODEC, NOBODY, PATIENCE_S, frame

pytestmark = pytest.mark.process

CALLERS = 32
CLIENTS = 4
PAUSE_S = 0.2
VALUE_BYTES = 1_000_000
SLOW_BYTES_PER_S = 2_000
READ = 3
KEY = b"big"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)


class Callers:
    """Callers that write and increment in a loop; any error ends the test."""

    def __init__(self):
        self.added = 0

    async def run(self, addresses, numbers):
        async with connect(*addresses, timeout=PATIENCE_S) as cache, trio.open_nursery() as nursery:
            for number in numbers:
                nursery.start_soon(self.call, cache, f"key-{number}")

    async def call(self, cache, key):
        turn = 0
        while True:
            turn += 1
            await cache.set(key, turn)
            await cache.incr("counter")
            self.added += 1
            await trio.sleep(PAUSE_S)


def masked(data):
    """Return a websocket frame as a client sends it."""
    assert len(data) < 126
    return bytes((0x82, 0x80 | len(data))) + bytes(4) + data


async def read_slowly(address, *, task_status):
    """Request a large value, and read 2 kB/s of the answer until the connection ends."""
    host, port = address.rsplit(":", 1)
    sock = trio.socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
    await sock.connect((host, int(port)))
    async with trio.SocketStream(sock) as stream:
        await stream.send_all(UPGRADE)
        while b"\r\n\r\n" not in await stream.receive_some(1000):
            pass
        await stream.send_all(masked(CODEC.encode(NOBODY, [client_hello(5)], 0.0)))
        await stream.receive_some(10_000)
        await stream.send_all(masked(frame([READ, 1, 1, 60_000, [KEY]])))
        await stream.receive_some(1000)
        task_status.started()
        with suppress(trio.BrokenResourceError):
            while await stream.receive_some(SLOW_BYTES_PER_S // 10):  # noqa: ASYNC110 - on purpose
                await trio.sleep(0.1)


@pytest.mark.nightly
async def test_founders_restart_one_after_the_other_under_load_and_nobody_notices(local_cluster):
    """At the end, a node also stops by itself although a slow client is still reading from it."""
    callers = Callers()
    with trio.fail_after(5 * PATIENCE_S):
        async with trio.open_nursery() as nursery:
            for first in range(CLIENTS):
                numbers = range(first, CALLERS, CLIENTS)
                nursery.start_soon(callers.run, local_cluster.addresses, numbers)
            for node in local_cluster.nodes:
                before = callers.added
                while callers.added < before + CALLERS:  # noqa: ASYNC110 - any of them
                    await trio.sleep(0.01)
                assert await node.terminate() == 0
                await node.restart()
            nursery.cancel_scope.cancel()
        async with connect(*local_cluster.addresses, timeout=PATIENCE_S) as cache:
            # Each caller may have been in the middle of an increment at the end.
            assert callers.added <= await cache.get("counter") <= callers.added + CALLERS
            await cache.set(KEY.decode(), b"x" * VALUE_BYTES)
        async with trio.open_nursery() as nursery:
            first = local_cluster.nodes[0]
            await nursery.start(read_slowly, first.ws)
            assert await first.terminate(PATIENCE_S) == 0, "it ended by itself"
            nursery.cancel_scope.cancel()

"""A client that writes to a node that has stopped still reads what the node had sent before."""

import asyncio
import select
import threading

import pytest
import trio
import uvloop

from cluster.client.asyncio import connect
from cluster.core.messages.operations import FailureCode, Refused, Write
from cluster.errors import ConnectionLost
from cluster.net.tls.certificates import Certificates
from cluster.net.websocket.transport import WebSocketTransport
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.certificates import local_files
from tests.kit.waiting import until
from tests.net.websocket.test_transport import listening

pytestmark = pytest.mark.skipif(not hasattr(select, "POLLRDHUP"), reason="waits in a Linux way")

LARGE = bytes(100_000)
"""Smaller writes are gathered by uvloop."""


@pytest.fixture(params=["plain", "tls"])
def certificates(request):
    return Certificates(local_files(), "none") if request.param == "tls" else None


def stand_still_until(sock, event):
    """Block the event loop until the socket has this event."""
    poll = select.poll()
    poll.register(sock.fileno(), event)
    assert poll.poll(PATIENCE_S * 1000)


async def send_for_ever(connection):
    while True:
        await connection.send(b"request")


async def test_a_connection_on_trio_has_its_frames_after_a_send_has_failed(certificates):
    closed = trio.Event()

    async def say_goodbye(connection):
        await connection.send(b"answer")
        await connection.receive()
        await connection.send(b"last message")
        connection._stream.close()
        closed.set()

    transport = WebSocketTransport(trust=certificates, certificates=certificates)
    async with (
        listening(transport, say_goodbye) as address,
        transport.dial(address, timeout_s=PATIENCE_S) as connection,
    ):
        await connection.send(b"request")
        await closed.wait()
        with pytest.raises(ConnectionLost):
            await send_for_ever(connection)
        with pytest.raises(ConnectionLost):
            await connection.flush()
        assert await connection.receive() == b"answer"
        assert await connection.receive() == b"last message"
        with pytest.raises(ConnectionLost):
            await connection.receive()


@pytest.mark.slow
@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_a_client_on_asyncio_takes_an_unread_write_to_another_node(new_loop, certificates):
    asked, stands_still = [], threading.Event()

    def script_of(node, address):
        def script(message):
            if asked or not isinstance(message, Write):
                return NotImplemented
            asked.append((node, address))
            stands_still.wait(PATIENCE_S)
            return Refused(0, FailureCode.DRAINING, "stopped: ask another node")

        return script

    async def main(town):
        tls = certificates and certificates.files.ca
        async with connect(*town.addresses, timeout=PATIENCE_S, tls=tls) as cache:
            await until(lambda: all(link.state == "up" for link in cache.statistics().links))
            write = asyncio.create_task(cache.set("key", 1))
            await until(lambda: asked)
            [(node, address)], driver = asked, cache._driver
            sock = driver._by_address[address].transport.get_extra_info("socket")
            stands_still.set()
            stand_still_until(sock, select.POLLIN)
            town.stop(node)
            stand_still_until(sock, select.POLLRDHUP)
            for _ in range(2):  # the first write is answered by a reset, so that the next fails
                driver.send(address, LARGE)
            await write
            assert await cache.get("key") == 1

    with (
        nodes_beside(certificates=certificates) as town,
        asyncio.Runner(loop_factory=new_loop) as runner,
    ):
        for node, address in zip(town.nodes, town.addresses, strict=True):
            node.script = script_of(node, address)
        runner.run(main(town))

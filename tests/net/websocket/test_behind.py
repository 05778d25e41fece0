"""Data that `send_now` has accepted and the kernel has not: sent once and in order, or the end."""

import select
import socket
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from cluster.errors import ConnectionLost
from cluster.net.tcp import stream
from cluster.net.websocket.frames import PING, PONG, frame_of
from cluster.net.websocket.transport import WebSocketTransport

FRAME = bytes(range(256)) * 60
BUFFER_BYTES = 8 * len(FRAME)
QUIET_S = 0.05
OPCODE_BITS = 0x0F


@asynccontextmanager
async def behind():
    """A dialled connection with unsent data, and its other end, which reads nothing."""
    ends = []

    async def stand_still(connection):
        ends.append(connection)
        await trio.sleep_forever()

    transport = WebSocketTransport()
    async with trio.open_nursery() as nursery:
        address = await nursery.start(transport.serve, "127.0.0.1:0", stand_still)
        async with transport.dial(address, timeout_s=60) as connection:
            await trio.testing.wait_all_tasks_blocked()
            # The kernel would let buffers grow, by how quick both sides are, and take more later.
            narrow(connection, socket.SO_SNDBUF)
            narrow(ends[0], socket.SO_RCVBUF)
            while has_room(connection):
                await connection.flush()  # returns at once, since there is enough room
                while connection.send_now(FRAME):
                    pass
                await trio.testing.wait_all_tasks_blocked(QUIET_S)
            # A late acknowledgement can still free some room, so more waits than both buffers hold.
            rest = bytes(connection._stream._rest or b"")
            connection._stream.take(rest + connection._websocket.framed(FRAME) * 64)
            yield connection, ends[0]
            connection.abort("the test is over")
        nursery.cancel_scope.cancel()


def narrow(connection, buffer):
    """Set the size of a socket buffer, which the kernel then no longer changes."""
    connection._stream._socket.setsockopt(socket.SOL_SOCKET, buffer, BUFFER_BYTES)


def has_room(connection):
    """Whether the kernel accepts more data now. It does if a third of its buffer is free."""
    poll = select.poll()
    poll.register(connection._stream._socket, select.POLLOUT)
    return bool(poll.poll(0))


async def outcome(call):
    """Return the type of the exception that `call` raises; None if it succeeds."""
    try:
        with trio.fail_after(60):
            await call()
    except Exception as error:  # noqa: BLE001 - whatever it is, the test looks at it
        return type(error)
    return None


async def test_to_flush_after_the_end_says_that_it_has_ended():
    async with behind() as (connection, _):
        connection.abort("gone")
        ended = await outcome(connection.flush)
    assert ended is ConnectionLost
    assert not connection.has_unsent


@pytest.mark.slow
async def test_a_flush_that_takes_too_long_ends_the_connection(monkeypatch):
    async with behind() as (connection, _):
        monkeypatch.setattr(stream, "SEND_TIMEOUT_S", 0.2)
        flushed = await outcome(connection.flush)
        received = await outcome(connection.receive)
    assert (flushed, received) == (ConnectionLost, ConnectionLost)


@pytest.mark.slow
async def test_closing_while_it_flushes_raises_nothing():
    async with behind() as (connection, _), trio.open_nursery() as nursery:
        nursery.start_soon(outcome, connection.flush)
        await trio.testing.wait_all_tasks_blocked()
        closed = await outcome(connection.aclose)
        nursery.cancel_scope.cancel()
    assert closed is None


@pytest.mark.slow
async def test_a_ping_while_it_flushes_does_no_harm():
    async with behind() as (connection, other), trio.open_nursery() as nursery:
        nursery.start_soon(outcome, connection.flush)
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(outcome, connection.receive)
        await other._stream.send_all(frame_of(PING, b"", None))
        await trio.testing.wait_all_tasks_blocked(QUIET_S)
        ended, unsent = connection._ended, bytes(connection._websocket.outgoing)
        nursery.cancel_scope.cancel()
    assert not ended
    assert unsent[0] & OPCODE_BITS == PONG, "the pong waits until the begun frame is sent"

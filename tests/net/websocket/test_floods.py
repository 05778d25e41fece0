"""A connection that sends without end: others get their turn, and memory does not grow."""

import struct
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from cluster.net.websocket import connection as websocket_connection
from cluster.net.websocket.connection import CONTROL_FRAMES_MAX
from cluster.net.websocket.frames import BINARY, frame_of
from cluster.net.websocket.protocol import FRAMES_AT_ONCE, ServerWebSocket
from cluster.net.websocket.transport import WebSocketTransport
from tests.kit.memory import retained_bytes
from tests.net.websocket.test_transport import Witness, listening, serve, upgraded
from tests.net.worlds import LIMITS, TEST_TIMEOUT_S, never

MASK = bytes(4)
PING, PONG, CLOSE, FINAL = 0x89, 0x8A, 0x88, 0x80
WHOLE, PIECE, MORE = 0x82, 0x02, 0x00
"""First bytes of frames. A message is `WHOLE`, or a `PIECE`, any number of `MORE`, and `FINAL`."""


def frame(head, payload=b""):
    """Return a short frame of a client; `head` is its first byte."""
    assert len(payload) < 126
    return bytes((head, 0x80 | len(payload))) + MASK + payload


async def send(stream, data):
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):  # it is cut off
        await stream.send_all(data)


async def tick(turns):
    """Add an item to `turns` whenever the event loop lets this task run."""
    while True:
        await trio.lowlevel.checkpoint()
        turns.append(None)


@pytest.mark.parametrize(("head", "size"), [(PING, 125), (PING, 0), (PONG, 0)])
async def test_control_frames_without_end_are_cut_off_and_hold_up_nobody(head, size, monkeypatch):
    monkeypatch.setattr(
        websocket_connection, "CONTROL_FRAMES_PER_S", 0.0
    )  # however long this takes
    transport, witness, turns = WebSocketTransport(LIMITS), Witness(), []
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            address = await serve(nursery, transport, witness)
            stream = await upgraded(address)
            nursery.start_soon(tick, turns)
            nursery.start_soon(send, stream, frame(head, bytes(size)) * 3 * CONTROL_FRAMES_MAX)
            heard = b""
            while data := await stream.receive_some(10_000):
                heard += data
            await witness.ended.wait()
            await stream.aclose()
            nursery.cancel_scope.cancel()
    assert len(turns) >= CONTROL_FRAMES_MAX / FRAMES_AT_ONCE, "others have their turn"
    assert b"pings and pongs per second" in heard
    assert struct.pack("!H", 1008) in heard
    assert "1008" in witness.reasons[0]


async def test_a_message_in_countless_pieces_arrives_and_holds_up_nobody():
    transport, witness, turns = WebSocketTransport(LIMITS), Witness(), []
    pieces = 2_000
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            address = await serve(nursery, transport, witness)
            stream = await upgraded(address)
            nursery.start_soon(tick, turns)
            for _ in range(2):
                await stream.send_all(frame(PIECE, b"a"))
                await stream.send_all((frame(MORE) + frame(MORE, b"b")) * pieces)
                await stream.send_all(frame(FINAL, b"c"))
            left = 2 * (4 + pieces + 2)  # the same comes back, each in one frame
            while left:
                left -= len(await stream.receive_some(left))
            await stream.aclose()
            nursery.cancel_scope.cancel()
    assert witness.frames == [b"a" + b"b" * pieces + b"c"] * 2
    assert len(turns) >= 4 * pieces / FRAMES_AT_ONCE


@pytest.mark.slow
def test_empty_pieces_take_no_memory():
    websocket = ServerWebSocket(1 << 20, CONTROL_FRAMES_MAX)
    frames = frame(PIECE) + frame(MORE) * 30_000 + frame(MORE, b"x") * 3_000
    before = retained_bytes(websocket)
    assert websocket.receive(frames) == []
    while websocket.has_more:
        assert websocket.receive(b"") == []
    assert retained_bytes(websocket) - before < 10_000
    assert websocket.receive(frame(FINAL)) == [b"x" * 3_000]


async def test_a_client_that_goes_on_sending_does_not_spoil_the_end(monkeypatch):
    """Its pings get no answer, and its messages are dropped, until it closes the connection,
    too.
    """
    monkeypatch.setattr("cluster.net.websocket.connection.CLOSE_TIMEOUT_S", TEST_TIMEOUT_S)
    transport = WebSocketTransport(LIMITS)
    go = trio.Event()

    async def leave(_connection):
        await go.wait()

    async with listening(transport, leave) as address:
        stream = await upgraded(address)
        go.set()
        farewell = await stream.receive_some(100)
        assert farewell[0] == CLOSE
        await stream.send_all((frame(PING, b"?") + frame(WHOLE, b"late")) * 100)
        await stream.send_all(frame(CLOSE, struct.pack("!H", 1000)))
        assert await stream.receive_some(100) == b"", "closed in order, not reset"
        await stream.aclose()


@pytest.mark.slow
async def test_a_stream_without_end_does_not_keep_a_node_from_closing():
    transport, turns = WebSocketTransport(LIMITS), []
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            async with trio.open_nursery() as serving:
                address = await serve(serving, transport, never)
                stream = await upgraded(address)
                nursery.start_soon(send_for_ever, stream)
                nursery.start_soon(tick, turns)
                await trio.sleep(0.1)
                serving.cancel_scope.cancel()
            nursery.cancel_scope.cancel()
        await stream.aclose()
    assert transport._listener._open == 0


async def send_for_ever(stream):
    data = frame(WHOLE, b"x") * 40_000
    try:
        while True:
            await stream.send_all(data)
    except trio.BrokenResourceError:
        pass


@pytest.mark.slow
async def test_half_a_message_is_not_waited_for_for_ever(monkeypatch):
    monkeypatch.setattr("cluster.net.websocket.connection.REST_WITHIN_S", 0.2)
    transport, witness = WebSocketTransport(LIMITS), Witness()
    async with listening(transport, witness) as address:
        stream = await upgraded(address)
        await stream.send_all(frame(WHOLE, b"whole") + frame(PIECE, b"half"))
        heard = b""
        while data := await stream.receive_some(1000):
            heard += data
        await witness.ended.wait()
        await stream.aclose()
    assert witness.frames == [b"whole"]
    assert "the rest of a message did not come" in witness.reasons[0]
    assert b"the rest of a message did not come" in heard


async def test_the_rest_of_a_large_message_is_received_once_there_is_room():
    """The first message waits for its room. The second loses it, which ends the connection."""
    transport, witness = WebSocketTransport(LIMITS), Witness()
    sizes, room = [], trio.Event()
    message = frame_of(BINARY, bytes(500_000), 0)

    @asynccontextmanager
    async def keep(size_bytes):
        with trio.CancelScope() as scope:
            sizes.append(size_bytes)
            await room.wait()
            if len(sizes) == 2:
                scope.cancel()
            yield scope

    async def handle(connection):
        connection.keep = keep
        await witness(connection)

    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            address = await serve(nursery, transport, handle)
            stream = await upgraded(address)
            nursery.start_soon(send, stream, message)
            while not sizes:  # noqa: ASYNC110 - the node tells nobody
                await trio.sleep(0.01)
            assert witness.frames == []
            room.set()
            left = 500_000
            while left > 0:
                left -= len(await stream.receive_some(left))
            await send(stream, message[:-1])
            await witness.ended.wait()
            await stream.aclose()
            nursery.cancel_scope.cancel()
    assert [len(each) for each in witness.frames] == [500_000]
    assert sizes == [len(message)] * 2
    assert "other clients needed the memory" in witness.reasons[0]

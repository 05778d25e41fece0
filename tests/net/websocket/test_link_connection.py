"""Writes of trio-websocket and frames that are written at once share one stream."""

import random
import socket
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from cluster.errors import ConnectionLost
from cluster.net.signs import Sign
from cluster.net.tcp import stream
from cluster.net.websocket import connection
from cluster.net.websocket.frames import PING, frame_of
from tests.net.worlds import DIAL_S, LIMITS, TEST_TIMEOUT_S, EncryptedLinkWorld, LinkWorld

LARGE = random.Random(1).randbytes(LIMITS.frame_bytes_max)

pytestmark = pytest.mark.parametrize("kind", [LinkWorld, EncryptedLinkWorld])


@asynccontextmanager
async def ends(kind):
    """Both ends of a link whose buffers cannot hold `LARGE`, and a nursery."""
    world, (tell, told) = kind(), trio.open_memory_channel(1)

    async def hold(accepted):
        await tell.send(accepted)
        await trio.sleep_forever()

    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(world.server.serve, world.bind, hold)
            async with world.client.dial(address, timeout_s=DIAL_S) as link:
                peer = await told.receive()
                for end, buffer in ((link, socket.SO_SNDBUF), (peer, socket.SO_RCVBUF)):
                    tcp = getattr(end._stream, "_tcp", end._stream)
                    tcp._socket.setsockopt(socket.SOL_SOCKET, buffer, len(LARGE) // 8)
                yield link, peer, nursery
                nursery.cancel_scope.cancel()


async def test_no_frame_overtakes_one_that_is_in_the_library(kind):
    async def send(task_status):
        task_status.started()
        await link.send(b"first")

    async with ends(kind) as (link, peer, nursery):
        async with link._websocket._stream_lock:  # as while it writes a pong
            await nursery.start(send)
            assert not link.send_now(b"second")
        assert await peer.receive() == b"first"


@pytest.mark.parametrize("flushes", [False, True])
async def test_a_pong_follows_the_rest_of_a_frame(monkeypatch, kind, flushes):
    """The peer's allowance of control frames is not refilled here, so it counts the one pong."""
    monkeypatch.setattr(connection, "CONTROL_FRAMES_PER_S", 0)
    async with ends(kind) as (link, peer, nursery):
        assert link.send_now(LARGE)
        assert link.has_unsent
        if flushes:
            nursery.start_soon(link.flush)
        await peer._stream.send_all(frame_of(PING, b"", None))
        await peer.send(b"after the ping")
        await trio.testing.wait_all_tasks_blocked()
        assert await peer.receive() == LARGE
        assert await link.receive() == b"after the ping"
        await link.send(b"after the pong")
        assert await peer.receive() == b"after the pong"
        assert peer._websocket.control_frames_left == connection.CONTROL_FRAMES_MAX - 1


async def test_a_message_and_the_close_frame_follow_the_rest_of_a_frame(monkeypatch, kind):
    monkeypatch.setattr("cluster.net.websocket.link_connection.CLOSE_TIMEOUT_S", TEST_TIMEOUT_S)
    async with ends(kind) as (link, peer, nursery):
        assert link.send_now(LARGE)
        nursery.start_soon(link.send, LARGE[::-1])
        await trio.testing.wait_all_tasks_blocked()
        nursery.start_soon(link.aclose, "all is said")
        assert [await peer.receive(), await peer.receive()] == [LARGE, LARGE[::-1]]
        with pytest.raises(ConnectionLost, match="all is said"):
            await peer.receive()


async def test_nothing_follows_a_send_that_was_cancelled_halfway(kind):
    async with ends(kind) as (link, peer, _):
        async with trio.open_nursery() as sending:
            sending.start_soon(link.send, LARGE)
            await trio.testing.wait_all_tasks_blocked()
            sending.cancel_scope.cancel()
        assert not link.send_now(b"late")
        with pytest.raises(ConnectionLost, match="a send was interrupted"):
            await link.send(b"late")
        with pytest.raises(ConnectionLost):
            await peer.receive()


async def test_sender_and_reader_learn_that_the_peer_takes_nothing(monkeypatch, kind):
    async def fails(call, *args):
        with pytest.raises(ConnectionLost, match="accepted no bytes"):
            await call(*args)

    async with ends(kind) as (link, _, _), trio.open_nursery() as both:
        monkeypatch.setattr(stream, "SEND_TIMEOUT_S", 0.01)
        both.start_soon(fails, link.receive)
        both.start_soon(fails, link.send, LARGE)


async def test_both_ends_see_the_progress_of_a_large_frame(monkeypatch, kind):
    monkeypatch.setattr(connection, "PROGRESS_S", 0)
    report, sender_signs = trio.open_memory_channel(1000)
    receiver_signs = set()
    async with ends(kind) as (link, peer, nursery):
        link.watch(report.send_nowait)
        peer.watch(receiver_signs.add)
        nursery.start_soon(link.send, LARGE)
        assert await peer.receive() == LARGE
        assert receiver_signs == {await sender_signs.receive()} == {Sign.PROGRESS}

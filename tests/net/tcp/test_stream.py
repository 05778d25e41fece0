"""The TCP stream: it tries the socket first, and waits for the event loop only if it must."""

import select
import socket
import sys

import pytest
import trio
import trio.testing

from cluster.net.tcp import stream as tcp
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S
from cluster.net.tcp.stream import TcpStream


@pytest.fixture
def pair():
    """The two ends of a TCP connection on this machine."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        left = socket.create_connection(listener.getsockname())
        right, _ = listener.accept()
    streams = TcpStream(left), TcpStream(right)
    yield streams
    for stream in streams:
        stream.close()


async def fill(stream):
    """Send until the kernel accepts nothing more; it may still be transmitting."""
    while select.select((), (stream._socket,), (), 0.05)[1]:
        stream._send(bytes(1_000_000))
    await trio.lowlevel.checkpoint()


async def test_sent_bytes_arrive(pair):
    left, right = pair
    await left.send_all(b"hello")
    assert await right.receive_some() == b"hello"


async def test_a_send_that_need_not_wait_passes_no_checkpoint(pair):
    with trio.testing.assert_no_checkpoints():
        await pair[0].send_all(b"x" * 100)


async def test_a_full_buffer_waits_for_the_reader(pair):
    left, right = pair
    data = bytes(range(256)) * 16_384
    got = bytearray()

    async def read():
        while len(got) < len(data):
            got.extend(await right.receive_some(100_000))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await left.send_all(data)
    assert got == data


async def test_after_a_full_read_the_rest_comes_without_waiting(pair):
    left, right = pair
    await left.send_all(b"abcdef")
    assert await right.receive_some(3) == b"abc"
    assert await right.receive_some(3) == b"def"


async def test_the_end_of_the_stream_is_empty_bytes(pair):
    left, right = pair
    await left.send_all(b"last")
    await left.send_eof()
    assert await right.receive_some() == b"last"
    assert await right.receive_some() == b""
    await right.send_all(b"still")
    assert await left.receive_some() == b"still"


async def test_a_gone_reader_breaks_the_sender(pair):
    left, right = pair
    right.close()
    await trio.testing.wait_all_tasks_blocked()
    with pytest.raises(trio.BrokenResourceError):
        await left.send_all(b"x" * 10_000_000)


async def test_closing_wakes_who_waits(pair):
    left, _ = pair

    async def read():
        with pytest.raises(trio.ClosedResourceError):
            await left.receive_some()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await trio.testing.wait_all_tasks_blocked()
        left.close()
    for use in (left.receive_some, left.send_eof):
        with pytest.raises(trio.ClosedResourceError):
            await use()
    with pytest.raises(trio.ClosedResourceError):
        await left.send_all(b"x")


async def test_two_senders_are_a_bug_that_is_told(pair):
    left, right = pair
    async with trio.open_nursery() as nursery:
        nursery.start_soon(left.send_all, b"x" * 10_000_000)
        await trio.testing.wait_all_tasks_blocked()
        with pytest.raises(trio.BusyResourceError):
            await left.send_all(b"y")
        nursery.cancel_scope.cancel()
    right.close()


async def test_a_reader_that_takes_nothing_for_long_breaks_the_connection(pair, mock_clock):
    await fill(pair[0])
    mock_clock.autojump_threshold = 0
    with pytest.raises(trio.BrokenResourceError, match="accepted no bytes for 5 s"):
        await pair[0].send_all(b"x" * 10_000_000)


async def test_a_reader_is_slow_for_as_long_as_it_acknowledges_something(
    pair, mock_clock, monkeypatch
):
    await fill(pair[0])
    mock_clock.autojump_threshold = 0
    unacknowledged_bytes = iter([900] * 5 + [800] * 5 + [700] * 6)
    monkeypatch.setattr(tcp, "_untaken_bytes", lambda _: next(unacknowledged_bytes))
    began_at = trio.current_time()
    with pytest.raises(trio.BrokenResourceError, match="accepted no bytes for 5 s"):
        await pair[0].send_all(b"x" * 10_000_000)
    assert trio.current_time() - began_at == 15, "two periods of 5 s with progress, one without"


@pytest.mark.skipif(sys.platform != "linux", reason="others do not tell it")
async def test_the_kernel_tells_what_was_not_acknowledged(pair):
    left, right = pair
    to_read = left._send(bytes(10_000_000))
    assert 0 < tcp._untaken_bytes(left._socket) <= to_read
    while to_read:
        to_read -= len(await right.receive_some())
    with trio.fail_after(30):
        while tcp._untaken_bytes(left._socket):  # noqa: ASYNC110 - the kernel tells nobody
            await trio.sleep(0.01)


async def test_send_now_delivers_without_a_checkpoint(pair):
    left, right = pair
    with trio.testing.assert_no_checkpoints():
        assert left.send_now(b"hello")
    assert not left.has_unsent
    assert await right.receive_some() == b"hello"


@pytest.mark.slow
async def test_the_rest_of_a_partial_send_goes_before_later_data(pair):
    left, right = pair
    data = bytes(range(256)) * 65_536
    assert left.send_now(data)
    assert left.has_unsent
    assert not left.send_now(b"refused"), "it would overtake the rest"
    got = bytearray()

    async def read():
        while not got.endswith(b"last"):
            got.extend(await right.receive_some(100_000))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await left.send_all(b"last")
    assert got == data + b"last"
    assert not left.has_unsent


async def test_a_full_buffer_takes_nothing_now(pair):
    left, _ = pair
    while not left.has_unsent:
        assert left.send_now(bytes(100_000))
    assert not left.send_now(b"x")


async def test_nothing_is_sent_now_on_a_closed_stream(pair):
    pair[0].close()
    with pytest.raises(trio.ClosedResourceError):
        pair[0].send_now(b"x")


@pytest.mark.slow
async def test_a_cancelled_flush_does_not_send_bytes_twice(pair):
    left, right = pair
    data = b"".join(number.to_bytes(4, "big") for number in range(4_000_000))
    assert left.send_now(data)
    assert left.has_unsent
    got = bytearray()
    while len(got) < len(data) // 2:
        with trio.move_on_after(0.001):
            await left.send_all(b"")
        with trio.move_on_after(0.001):
            got.extend(await right.receive_some(1_000_000))

    async def read():
        while len(got) < len(data):
            got.extend(await right.receive_some(1_000_000))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        await left.send_all(b"")
    assert got == data


async def test_has_unread_reports_pending_bytes_without_waiting(pair):
    left, right = pair
    assert not right.has_unread
    await left.send_all(b"hello")
    assert right.has_unread
    assert await right.receive_some() == b"hello"
    assert not right.has_unread
    right.put_back(b"lo")
    assert right.has_unread
    left.close()
    assert await right.receive_some() == b"lo"
    assert not right.has_unread, "its end is nothing to read"


async def test_bytes_that_are_put_back_are_read_first(pair):
    left, right = pair
    await left.send_all(b"abcdef")
    head = await right.receive_some()
    right.put_back(head)
    assert await right.receive_some(4) == b"abcd"
    assert await right.receive_some(4) == b"ef"
    await left.send_all(b"g")
    assert await right.receive_some(4) == b"g"


async def test_the_kernel_looks_after_connections_whose_other_side_may_have_vanished(pair):
    for stream in pair:
        sock = stream._socket
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            options = ("TCP_KEEPIDLE", "TCP_KEEPINTVL", "TCP_KEEPCNT", "TCP_USER_TIMEOUT")
            idle_s, every_s, count, unacknowledged_ms = (
                sock.getsockopt(socket.IPPROTO_TCP, getattr(socket, name)) for name in options
            )
            assert idle_s + every_s * count == UNREACHABLE_AFTER_S
            assert unacknowledged_ms == UNREACHABLE_AFTER_S * 1000


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="this machine has no IPv6")
async def test_an_ipv4_client_of_an_ipv6_port_goes_by_its_own_address():
    with socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)) as client:
            accepted = TcpStream(listener.accept()[0])
            assert accepted.remote == f"127.0.0.1:{client.getsockname()[1]}"
            accepted.close()

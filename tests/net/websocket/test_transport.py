"""Cases for real sockets only: half frames, half-open handshakes, huge announced sizes, IPv6."""

import functools
import math
import socket
import struct
import tracemalloc
from contextlib import asynccontextmanager

import attrs
import pytest
import trio

from cluster.errors import ConnectionLost
from cluster.net.dial_causes import NotListening
from cluster.net.interface import BadFrame
from cluster.net.websocket import pending_handshakes
from cluster.net.websocket.accepted_opening import objection
from cluster.net.websocket.link_connection import _Reader
from cluster.net.websocket.transport import WebSocketTransport
from tests.net.worlds import DIAL_S, LIMITS, TEST_TIMEOUT_S, echo, never

UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
)
TEXT, BINARY, MASKED, LENGTH16, LENGTH64 = 0x81, 0x82, 0x80, 126, 127
MASK = bytes(4)


@pytest.fixture
def errors():
    return []


@pytest.fixture
def transport(errors):
    return WebSocketTransport(LIMITS, on_error=lambda _remote, error: errors.append(error))


async def serve(nursery, transport, handler, bind="127.0.0.1:0"):
    return await nursery.start(functools.partial(transport.serve, bind, handler))


@asynccontextmanager
async def listening(transport, handler, bind="127.0.0.1:0"):
    """Serve `handler` for the length of a block, which gets the address and a time limit."""
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            yield await serve(nursery, transport, handler, bind)
            nursery.cancel_scope.cancel()


async def assert_echoes(transport, address):
    async with transport.dial(address, timeout_s=DIAL_S) as connection:
        await connection.send(b"hello")
        assert await connection.receive() == b"hello"


async def upgraded(address):
    """Return a raw TCP stream after a websocket handshake."""
    host, port = address.rsplit(":", 1)
    stream = await trio.open_tcp_stream(host, int(port))
    await stream.send_all(UPGRADE)
    answer = b""
    while not answer.endswith(b"\r\n\r\n"):
        answer += await stream.receive_some(1)
    assert answer.startswith(b"HTTP/1.1 101")
    return stream


class Witness:
    """A handler that echoes messages and records how each connection ended."""

    def __init__(self):
        self.frames, self.reasons, self.ended = [], [], trio.Event()

    async def __call__(self, connection):
        try:
            while True:
                frame = await connection.receive()
                self.frames.append(frame)
                await connection.send(frame)
        except ConnectionLost as lost:
            self.reasons.append(str(lost))
            self.ended.set()
            raise


async def test_a_client_killed_in_the_middle_of_a_frame_leaves_nothing(transport, errors):
    witness = Witness()
    async with (
        listening(transport, witness) as address,
        transport.dial(address, timeout_s=DIAL_S) as other,
    ):
        stream = await upgraded(address)
        head = bytes((BINARY, MASKED | LENGTH16)) + struct.pack("!H", 5000) + MASK
        await stream.send_all(head + bytes(1234))
        linger = struct.pack("ii", 1, 0)  # a reset instead of an orderly end
        stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        stream.socket.close()
        await witness.ended.wait()
        await other.send(b"untouched")
        assert await other.receive() == b"untouched"
        while transport._listener._open > 1:  # noqa: ASYNC110 - it tells nobody
            await trio.sleep(0.01)
    assert witness.frames == [b"untouched"]
    assert "dropped by the other side" in witness.reasons[0]
    assert errors == []


async def test_an_announced_huge_message_allocates_nothing(transport):
    witness = Witness()
    async with listening(transport, witness) as address:
        stream = await upgraded(address)
        tracemalloc.start()
        head = bytes((BINARY, MASKED | LENGTH64)) + struct.pack("!Q", 1 << 40) + MASK
        await stream.send_all(head + bytes(LIMITS.frame_bytes_max + 1))
        await witness.ended.wait()
        _, peak = tracemalloc.get_traced_memory()
        tracemalloc.stop()
        farewell = await stream.receive_some(1000)
        await stream.aclose()
    assert peak < 8 * LIMITS.frame_bytes_max
    assert farewell[:1] == b"\x88", "a close frame"
    assert struct.unpack("!H", farewell[2:4]) == (1009,), "the code for a message that is too big"
    assert b"1048576 bytes" in farewell
    assert "1009" in witness.reasons[0]


async def half_open(address):
    """Open connections that do not complete the websocket handshake."""
    host, port = address.split(":")
    streams = [await trio.open_tcp_stream(host, int(port)) for _ in range(3)]
    await streams[0].send_all(UPGRADE[:30])
    return streams


async def test_half_open_handshakes_hold_up_nobody(transport):
    async with listening(transport, echo) as address:
        silent = await half_open(address)
        await assert_echoes(transport, address)
        for stream in silent:
            await stream.aclose()


@pytest.mark.slow
async def test_half_open_handshakes_end():
    transport = WebSocketTransport(attrs.evolve(LIMITS, handshake_timeout_s=0.2))
    async with listening(transport, echo) as address:
        for stream in await half_open(address):
            assert await stream.receive_some(100) == b""
            await stream.aclose()
    assert len(transport._listener._pending_handshakes) == 0
    assert transport.turned_away["silent"].value == 3


@pytest.fixture
def patient():
    """Return a transport that closes silent connections only if others wait."""
    return WebSocketTransport(attrs.evolve(LIMITS, handshake_timeout_s=60.0))


async def fill_with_handshakes(transport, address):
    """Return silent streams that take all places for handshakes."""
    host, port = address.split(":")
    silent = [await trio.open_tcp_stream(host, int(port)) for _ in range(LIMITS.handshakes_max)]
    while len(transport._listener._pending_handshakes) < len(silent):  # noqa: ASYNC110 - it tells nobody
        await trio.sleep(0.01)
    return silent


async def test_slow_openings_make_room_for_others(patient, monkeypatch):
    monkeypatch.setattr(pending_handshakes, "SLOW_S", 0.0)
    async with listening(patient, echo) as address:
        silent = await fill_with_handshakes(patient, address)
        await assert_echoes(patient, address)
        assert patient.turned_away["silent"].value == 1
        for stream in silent:
            await stream.aclose()


async def test_connections_that_wait_for_the_handshake_are_limited(patient, monkeypatch):
    monkeypatch.setattr(pending_handshakes, "SLOW_S", math.inf)
    async with listening(patient, echo) as address:
        silent = await fill_with_handshakes(patient, address)
        with pytest.raises(ConnectionLost):
            async with patient.dial(address, timeout_s=DIAL_S):
                raise AssertionError("one too many")
        assert patient.turned_away["full"].value == 1
        for stream in silent:
            await stream.aclose()


STRANGERS = {
    "noise": (b"\x00" * 100, b"", "other than a websocket request"),
    "blank lines": (b"\r\n" * 50, b"", "other than a websocket request"),
    "letters": (b"A" * 100_000, b"", "other than a websocket request"),
    "TLS": (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(500), b"", "TLS"),
    "HTTP": (b"GET / HTTP/1.1\r\nHost: x\r\n\r\n", b"HTTP/1.1 426 ", "--http"),
    "HEAD": (b"HEAD / HTTP/1.1\r\nHost: x\r\n\r\n", b"HTTP/1.1 426 ", "--http"),
    "an upload": (b"PUT /a HTTP/1.1\r\n\r\n" + bytes(500_000), b"HTTP/1.1 426 ", "--http"),
    "HTTP/2": (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"HTTP/1.1 426 ", "--http"),
    "a web page": (
        UPGRADE.replace(b"Host: x", b"Host: x\r\nOrigin: https://elsewhere.example"),
        b"HTTP/1.1 403 ",
        "a web page tried to connect",
    ),
    "a long head": (b"GET /" + b"a" * 20_000, b"HTTP/1.1 431 ", "more than 16384 bytes"),
    "a bad upgrade": (UPGRADE.replace(b"GET", b"PUT"), b"HTTP/1.1 400 ", "HTTP/1.1 GET"),
    "HTTP/1.0": (UPGRADE.replace(b"/1.1", b"/1.0"), b"HTTP/1.1 400 ", "HTTP/1.1 GET"),
    "no host": (UPGRADE.replace(b"Host: x\r\n", b""), b"HTTP/1.1 400 ", "or Host"),
    "no key": (UPGRADE.replace(b"-Key", b"-Kay"), b"HTTP/1.1 400 ", "lacks Sec-WebSocket-Key"),
    "an old websocket": (UPGRADE.replace(b": 13", b": 8"), b"HTTP/1.1 426 ", "other than 13"),
}
"""What a client sends, how the answer to it begins, and a part of the logged reason."""


async def test_any_valid_name_of_a_node_opens_a_websocket(transport):
    async with trio.open_nursery() as nursery:
        host, port = (await serve(nursery, transport, echo)).split(":")
        for name in ("cache.xn--p1ai", "n1.", f"n1.{'a' * 63}", "xn--", "[::1]", "n_1"):
            async with await trio.open_tcp_stream(host, int(port)) as stream:
                named = f"Host: {name}:{port}".encode()
                with trio.fail_after(TEST_TIMEOUT_S):
                    await stream.send_all(UPGRADE.replace(b"Host: x", named))
                    assert (await stream.receive_some()).startswith(b"HTTP/1.1 101 "), name
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("offer", [b"websocket, h2c", b"h2c,WebSocket", b"a, websocket ,b"])
def test_a_websocket_may_be_one_of_several_offered_protocols(offer):
    assert objection(UPGRADE.replace(b"websocket", offer)) is None
    assert objection(UPGRADE.replace(b"websocket", offer.replace(b"ocket", b"ockets"))) is not None


@pytest.mark.parametrize("name", STRANGERS)
async def test_a_non_websocket_client_is_refused_and_counted(transport, errors, name):
    sent, answer, reason = STRANGERS[name]
    heard = b""
    async with listening(transport, echo) as address:
        host, port = address.split(":")
        stream = await trio.open_tcp_stream(host, int(port))
        try:
            await stream.send_all(sent)
            while data := await stream.receive_some(1000):
                heard += data
        except trio.BrokenResourceError:
            assert not answer, "who gets an answer can read it to its end"
        await stream.aclose()
        await assert_echoes(transport, address)
    assert heard.startswith(answer)
    if name == "HTTP":
        assert b"--http" in heard
    assert (b"\r\nDate: " in heard) is heard.startswith(b"HTTP/")
    assert heard.endswith(b"\r\n\r\n") is (name == "HEAD"), "only the answer to HEAD has no body"
    assert [reason in str(error) for error in errors] == [True] * bool(reason)
    assert transport.turned_away["stranger"].value == 1


@pytest.mark.parametrize(
    "junk",
    [
        b"\xff\xff\xff\xff",  # reserved bits and an unknown opcode
        bytes((BINARY, 5)) + b"plain",  # not masked
        b"\x80\x80" + MASK,  # a continuation of nothing
        b"\x88\x81" + MASK + b"\x01",  # a close frame of one byte
        b"\x89\xfe" + struct.pack("!H", 200) + MASK + bytes(200),  # a ping of 200 bytes
    ],
)
async def test_broken_framing_ends_only_that_connection(transport, errors, junk):
    witness = Witness()
    async with (
        listening(transport, witness) as address,
        transport.dial(address, timeout_s=DIAL_S) as other,
    ):
        stream = await upgraded(address)
        await stream.send_all(junk)
        await witness.ended.wait()
        await stream.aclose()
        await other.send(b"untouched")
        assert await other.receive() == b"untouched"
    assert [type(error) for error in errors] == [BadFrame]


@pytest.mark.slow
async def test_closing_connections_do_not_count_against_the_connection_limit(transport):
    """These clients do not answer the close frame, so the server waits for them."""
    served = []

    async def serve_the_last(connection):
        served.append(connection)
        if len(served) > LIMITS.connections_max:
            await echo(connection)

    async with listening(transport, serve_the_last) as address:
        leaving = [await upgraded(address) for _ in range(LIMITS.connections_max)]
        await assert_echoes(transport, address)
        for stream in leaving:
            await stream.aclose()
    assert transport.turned_away["full"].value == 0
    assert transport._listener._open == 0


async def test_text_messages_are_refused(transport):
    witness = Witness()
    async with listening(transport, witness) as address:
        stream = await upgraded(address)
        await stream.send_all(bytes((TEXT, MASKED | 4)) + MASK + b"text")
        farewell = await stream.receive_some(1000)
        await stream.aclose()
    assert struct.unpack("!H", farewell[2:4]) == (1003,), "the code for unsupported data"
    assert b"binary" in farewell


@pytest.mark.slow
async def test_a_dialled_server_that_never_answers_or_hangs_up(transport):
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for handle, reason, timeout_s in (
                (never, "no answer within 0.2 s", 0.2),
                (hang_up, "closed by the other side before the websocket handshake", 20),
                (answer_404, "HTTP status 404", 20),
            ):
                (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
                nursery.start_soon(trio.serve_listeners, handle, [listener])
                address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
                with pytest.raises(ConnectionLost, match=reason):
                    async with transport.dial(address, timeout_s=timeout_s):
                        raise AssertionError("connected")
            nursery.cancel_scope.cancel()


async def hang_up(stream):
    await stream.receive_some(1000)
    await stream.aclose()


async def answer_404(stream):
    await stream.receive_some(1000)
    await stream.send_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
    await stream.receive_some(1000)
    await stream.aclose()


async def test_a_handler_that_stopped_reading_does_not_hold_up_the_end(transport):
    """The test passes if both blocks end within the time limit of `listening`."""
    async with (
        listening(transport, never) as address,
        transport.dial(address, timeout_s=DIAL_S) as connection,
    ):
        with trio.move_on_after(0.1):
            while True:
                await connection.send(bytes(100_000))


def has_ipv6():
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


@pytest.mark.skipif(not has_ipv6(), reason="this machine has no IPv6 loopback")
async def test_ipv6(transport):
    async with listening(transport, echo, "[::1]:0") as address:
        assert address.startswith("[::1]:")
        await assert_echoes(transport, address)


async def test_a_name_with_several_addresses_is_served_on_one_free_port(transport):
    async with listening(transport, echo, "localhost:0") as address:
        await assert_echoes(transport, address)


class MovingName(trio.abc.HostnameResolver):
    """A host name that resolves to another socket with every look-up."""

    def __init__(self, *addresses):
        self.addresses = list(addresses)

    async def getaddrinfo(self, host, *_):
        assert host == b"moving.example"
        address = self.addresses.pop(0)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address)]

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError


async def test_a_name_is_resolved_anew_at_every_dial(transport):
    async with listening(transport, echo) as address:
        port = address.rpartition(":")[2]
        with socket.create_server(("127.0.0.1", 0)) as closed:
            gone = closed.getsockname()
        trio.socket.set_custom_hostname_resolver(MovingName(gone, ("127.0.0.1", int(port))))
        with pytest.raises(NotListening, match="connection refused"):
            async with transport.dial(f"moving.example:{port}", timeout_s=DIAL_S):
                pass
        await assert_echoes(transport, f"moving.example:{port}")


async def test_ctrl_c_is_not_for_the_task_that_reads():
    protected = []

    async def read():
        protected.append(trio.lowlevel.currently_ki_protected())

    async with trio.open_nursery() as nursery:
        _Reader(nursery).start_soon(read)
    assert protected == [True]

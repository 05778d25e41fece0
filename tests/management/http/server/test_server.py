"""The HTTP server on real sockets, with small applications."""

import json
import socket
import ssl
import struct
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, suppress
from types import SimpleNamespace

import h2.connection
import h11
import pytest
import trio
import trio.testing
from h2.errors import ErrorCodes
from h2.events import ConnectionTerminated
from hyperframe.frame import Frame, GoAwayFrame
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from trio.testing import wait_all_tasks_blocked

from cluster.core.telemetry.metrics import Registry
from cluster.gateway.scheduling import buffer_limit
from cluster.management.http import app as http_app
from cluster.management.http.server import (
    goaway,
    http1,
    http2,
    http_connection,
    http_exchange,
    server,
)
from cluster.management.http.server.goaway import LAST_CALL
from cluster.management.http.server.server import HttpServer
from cluster.net.tcp.keep_alive import UNREACHABLE_AFTER_S
from cluster.net.tls.certificates import Certificates
from tests.gateway.kit.h2_client import h2_client
from tests.kit.certificates import local_files

BODY_MAX = 1_000_000
LARGE = bytes(20_000_000)
VALUE = bytes(8_000_000)
"""A value larger than the kernel buffers for a client that does not read."""
PATIENCE_S = 30


class Pages:
    """An application with four pages.

    `/upload` takes a body up to a limit, `/value` is large, and `/wait` answers once `go_on` is
    set. `/refuse` reads no body and answers 400, so that status shows that a request was served.
    """

    def __init__(self):
        self.broken_off = trio.Event()
        self.go_on = trio.Event()

    async def upload(self, request):
        size = 0
        try:
            async with aclosing(request.stream()) as stream:
                async for piece in stream:
                    size += len(piece)
                    if size > BODY_MAX:
                        return JSONResponse({"error": "TooLarge"}, 413)
        except ClientDisconnect:
            self.broken_off.set()
            return JSONResponse({"error": "BrokenOff"}, 400)
        return JSONResponse({"size": size})

    async def refuse(self, _):
        return JSONResponse({"error": "Refused"}, 400)

    async def value(self, _):
        return Response(VALUE)

    async def wait(self, _):
        await self.go_on.wait()
        return Response("waited")

    def app(self):
        methods = ["GET", "PUT"]
        pages = (self.upload, self.refuse, self.value, self.wait)
        return Starlette(
            routes=[Route(f"/{page.__name__}", page, methods=methods) for page in pages]
        )


class Served:
    def __init__(self, address, pages, registry, running):
        self.address = address
        self.pages = pages
        self.registry = registry
        self.server = running

    def ended(self, outcome):
        """Return how many connections have ended with this outcome."""
        family = self.registry.snapshot()[server.CONNECTIONS_TOTAL]
        found = [each["value"] for each in family["series"] if outcome in each["labels"].values()]
        return sum(found)

    async def wait_for(self, met):
        with trio.fail_after(PATIENCE_S):
            while not met():  # noqa: ASYNC110 - a server tells nobody
                await trio.sleep(0.01)

    async def wait_ended(self, outcome):
        await self.wait_for(lambda: self.ended(outcome))

    async def wait_busy(self, count):
        await self.wait_for(lambda: self.server.busy == count)


@asynccontextmanager
async def serving(app=None, **options):
    pages, registry = Pages(), Registry()
    running = HttpServer(app or pages.app(), registry, **options)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(running.serve, [listener])
            host, port = listener.getsockname()
            yield Served(f"{host}:{port}", pages, registry, running)
            running.stop()


async def dial(served):
    host, _, port = served.address.rpartition(":")
    return await trio.open_tcp_stream(host, int(port))


async def hear_all(stream):
    """Read until the connection ends, in any way, and return all data."""
    heard = b""
    with trio.fail_after(PATIENCE_S), suppress(trio.BrokenResourceError):
        async for piece in stream:
            heard += piece
    return heard


async def say(served, data):
    """Send data, then return all that comes back until the server closes the connection."""
    async with await dial(served) as stream:
        with trio.fail_after(PATIENCE_S):
            await stream.send_all(data)
        return await hear_all(stream)


def request(path, method="GET", *headers, body=None):
    lines = [f"{method} {path} HTTP/1.1", "Host: x", *headers]
    if body is not None:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join(lines).encode() + b"\r\n\r\n" + (body or b"")


def chunked(body, size=60_000):
    pieces = [body[at : at + size] for at in range(0, len(body), size)]
    return b"".join(b"%x\r\n%b\r\n" % (len(piece), piece) for piece in pieces) + b"0\r\n\r\n"


CLOSE = "Connection: close"


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/upload", "/refuse"])
async def test_a_refused_upload_is_readable_for_whoever_sends_first(path):
    async with serving() as served:
        for data in (
            request(path, "PUT", CLOSE, body=LARGE),
            request(path, "PUT", CLOSE, "Transfer-Encoding: chunked") + chunked(LARGE),
        ):
            answer = await say(served, data)
            assert answer.startswith((b"HTTP/1.1 413 ", b"HTTP/1.1 400 "))
            assert json.loads(answer.partition(b"\r\n\r\n")[2])["error"] in ("TooLarge", "Refused")
        async with h2_client(served.address) as client:
            status, body = await client.request("PUT", path, body=LARGE[:3_000_000])
            assert status in (413, 400)
            assert b"error" in body
            assert await client.request("PUT", "/upload", body=b"12345") == (200, b'{"size":5}')


@pytest.mark.slow
async def test_a_refusal_is_delivered_even_if_the_body_is_too_large_to_discard(monkeypatch):
    monkeypatch.setattr("cluster.management.http.server.http_exchange.DISCARD_BYTES_MAX", 100_000)
    async with serving() as served:
        answer = await say(served, request("/refuse", "PUT", body=LARGE))
        assert answer.startswith(b"HTTP/1.1 400 Bad Request\r\n")
        async with h2_client(served.address) as client:
            number = await client.begin("PUT", "/refuse", last=False)
            while number not in client.over:
                while (room := client.h2.local_flow_control_window(number)) > 0:
                    client.h2.send_data(number, bytes(min(room, 16_384)))
                    await client.flush()
                await client.hear()
            assert client.answers[number][0] == 400
            assert (await client.request("GET", "/refuse"))[0] == 400, "the connection stays"


async def test_a_request_with_expect_100_continue_is_answered_before_its_body():
    expect = ("Expect: 100-Continue", CLOSE, "Content-Length: 5")
    async with serving() as served:
        async with await dial(served) as stream:
            await stream.send_all(request("/refuse", "PUT", *expect))
            assert (await hear_all(stream)).startswith(b"HTTP/1.1 400 ")
        async with await dial(served) as stream:
            await stream.send_all(request("/upload", "PUT", *expect))
            assert await stream.receive_some() == b"HTTP/1.1 100 \r\n\r\n"
            await stream.send_all(b"12345")
            assert b'{"size":5}' in await hear_all(stream)
        async with h2_client(served.address) as client:
            number = await client.begin("PUT", "/upload", [("expect", "100-Continue")], last=False)
            while not client.informed:
                await client.hear()
            client.h2.send_data(number, b"12345", end_stream=True)
            await client.flush()
            assert await client.answer(number) == (200, b'{"size":5}')


async def test_an_upload_that_is_broken_off_is_no_error(caplog):
    async with serving() as served:
        async with await dial(served) as stream:
            await stream.send_all(request("/upload", "PUT", "Content-Length: 100") + b"half")
        with trio.fail_after(PATIENCE_S):
            await served.pages.broken_off.wait()
        async with h2_client(served.address) as client:
            number = await client.begin("PUT", "/upload", last=False)
            client.h2.send_data(number, b"half")
            await client.flush()
        await served.wait_ended("lost")
        assert served.ended("failed") == 0


async def test_a_connection_reset_aborts_the_upload():
    async with serving() as served:
        async with await dial(served) as stream:
            await stream.send_all(request("/upload", "PUT", "Content-Length: 100") + b"half")
            await served.wait_busy(1)
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        with trio.fail_after(PATIENCE_S):
            await served.pages.broken_off.wait()


@pytest.mark.parametrize(
    ("library", "name"),
    [(h11.Connection, "next_event"), (h2.connection.H2Connection, "end_stream")],
)
async def test_an_exception_in_an_http_library_ends_only_one_connection_or_stream(
    monkeypatch, library, name
):
    def broken(*_):
        raise RuntimeError("planted")

    async with serving() as served:
        async with h2_client(served.address) as other:
            with monkeypatch.context() as planted:
                planted.setattr(library, name, broken)
                if library is h11.Connection:
                    async with await dial(served) as stream:
                        await stream.send_all(request("/refuse"))
                        await served.wait_ended("failed")
                else:
                    async with h2_client(served.address) as client:
                        number = await client.begin("GET", "/refuse")
                        while number not in client.over:
                            await client.hear()
                        assert client.resets == {number: h2.errors.ErrorCodes.INTERNAL_ERROR}
            assert (await other.request("GET", "/refuse"))[0] == 400
        assert (await say(served, request("/refuse", "GET", CLOSE))).startswith(b"HTTP/1.1 400")


@pytest.mark.slow
async def test_a_client_that_does_not_read_its_response_is_dropped(monkeypatch):
    monkeypatch.setattr(server, "UNTAKEN_S", 0.1)
    monkeypatch.setattr(http2, "UNTAKEN_S", 0.1)
    async with serving() as served:
        async with await dial(served) as stream:
            await stream.send_all(request("/value"))
            await served.wait_ended("lost")
        async with h2_client(served.address) as client:
            number = await client.begin("GET", "/value")
            while number not in client.over:  # it reads, but gives no room for more
                data = await client.stream.receive_some()
                events = client.h2.receive_data(data)
                client.over |= {e.stream_id for e in events if isinstance(e, h2.events.StreamReset)}


@pytest.mark.slow
async def test_a_stop_waits_for_no_slow_reader(monkeypatch):
    monkeypatch.setattr(server, "GRACE_S", 0.1)
    running = HttpServer(Pages().app(), Registry())
    with socket.create_server(("127.0.0.1", 0)) as listener, trio.fail_after(PATIENCE_S):
        host, port = listener.getsockname()
        async with (
            await trio.open_tcp_stream(host, port) as reader,
            h2_client(f"{host}:{port}") as client,
        ):
            await reader.send_all(request("/value"))
            number = await client.begin("GET", "/value")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(running.serve, [listener])
                assert await reader.receive_some(10) == b"HTTP/1.1 2"
                while number not in client.answers:
                    await client.hear()
                running.stop()
            # Both are still there, and have not read to the end.
            assert len(await hear_all(reader)) < len(VALUE)


async def test_a_stop_finishes_what_is_being_worked_on():
    async with serving() as served, await dial(served) as idle, await dial(served) as stream:
        await idle.send_all(request("/refuse"))
        assert await idle.receive_some()
        async with h2_client(served.address) as client:
            number = await client.begin("GET", "/wait")
            await stream.send_all(request("/wait"))
            await served.wait_busy(2)
            served.server.stop()
            assert await hear_all(idle) == b""
            served.pages.go_on.set()
            answer = await hear_all(stream)
            assert b"connection: close" in answer
            assert answer.endswith(b"waited")
            assert await client.answer(number) == (200, b"waited")


@pytest.fixture
def clock():
    """A clock that jumps ahead as soon as no data is on its way between two sockets."""
    return trio.testing.MockClock(autojump_threshold=0.05)


@pytest.mark.slow
async def test_a_stopping_server_answers_active_clients_once_more_and_closes(monkeypatch, clock):
    monkeypatch.setattr(http_connection, "AT_WORK_S", 0.5)
    monkeypatch.setattr(server, "AT_WORK_S", 0.5)
    data = request("/refuse")
    async with serving() as served, await dial(served) as stream, await dial(served) as slow:
        await stream.send_all(data)
        assert b"connection" not in await stream.receive_some()
        await slow.send_all(data[:10])
        began = trio.current_time()
        served.server.stop()
        await trio.sleep(0.4)
        async with await dial(served) as new:
            for each, rest in ((slow, data[10:]), (stream, data), (new, data)):
                await each.send_all(rest)
                heard = await hear_all(each)
                assert heard.startswith(b"HTTP/1.1 400 ")
                assert b"\r\nconnection: close\r\n" in heard
        async with await dial(served) as idle:
            assert await hear_all(idle) == b""
        assert trio.current_time() - began < 2
        with pytest.raises(OSError, match="connect"):
            await dial(served)


async def test_ports_that_will_be_served_again_stay_open():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        host, port = listener.getsockname()
        for _ in range(2):
            running = HttpServer(Pages().app(), Registry())
            async with (
                trio.open_nursery() as nursery,
                await trio.open_tcp_stream(host, port) as new,
            ):
                nursery.start_soon(running.serve, [listener])
                await new.send_all(request("/refuse", "GET", CLOSE))
                assert (await hear_all(new)).startswith(b"HTTP/1.1 400 ")
                running.stop(keeps_ports=True)
        assert listener.getsockname() == (host, port)


class LateRequest:
    """A client whose request arrives just after the server has stopped waiting for it."""

    remote, certificate_names = "127.0.0.1:1", ()

    def __init__(self):
        self.has_unread = False
        self.heard = b""

    async def receive_some(self, _):
        if self.has_unread:
            self.has_unread = False
            return request("/refuse")
        try:
            await trio.sleep_forever()
        finally:
            self.has_unread = not self.heard

    async def send_all(self, data):
        self.heard += data

    async def linger(self):
        """Return at once, since this client sends nothing more."""


async def test_no_request_is_left_unread(autojump_clock):
    client = LateRequest()
    accepted = http_connection.HttpConnection(client)
    accepted.stop()
    await http1.serve_http1(accepted, Pages().app(), b"")
    assert client.heard.startswith(b"HTTP/1.1 400 ")
    assert b"\r\nconnection: close\r\n" in client.heard


async def test_a_stop_ends_idle_connections_at_once(monkeypatch, clock):
    monkeypatch.setattr(http_connection, "AT_WORK_S", 0.5)
    monkeypatch.setattr(server, "AT_WORK_S", 0.5)
    async with serving() as served, await dial(served) as stream:
        await stream.send_all(request("/refuse"))
        assert await stream.receive_some()
        async with h2_client(served.address) as client:
            await client.request("GET", "/refuse")
            await trio.sleep(1)
            began = trio.current_time()
            served.server.stop()
            assert await hear_all(stream) == b""
            while not client.dismissed:
                await client.hear()
            assert trio.current_time() == began


@pytest.mark.slow
async def test_requests_that_outlast_the_grace_period_of_a_stop_get_504(monkeypatch):
    monkeypatch.setattr(server, "GRACE_S", 0.1)
    async with serving() as served, h2_client(served.address) as client:
        number = await client.begin("GET", "/wait")
        async with await dial(served) as stream, await dial(served) as upload:
            await stream.send_all(request("/wait"))
            await upload.send_all(request("/upload", "PUT", "Content-Length: 9") + b"half")
            await served.wait_busy(3)
            served.server.stop()
            assert (await hear_all(stream)).startswith(b"HTTP/1.1 504 ")
            assert (await hear_all(upload)).startswith(b"HTTP/1.1 504 ")
        status, body = await client.answer(number)
        assert (status, json.loads(body)["error"]) == (504, "Timeout")


async def test_at_a_stop_http_2_names_the_last_request_that_it_answers():
    async with serving() as served, h2_client(served.address) as client:
        number = await client.begin("GET", "/wait")
        await served.wait_busy(1)
        served.server.stop()
        served.pages.go_on.set()
        heard = await hear_all(client.stream)
        events = client.h2.receive_data(heard)
        [gone] = [each for each in events if isinstance(each, ConnectionTerminated)]
        assert (gone.error_code, gone.last_stream_id) == (0, number)
        assert any(isinstance(each, h2.events.StreamEnded) for each in events)


def frames_in(heard):
    while heard:
        frame, size = Frame.parse_frame_header(memoryview(heard[:9]))
        frame.parse_body(memoryview(heard[9 : 9 + size]))
        heard = heard[9 + size :]
        yield frame


async def test_a_client_that_always_asks_more_is_told_to_begin_nothing_more(monkeypatch):
    monkeypatch.setattr(http_connection, "LAST_CALL_S", PATIENCE_S * 10)
    async with serving() as served, h2_client(served.address) as client:
        await client.begin("GET", "/wait")
        await served.wait_busy(1)
        served.server.stop()
        await wait_all_tasks_blocked()  # else the next request may be read before the stop
        last = await client.begin("GET", "/refuse")
        heard = b""
        while LAST_CALL not in heard:
            more = await client.stream.receive_some()
            assert more, "the connection has ended without a last call"
            heard += more
        served.pages.go_on.set()
        heard += await hear_all(client.stream)
        frames = list(frames_in(heard))
        goodbyes = [each.last_stream_id for each in frames if isinstance(each, GoAwayFrame)]
        assert goodbyes == [2**31 - 1, last], "the last call names the highest possible stream"
        assert sum("END_STREAM" in each.flags for each in frames) == 2


@pytest.mark.slow
async def test_a_client_that_says_goaway_gets_what_it_has_asked_for():
    goaway = GoAwayFrame(0).serialize()
    async with serving() as served:
        async with h2_client(served.address) as client:
            upload = await client.begin("PUT", "/upload", last=False)
            value = await client.begin("GET", "/value")
            while value not in client.answers:
                await client.hear()
            await client.stream.send_all(goaway)
            client.h2.send_data(upload, b"12345", end_stream=True)
            await client.flush()
            assert await client.answer(value) == (200, VALUE)
            assert await client.answer(upload) == (200, b'{"size":5}')
            while not client.dismissed:
                await client.hear()
        async with h2_client(served.address) as idle:
            await idle.stream.send_all(goaway)
            while not idle.dismissed:
                await idle.hear()
        await served.wait_for(lambda: served.ended("done") == 2)


@pytest.mark.slow
async def test_errors_of_a_connection_that_a_stop_cuts_off_end_it_alone(monkeypatch):
    def broken(*_):
        raise RuntimeError("planted")

    monkeypatch.setattr(server, "GRACE_S", 0.1)
    async with serving() as served, h2_client(served.address) as client:
        await client.begin("GET", "/wait")
        await served.wait_busy(1)
        monkeypatch.setattr(h2.connection.H2Connection, "end_stream", broken)
        served.server.stop()
        await served.wait_ended("failed")


@pytest.mark.slow
async def test_a_stream_that_takes_nothing_ends_though_others_go_on(monkeypatch):
    monkeypatch.setattr(http2, "UNTAKEN_S", 0.3)
    async with serving() as served, h2_client(served.address) as client:
        stalled = await client.begin("GET", "/value")
        with trio.fail_after(PATIENCE_S):
            while stalled not in client.over:
                client.h2.increment_flow_control_window(1)
                await client.flush()
                with trio.move_on_after(0.05):
                    for event in client.h2.receive_data(await client.stream.receive_some()):
                        if isinstance(event, h2.events.StreamReset):
                            client.over.add(event.stream_id)
        assert (await client.request("GET", "/refuse"))[0] == 400


class PingsOnly:
    """A client that sends pings forever and reads no answers."""

    remote = "x"

    def __init__(self):
        self.sent_bytes = 0

    async def receive_some(self, _):
        assert self.sent_bytes < 2 * http2.AHEAD_BYTES_MAX
        ping_frames = b"\0\0\x08\x06\0\0\0\0\0--------" * 1_000
        self.sent_bytes += len(ping_frames)
        return ping_frames

    async def send_all(self, _):
        await trio.sleep_forever()


@pytest.mark.slow
async def test_the_server_stops_reading_from_a_client_that_reads_no_replies(monkeypatch):
    monkeypatch.setattr(http2, "AHEAD_BYTES_MAX", 100_000)
    client, settings = PingsOnly(), b"\0\0\0\x04\0\0\0\0\0"
    async with trio.open_nursery() as nursery:
        served = (
            http2.serve_http2,
            http_connection.HttpConnection(client),
            Pages().app(),
            goaway.PREFACE + settings,
        )
        nursery.start_soon(*served)
        await trio.testing.wait_all_tasks_blocked()
        assert client.sent_bytes > http2.AHEAD_BYTES_MAX
        nursery.cancel_scope.cancel()


async def test_the_connection_that_was_idle_for_longest_makes_room():
    async with (
        serving(connections_max=2) as served,
        await dial(served) as first,
        await dial(served) as second,
    ):
        for stream in (first, second, first):
            await stream.send_all(request("/refuse"))
            assert (await stream.receive_some()).endswith(b'{"error":"Refused"}')
        async with await dial(served) as third:
            await third.send_all(request("/refuse"))
            assert await hear_all(second) == b""
        await first.send_all(request("/refuse"))
        assert await first.receive_some()


async def test_connections_are_bounded_and_the_idle_ones_make_room():
    reasons = []
    async with serving(connections_max=2, on_refused=lambda why, *_: reasons.append(why)) as served:
        async with await dial(served) as idle, await dial(served) as busy:
            await idle.send_all(request("/refuse"))
            assert await idle.receive_some()
            await busy.send_all(request("/wait"))
            await served.wait_busy(1)
            async with await dial(served) as third:
                await third.send_all(request("/wait"))
                assert await hear_all(idle) == b""
                await served.wait_busy(2)
                refused = await say(served, request("/refuse"))
                assert refused.startswith(b"HTTP/1.1 429 Too Many Requests\r\n")
                assert b"retry-after: 1\r\n" in refused
                assert (
                    "2 HTTP connections are open" in json.loads(refused.splitlines()[-1])["message"]
                )
                async with h2_client(served.address) as client:
                    status, body = await client.request("GET", "/refuse")
                    assert (status, json.loads(body)["error"]) == (429, "Overloaded")
                    while not client.dismissed:
                        await client.hear()
                await served.wait_for(lambda: served.ended("refused") == 2)
                assert reasons == ["2 HTTP connections are open"] * 2
                served.pages.go_on.set()
                assert b"waited" in await third.receive_some()
        assert (await say(served, request("/refuse", "GET", CLOSE))).startswith(b"HTTP/1.1 400")


async def dribble(stream):
    """Send an endless body byte by byte until the connection ends."""
    with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
        await stream.send_all(request("/upload", "PUT", "Content-Length: 9999"))
        while True:
            await stream.send_all(b"x")
            await trio.sleep(0.05)


@pytest.mark.slow
async def test_health_checks_are_answered_beside_a_flood_of_slow_uploads(monkeypatch):
    tenant = "flood"
    monkeypatch.setattr(server, "place_of", lambda _: tenant)
    monkeypatch.setattr(server, "REFUSALS_MAX", 3)
    options = {"connections_max": 8, "checks": ("/refuse",)}
    async with (
        serving(**options) as served,
        AsyncExitStack() as stack,
        trio.open_nursery() as nursery,
    ):
        for _ in range(30):
            nursery.start_soon(dribble, await stack.enter_async_context(await dial(served)))
            check = await say(served, request("/refuse", "GET", CLOSE))
            assert check.startswith(b"HTTP/1.1 400"), "the answer of the page"
            assert len(served.server._connections) <= 8 + 3 + 1
        other = await say(served, request("/upload", "GET", CLOSE))
        assert other.startswith(b"HTTP/1.1 429")
        tenant = "another address"
        assert (await say(served, request("/upload", "GET", CLOSE))).startswith(b"HTTP/1.1 200")
        nursery.cancel_scope.cancel()


async def test_half_requests_cannot_take_more_than_there_is(monkeypatch):
    monkeypatch.setattr(server, "REFUSALS_MAX", 3)
    async with serving(connections_max=2) as served, AsyncExitStack() as stack:
        for _ in range(20):
            stream = await stack.enter_async_context(await dial(served))
            await stream.send_all(b"GET / HT")
            assert len(served.server._connections) <= 5, "two are served, and three refused"
        assert (await say(served, request("/refuse", "GET", CLOSE))).startswith(b"HTTP/1.1 400")


def begun(client, requests):
    """Begin this many requests; yield their stream numbers."""
    for _ in range(requests):
        number = client.get_next_available_stream_id()
        head = {":method": "GET", ":path": "/wait", ":scheme": "http", ":authority": "x"}
        client.send_headers(number, list(head.items()), end_stream=True)
        yield number


@pytest.mark.slow
async def test_a_client_that_takes_back_every_request_is_dismissed():
    async with serving() as served, h2_client(served.address) as client:
        for number in begun(client.h2, 50):
            client.h2.reset_stream(number)
        assert (await client.request("GET", "/refuse"))[0] == 400
        for number in begun(client.h2, 1_000):
            client.h2.reset_stream(number)
        data = client.h2.data_to_send()
        await client.stream.send_all(data)
        events = client.h2.receive_data(await hear_all(client.stream))
        assert [each.error_code for each in events if isinstance(each, ConnectionTerminated)] == [
            ErrorCodes.ENHANCE_YOUR_CALM
        ]


@pytest.mark.slow
async def test_others_have_their_turn_between_the_requests_of_one_connection():
    ticks_at_request, ticks = [], []

    async def app(scope, receive, send):
        ticks_at_request.append(len(ticks))
        await Response("done")(scope, receive, send)

    async def tick():
        while True:
            await trio.lowlevel.checkpoint()
            ticks.append(None)

    client = h2.connection.H2Connection()
    client.initiate_connection()
    assert len(list(begun(client, 100))) == 100
    async with serving(app) as served, trio.open_nursery() as nursery:
        nursery.start_soon(tick)
        async with await dial(served) as stream:
            await stream.send_all(client.data_to_send())
            await served.wait_for(lambda: len(ticks_at_request) == 100)
        nursery.cancel_scope.cancel()
    # trio shuffles its tasks: the other may be first in one pass, and last in the next.
    assert max(map(ticks_at_request.count, ticks_at_request)) <= 2 * goaway.FRAMES_AT_ONCE


async def test_a_head_of_countless_fields_by_http_2_ends_the_connection():
    async with serving() as served, h2_client(served.address) as client:
        with pytest.raises((trio.EndOfChannel, trio.BrokenResourceError)):
            await client.request("GET", "/refuse", [("a", "b")] * 1_500)
        assert client.dismissed


async def test_pipelined_requests_are_answered_in_order():
    async with serving() as served:
        data = request("/upload", "PUT", body=b"1") + request("/upload", "PUT", CLOSE, body=b"22")
        answer = await say(served, data)
        assert answer.count(b"HTTP/1.1 200 OK") == 2
        assert answer.index(b'{"size":1}') < answer.index(b'{"size":2}')


async def test_bytes_after_the_last_request_do_not_cause_a_reset():
    async with serving() as served, await dial(served) as stream:
        await stream.send_all(request("/refuse", "GET", CLOSE) + bytes(1_000_000))
        with trio.fail_after(PATIENCE_S):
            heard = b"".join([piece async for piece in stream])  # a reset would raise
        assert heard.endswith(b'{"error":"Refused"}')


async def test_bytes_after_an_http2_protocol_error_do_not_lose_the_goaway():
    async with serving() as served, h2_client(served.address) as client:
        await client.stream.send_all(bytes(1_000_000))  # settings of stream 0 come first
        with trio.fail_after(PATIENCE_S):
            heard = b"".join([piece async for piece in client.stream])  # a reset would raise
        [gone] = [e for e in client.h2.receive_data(heard) if isinstance(e, ConnectionTerminated)]
        assert gone.error_code == h2.errors.ErrorCodes.PROTOCOL_ERROR


async def test_line_breaks_between_requests_are_ignored():
    async with serving() as served:
        put = request("/upload", "PUT", body=b"1") + b"\r\n"
        answer = await say(served, b"\r\n" + put + request("/upload", "PUT", CLOSE, body=b"22"))
        assert answer.count(b"HTTP/1.1 ") == answer.count(b"HTTP/1.1 200 OK") == 2
        async with await dial(served) as stream:  # nor are they the beginning of a slow request
            await stream.send_all(put)
            assert (await stream.receive_some()).endswith(b'{"size":1}')
            await stream.send_all(request("/refuse", "GET", CLOSE))
            assert (await hear_all(stream)).endswith(b'{"error":"Refused"}')


async def test_an_answer_says_that_the_connection_ends():
    async with serving() as served:
        expect = ("Expect: 100-continue", "Content-Length: 5")
        assert b"\r\nconnection: close\r\n" in await say(served, request("/refuse", "PUT", *expect))
        broken = request("/upload", "PUT", "Transfer-Encoding: chunked") + b"zz\r\n"
        answer = await say(served, broken)
        assert b"BrokenOff" in answer
        assert b"\r\nconnection: close\r\n" in answer


async def test_http_1_0_and_requests_as_for_a_proxy():
    async with serving() as served:
        answer = await say(served, b"GET /refuse HTTP/1.0\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 400")
        answer = await say(served, request(f"http://{served.address}/refuse", "GET", CLOSE))
        assert b"Refused" in answer
        answer = await say(served, request(f"http://{served.address}?x=/refuse", "GET", CLOSE))
        assert answer.startswith(b"HTTP/1.1 ")
        assert b"Refused" not in answer


async def test_addresses_that_are_not_ascii_are_taken_as_they_are_meant():
    async def app(scope, receive, send):
        await Response(b"%b?%b" % (scope["raw_path"], scope["query_string"]))(scope, receive, send)

    async with serving(app) as served:
        for padding in ("", "x" * 15, "x" * 16):  # the head may be cut anywhere
            data = request(f"/é{padding}?key=日", "GET", CLOSE)
            for before in (b"", request("/")):
                answer = await say(served, before + data)
                assert answer.endswith(f"\r\n\r\n/%C3%A9{padding}?key=%E6%97%A5".encode())
        async with h2_client(served.address) as client:
            _, body = await client.request("GET", "/é?key=日")
            assert body == b"/%C3%A9?key=%E6%97%A5"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("data", "status", "part"),
    [
        (b"\x16\x03\x01\x00\xa5garbage\r\n\r\n", 400, "not an HTTP request"),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: -5\r\n\r\n", 400, "Content-Length"),
        (b"GET / HTTP/1.1\r\n\r\n", 400, "Host"),
        (request("/", "PUT", "Transfer-Encoding: chunked", body=b""), 400, "both Content-Length"),
        (b"GET /" + b"x" * 100_000 + b" HTTP/1.1\r\nHost: x\r\n\r\n", 414, "32768 bytes"),
        (b"GET / HTTP/1.1\r\n" + b"a:\r\n" * 5_000, 431, "256 lines"),
        (b"GET / HTTP/1.1\r\nX: " + b"x" * 100_000 + b"\r\n\r\n", 431, "32768 bytes"),
        (b"GET / HT", 408, "timed out"),
    ],
)
async def test_a_malformed_request_gets_an_error_status_and_a_reason(
    monkeypatch, data, status, part
):
    if status == 408:
        monkeypatch.setattr(http1, "HEAD_S", 0.2)
    if b"chunked" in data:  # the end of its body never comes
        monkeypatch.setattr(http_exchange, "DISCARD_SILENCE_S", 0.2)
    async with serving() as served:
        answer = await say(served, data)
        assert answer.startswith(b"HTTP/1.1 %d " % status)
        assert part in json.loads(answer.partition(b"\r\n\r\n")[2])["message"]


@pytest.mark.slow
async def test_silent_connections_end(monkeypatch):
    monkeypatch.setattr(http_connection, "KEEP_ALIVE_S", 0.3)
    async with serving() as served:
        with monkeypatch.context() as impatient:
            impatient.setattr(server, "OPENING_S", 0.3)
            assert await say(served, b"") == b""
        assert (await say(served, request("/refuse"))).endswith(b'{"error":"Refused"}')
        async with h2_client(served.address) as client:
            await client.request("GET", "/refuse")
            with trio.fail_after(PATIENCE_S):
                while not client.dismissed:
                    await client.hear()


async def test_tcp_looks_after_clients_whose_machine_vanished():
    async with serving() as served, await dial(served) as stream:
        await stream.send_all(request("/refuse"))
        assert await stream.receive_some()
        [accepted] = served.server._connections
        sock = accepted._stream._socket
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE) == 1
        idle = getattr(socket, "TCP_KEEPIDLE", None) or socket.TCP_KEEPALIVE  # its name on macOS
        silent_s = sock.getsockopt(socket.IPPROTO_TCP, idle)
        every_s = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL)
        probes = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT)
        assert silent_s + every_s * probes == UNREACHABLE_AFTER_S


async def test_a_port_on_its_way_to_tls_takes_both():
    async def scheme(request):
        return Response(request.url.scheme)

    files = local_files()
    certificates = Certificates(files, "none", takes_plain=True)
    context = ssl.create_default_context(cafile=files.ca)
    app = Starlette(routes=[Route("/", scheme)])
    async with serving(app, certificates=certificates) as served:
        assert (await say(served, request("/", "GET", CLOSE))).endswith(b"\r\n\r\nhttp")
        assert certificates.plain.hosts() == ["127.0.0.1"]
        encrypted = trio.SSLStream(
            await dial(served), context, server_hostname="127.0.0.1", https_compatible=True
        )
        async with encrypted:
            await encrypted.send_all(request("/", "GET", CLOSE))
            assert (await hear_all(encrypted)).endswith(b"\r\n\r\nhttps")


@pytest.mark.slow
async def test_downloads_that_nobody_reads_keep_out_only_their_own_tenant(monkeypatch):
    monkeypatch.setattr(buffer_limit, "KEPT_BYTES_MAX", 2 * len(VALUE))
    monkeypatch.setattr(buffer_limit, "LEAST_S", 0.0)
    kept = buffer_limit.KeptBytes(0)

    async def page(_):
        return Response(VALUE)

    async def app(scope, receive, send):
        request = Request(scope, receive)
        request.state.principal = SimpleNamespace(tenant=request.url.path)
        response = await http_app._Gate(10, kept).guard(page)(request)
        await response(scope, receive, send)

    async with serving(app) as served, await dial(served) as first, await dial(served) as second:
        for stream in (first, second):
            await stream.send_all(request("/flood", "GET", CLOSE))
            assert (await stream.receive_some(100)).startswith(b"HTTP/1.1 200")
        assert (await say(served, request("/flood", "GET", CLOSE))).startswith(b"HTTP/1.1 429")
        assert (await say(served, request("/web", "GET", CLOSE))).endswith(VALUE)
        assert kept.size == len(VALUE), "one unread answer has made room"
        assert len(await hear_all(first)) < len(VALUE)
        assert len(await hear_all(second)) > len(VALUE) - 100


@pytest.mark.slow
async def test_uploads_that_wait_for_their_turn_do_not_stall_the_others_of_their_connection(
    monkeypatch,
):
    monkeypatch.setattr(http_app, "WAIT_S", PATIENCE_S)
    gate = http_app._Gate(http_app.DATA_REQUESTS_MAX, buffer_limit.KeptBytes(0))
    page = http_app._answered(gate.guard(Pages().upload), PATIENCE_S, None)
    app = Starlette(routes=[Route("/upload", page, methods=["PUT"])])
    async with serving(app) as served, h2_client(served.address) as client:
        unsent_bytes = {await client.begin("PUT", "/upload", last=False): 40_000 for _ in range(80)}
        numbers = [*unsent_bytes]
        while unsent_bytes:  # a frame of each in turn, as clients send them
            for number in [*unsent_bytes]:
                while number not in client.over and not (
                    room := client.h2.local_flow_control_window(number)
                ):
                    await client.hear()
                if number in client.over:
                    del unsent_bytes[number]
                    continue
                size = min(room, unsent_bytes[number], 16_384)
                unsent_bytes[number] -= size
                client.h2.send_data(number, bytes(size), end_stream=not unsent_bytes[number])
                await client.flush()
                if not unsent_bytes[number]:
                    del unsent_bytes[number]
        assert [(await client.answer(number))[0] for number in numbers] == [200] * 80

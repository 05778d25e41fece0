"""Serves HTTP/2 with h2, by prior knowledge: requests side by side on one connection.

One task reads the connection, one writes it, and one task per request answers it. To send
something, a task hands it to h2 and wakes the writer.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

import trio
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import (
    ConnectionTerminated,
    DataReceived,
    Event,
    RemoteSettingsChanged,
    RequestReceived,
    StreamEnded,
    StreamReset,
    WindowUpdated,
)
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes
from starlette.types import ASGIApp, Scope

from cluster.management.http.server.goaway import LAST_CALL, GoawayFilter
from cluster.management.http.server.http_connection import (
    OPENING_S,
    UNTAKEN_S,
    Disconnected,
    HttpConnection,
)
from cluster.management.http.server.http_exchange import Headers, answer, scope_of

WINDOW_BYTES: Final = 256 * 1024
"""Most bytes that a client may send ahead of a page that reads them."""
FIRST_WINDOW_BYTES: Final = 65_535
"""The same before the page has begun to read, as HTTP/2 sets it. The window of a connection has
room for that on all streams, so that requests that wait for their turn do not stall the others."""
RECEIVE_BYTES: Final = 16 * 1024
HEAD_BYTES_MAX: Final = 32 * 1024
"""Most bytes of the fields of a request; each counts for 32 bytes more than its name and value."""
CATCH_UP_S: Final = 0.005
"""How often a delayed write checks whether the reader has caught up."""
RESETS_MAX: Final = 100
RESETS_PER_S: Final = 10.0
"""Most requests that a client may take back at once, and per second in the long run. Each costs the
node as much as an answered one."""
AHEAD_BYTES_MAX: Final = 1024 * 1024
"""Most bytes read while the client accepts none from the node. They may be pings, which need
answers."""


async def serve_http2(http_connection: HttpConnection, app: ASGIApp, received: bytes) -> None:
    """Answer requests until client or server ends the connection.

    Raises:
        Disconnected: the client left before it had all its answers.
    """
    await _Connection(http_connection, app).serve(received)


class _Connection:
    def __init__(self, http_connection: HttpConnection, app: ASGIApp) -> None:
        self._http_connection: Final = http_connection
        self._app: Final = app
        self.h2: Final = H2Connection(H2Configuration(client_side=False, header_encoding=None))
        self._filter: Final = GoawayFilter()
        self._exchanges: Final[dict[int, _Http2Exchange]] = {}
        self._unsent = trio.Event()
        self._sent: Final = trio.lowlevel.ParkingLot()
        self._ahead_bytes = 0
        self._resets = 0.0
        """Requests that were taken back, less `RESETS_PER_S`."""
        self._reset_at = 0.0
        self.window: Final = trio.lowlevel.ParkingLot()
        """Answers wait here until the client accepts more data on any stream."""
        self._last_call: bytes | None = None
        """GOAWAY for a client that always begins a new request before the others are answered; None
        until needed, empty once it is sent."""
        self._is_closed = False
        """Whether the client was told that the connection ends."""
        self._over = False
        self._lost: Disconnected | None = None

    def note_untaken(self) -> None:
        """Note that a response is given up, because the client does not read it."""
        self._http_connection.is_untaken = True

    async def serve(self, received: bytes) -> None:
        """Announce the limits, then read and write until the connection ends."""
        self.h2.initiate_connection()
        self._http_connection.may_half_close = False
        self.h2.update_settings({SettingCodes.MAX_HEADER_LIST_SIZE: HEAD_BYTES_MAX})
        self.h2.decoder.max_header_list_size = HEAD_BYTES_MAX  # before the client confirms it, too
        streams = self.h2.local_settings.max_concurrent_streams
        self.h2.increment_flow_control_window(streams * FIRST_WINDOW_BYTES)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write, nursery.cancel_scope)
            try:
                with self._http_connection.quiet(OPENING_S) as quiet:
                    await self._read(received, nursery)
                if quiet.cancelled_caught:
                    self._say_goodbye()
            except Disconnected as error:
                self._lose(error, nursery.cancel_scope)
            for exchange in self._exchanges.values():
                exchange.scope.cancel("the connection ends")
            self._over = True
            self.flush()
        if self._lost is not None:
            raise self._lost
        await self._http_connection.linger()

    def flush(self) -> None:
        """Wake the writer to send the data that h2 has ready."""
        self._unsent.set()

    async def taken(self) -> None:
        """Wait until the writer has taken the data that is ready. This limits how much can wait."""
        self.flush()
        await self._sent.park()

    async def caught_up(self) -> None:
        """Wait until the reader has handled all that arrived during a stall."""
        while self._http_connection.is_held_up:  # noqa: ASYNC110 - rare, and soon over
            await trio.sleep(CATCH_UP_S)

    # ------------------------------------------------------------------ tasks

    async def _write(self, all_tasks: trio.CancelScope) -> None:
        """Send what h2 has ready, until the connection is over and nothing is left."""
        while True:
            self._unsent = trio.Event()
            data = self.h2.data_to_send()
            if self._last_call:
                data = data + self._last_call
                self._last_call = b""
            if data:
                try:
                    await self._http_connection.send(data)
                except Disconnected as error:
                    self._lose(error, all_tasks)
                    return
            self._ahead_bytes = 0
            self._sent.unpark_all()
            if not data:
                if self._over:
                    return
                await self._unsent.wait()

    async def _read(self, received: bytes, nursery: trio.Nursery) -> None:
        """Read until the client closes or breaks the protocol; h2 prepares the answer to that."""
        while (received or self._filter.has_more) and not self._is_closed:
            try:
                events = self.h2.receive_data(self._filter.passed(received))
            except ProtocolError:
                return
            for event in events:
                if isinstance(event, ConnectionTerminated):
                    return
                self._handle(event, nursery)
            if self._resets > RESETS_MAX:
                self.h2.close_connection(ErrorCodes.ENHANCE_YOUR_CALM)
                return
            if self._filter.is_closing:
                self._http_connection.let_finish()
            self.flush()
            if self._ahead_bytes > AHEAD_BYTES_MAX:
                await self.taken()
            if self._filter.has_more:
                received = b""
                await trio.lowlevel.checkpoint()
                continue
            self._http_connection.catch_up()
            received = await self._http_connection.receive(RECEIVE_BYTES)
            self._ahead_bytes += len(received)
        if self._exchanges:
            raise Disconnected("left before it had all its answers")

    def _handle(self, event: Event, nursery: trio.Nursery) -> None:
        match event:
            case RequestReceived():
                self._begin(event, nursery)
            case DataReceived():
                exchange = self._exchanges.get(event.stream_id)
                if exchange is None:
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                else:
                    exchange.take(event.data, event.flow_controlled_length)
            case StreamEnded():
                if event.stream_id in self._exchanges:
                    self._exchanges[event.stream_id].end()
            case StreamReset():
                now = trio.current_time()
                forgiven = (now - self._reset_at) * RESETS_PER_S
                self._resets = max(0.0, self._resets - forgiven) + 1
                self._reset_at = now
                if event.stream_id in self._exchanges:
                    self._exchanges[event.stream_id].scope.cancel(
                        "the client cancelled the request"
                    )
            case WindowUpdated() | RemoteSettingsChanged():
                self.window.unpark_all()

    def _begin(self, event: RequestReceived, nursery: trio.Nursery) -> None:
        """Start the task that answers a new request."""
        pseudo_headers = {
            bytes(name): bytes(value) for name, value in event.headers if name[:1] == b":"
        }
        method, path = pseudo_headers.get(b":method", b""), pseudo_headers.get(b":path")
        if path is None:  # CONNECT has no path
            self.h2.reset_stream(event.stream_id, ErrorCodes.REFUSED_STREAM)
            return
        if self._http_connection.is_late and self._exchanges and self._last_call is None:
            self._last_call = LAST_CALL
        headers = [(bytes(name), bytes(value)) for name, value in event.headers if name[:1] != b":"]
        if b":authority" in pseudo_headers:
            headers = [(name, value) for name, value in headers if name != b"host"]
            headers.insert(0, (b"host", pseudo_headers[b":authority"]))
        expects_continue = any(
            name == b"expect" and value.lower() == b"100-continue" for name, value in headers
        )
        exchange = _Http2Exchange(self, event.stream_id, awaits_continue=expects_continue)
        self._exchanges[event.stream_id] = exchange
        self._http_connection.work()
        scope = {**scope_of("2", method, path, headers), **self._http_connection.scope}
        nursery.start_soon(self._answer, exchange, scope)

    async def _answer(self, exchange: "_Http2Exchange", scope: Scope) -> None:
        complete = False
        try:
            with exchange.scope:
                complete = await answer(self._http_connection, self._app, scope, exchange)
        except Disconnected:
            complete = False
        finally:
            exchange.close(complete=complete)
            del self._exchanges[exchange.stream_id]
            if not self._exchanges:
                self._http_connection.rest()
                if self._http_connection.stopping:
                    self._say_goodbye()  # sent with the answer, before the client asks again
            self.flush()

    def _say_goodbye(self) -> None:
        """Announce the last request that is answered; clients can send later ones elsewhere."""
        if not self._is_closed:
            self._is_closed = True
            self.h2.close_connection()
            self._http_connection.let_finish()

    def _lose(self, error: Disconnected, all_tasks: trio.CancelScope) -> None:
        self._lost = error
        all_tasks.cancel("the client is gone")


class _Http2Exchange:
    """An `HttpExchange` on a stream. Flow control limits the bytes waiting for the application."""

    def __init__(self, connection: _Connection, stream_id: int, *, awaits_continue: bool) -> None:
        self._connection: Final = connection
        self.stream_id: Final = stream_id
        self.scope: Final = trio.CancelScope()
        self._body = bytearray()
        self._unacknowledged_bytes = 0
        """Received bytes that the application has not read yet, as flow control counts them."""
        self._body_waiters: Final = trio.lowlevel.ParkingLot()
        self._awaits_continue = awaits_continue
        self._ended = False
        self._is_window_widened = False

    # ------------------------------------------------------------------ from the client

    def take(self, data: bytes, size: int) -> None:
        """Add a piece of the body; `size` is what it counts for flow control."""
        self._awaits_continue = False
        self._body += data
        self._unacknowledged_bytes += size
        self._body_waiters.unpark_all()

    def end(self) -> None:
        """Note that the body is complete."""
        self._awaits_continue = False
        self._ended = True
        self._body_waiters.unpark_all()

    # ------------------------------------------------------------------ for the application

    @property
    def unread(self) -> bool:
        return not self._awaits_continue and (not self._ended or self._unacknowledged_bytes > 0)

    async def receive(self) -> bytes | None:
        """The next piece of the body; None at its end. The first call lets the client send more."""
        connection = self._connection
        if self._awaits_continue:
            self._awaits_continue = False
            with _gone_if_closed():
                connection.h2.send_headers(self.stream_id, [(b":status", b"100")])
            connection.flush()
        if not (self._is_window_widened or self._ended):
            self._is_window_widened = True
            more_bytes = WINDOW_BYTES - FIRST_WINDOW_BYTES
            with suppress(ProtocolError, KeyError):  # the stream was reset a moment ago
                connection.h2.increment_flow_control_window(more_bytes, self.stream_id)
            connection.flush()
        while not self._unacknowledged_bytes:
            if self._ended:
                return None
            await self._body_waiters.park()
        data = bytes(self._body)
        self._body = bytearray()
        self._acknowledge()
        return data

    async def is_given_up(self) -> bool:
        await self._connection.caught_up()
        await trio.lowlevel.checkpoint_if_cancelled()
        return False  # a close or a reset has cancelled the whole answer by now

    async def wait_gone(self) -> None:
        await trio.sleep_forever()  # the whole answer is cancelled then

    async def start(self, status: int, headers: Headers) -> None:
        with _gone_if_closed():
            self._connection.h2.send_headers(
                self.stream_id, [(b":status", b"%d" % status), *headers]
            )

    async def send(self, data: bytes, *, last: bool) -> None:
        h2 = self._connection.h2
        connection = self._connection
        rest = memoryview(data)
        with _gone_if_closed():
            while rest:
                size = min(await self._window(), h2.max_outbound_frame_size)
                h2.send_data(self.stream_id, bytes(rest[:size]))
                rest = rest[size:]
                await connection.taken()
            if last:
                h2.end_stream(self.stream_id)
        connection.flush()

    async def _window(self) -> int:
        """Wait until the client accepts data of this answer; returns how many bytes.

        Raises:
            Disconnected: it has accepted none for too long.
        """
        connection = self._connection
        with trio.move_on_after(UNTAKEN_S):
            while (window := connection.h2.local_flow_control_window(self.stream_id)) <= 0:
                connection.flush()
                await connection.window.park()
            return window
        connection.note_untaken()
        raise Disconnected(f"the client accepted no bytes for {UNTAKEN_S:g} s")

    def _acknowledge(self) -> None:
        """Allow the client to send as many bytes again."""
        size = self._unacknowledged_bytes
        self._unacknowledged_bytes = 0
        self._connection.h2.acknowledge_received_data(size, self.stream_id)
        self._connection.flush()

    def close(self, *, complete: bool) -> None:
        """End the exchange. If the client is still sending the request, refuse the rest of it."""
        with suppress(ProtocolError):
            self._acknowledge()
            if not complete:
                self._connection.h2.reset_stream(self.stream_id, ErrorCodes.INTERNAL_ERROR)
            elif not self._ended:  # RFC 9113, section 8.1
                self._connection.h2.reset_stream(self.stream_id, ErrorCodes.NO_ERROR)


@contextmanager
def _gone_if_closed() -> Iterator[None]:
    try:
        yield
    except ProtocolError as error:
        raise Disconnected(f"the stream is closed: {error}") from None

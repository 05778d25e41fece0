"""Serves HTTP/1.1 and 1.0 with h11: one request after the other, also pipelined ones."""

import re
from contextlib import nullcontext
from http import HTTPStatus
from typing import Any, Final

import h11
import trio
from starlette.responses import JSONResponse
from starlette.types import ASGIApp

from cluster.management.http.server.http_connection import Disconnected, HttpConnection
from cluster.management.http.server.http_exchange import (
    BodyBroken,
    Headers,
    answer,
    percent_encoded,
    scope_of,
)

HEAD_BYTES_MAX: Final = 32 * 1024
"""Largest request line and headers. A head that is not complete by then is refused."""
HEAD_LINES_MAX: Final = 256
"""Most lines of a head. Parsing thousands of tiny ones would take 0.1 s, without a pause."""
HEAD_PIECE_BYTES: Final = 8 * 1024
"""Most bytes of a head that are read at once: h11 checks the limit only between two reads."""
HEAD_S: Final = 5.0
"""Longest time from the first byte of a head to its last."""
COPIED_BYTES_MAX: Final = 64 * 1024
"""Larger pieces of an answer are sent by themselves. Joined to its head, each would be in memory
twice until the client has taken it."""
PIPELINED_BYTES_MAX: Final = 64 * 1024
"""Most bytes of later requests that are read during an answer."""

_BOTH_DONE: Final = {h11.CLIENT: h11.DONE, h11.SERVER: h11.DONE}
_UNREAD: Final = (h11.IDLE, h11.SEND_BODY, h11.ERROR)
"""States of a client that has not sent its whole request."""
_END_OF_HEAD: Final = re.compile(rb"\n\r?\n")
_FRAMINGS: Final = {b"content-length", b"transfer-encoding"}
"""Headers that tell where a request ends. Both at once would contradict each other (RFC 9112,
section 6.1)."""
_HEAD_TIMEOUT: Final = 408
_ADDRESS_TOO_LONG: Final = 414
_HEAD_TOO_LARGE: Final = 431


async def serve_http1(http_connection: HttpConnection, app: ASGIApp, received: bytes) -> None:
    """Answer requests until client or server ends the connection.

    Raises:
        Disconnected: the client left before it had its answer.
    """
    while True:
        connection = h11.Connection(h11.SERVER, max_incomplete_event_size=HEAD_BYTES_MAX)
        request = await _next_request(http_connection, connection, received)
        if request is None:
            return
        http_connection.work()
        is_answer_whole = await _answer(http_connection, connection, app, request)
        http_connection.rest()
        if not is_answer_whole or connection.states != _BOTH_DONE:
            break  # client or server has announced that this was the last request
        received, _ = connection.trailing_data
        if received:
            await trio.lowlevel.checkpoint()  # many small requests may have arrived at once
        else:
            http_connection.catch_up()
    await http_connection.linger()


async def _next_request(
    http_connection: HttpConnection, connection: h11.Connection, received: bytes
) -> h11.Request | None:
    """Read the head of the next request; None if the connection ends, or the head is refused."""
    while not (received := received.lstrip(b"\r\n")):  # some clients end a body with a line break
        with http_connection.quiet(http_connection.keep_alive_s):
            received = await http_connection.receive(HEAD_PIECE_BYTES)
        if not received and http_connection.has_unread:  # it arrived just after the timeout
            with trio.move_on_after(HEAD_S):
                received = await http_connection.receive(HEAD_PIECE_BYTES)
        if not received:
            return None
    http_connection.hear()
    status = _HEAD_TIMEOUT
    message = "timed out reading the request headers"
    # Most heads arrive in one piece, and need no timeout.
    with nullcontext() if _END_OF_HEAD.search(received) else http_connection.quiet(HEAD_S):
        try:
            event = await _read_head(http_connection, connection, received)
        except h11.RemoteProtocolError as error:
            status = error.error_status_hint
            message = f"this is not an HTTP request: {error!s:.100}"
        else:
            return event if isinstance(event, h11.Request) else None
    if status in (_ADDRESS_TOO_LONG, _HEAD_TOO_LARGE):
        message = (
            f"the request headers must not exceed {HEAD_BYTES_MAX} bytes or {HEAD_LINES_MAX} lines"
        )
    refusal = JSONResponse({"error": "BadRequest", "message": message}, status)
    await answer(
        http_connection,
        refusal,
        scope_of("1.1", b"GET", b"*", []),
        _Http1Exchange(http_connection, connection),
    )
    await http_connection.linger()
    return None


async def _read_head(
    http_connection: HttpConnection, connection: h11.Connection, received: bytes
) -> Any:
    """Read the next event. Percent-encode a request line that is not all ASCII, as h11 requires."""
    head, is_in_request_line = b"", True
    while True:
        head += received
        end = _END_OF_HEAD.search(head)
        if head.count(b"\n", 0, end.end() if end else len(head)) > HEAD_LINES_MAX:
            raise h11.RemoteProtocolError("too many headers", _HEAD_TOO_LARGE)
        if is_in_request_line:
            line, newline, rest = received.partition(b"\n")
            received = percent_encoded(line) + newline + rest
            is_in_request_line = not newline
        connection.receive_data(received)  # no data means the end
        try:
            event = connection.next_event()
        except h11.RemoteProtocolError as error:
            if is_in_request_line and error.error_status_hint == _HEAD_TOO_LARGE:
                raise h11.RemoteProtocolError(str(error), _ADDRESS_TOO_LONG) from None
            raise
        if event is not h11.NEED_DATA:
            break
        received = await http_connection.receive(HEAD_PIECE_BYTES)
    if isinstance(event, h11.Request) and _framings_of(event) == _FRAMINGS:
        raise h11.RemoteProtocolError("it has both Content-Length and Transfer-Encoding")
    return event


def _framings_of(request: h11.Request) -> set[bytes]:
    return _FRAMINGS.intersection([name.lower() for name, _ in request.headers.raw_items()])


async def _answer(
    http_connection: HttpConnection, connection: h11.Connection, app: ASGIApp, request: h11.Request
) -> bool:
    target = request.target
    if not target.startswith((b"/", b"*")):  # http://host/path, as for a proxy
        target = b"/" + re.sub(rb"^[^/?#]*/?", b"", target.partition(b"://")[2])
    version = request.http_version.decode()
    scope = {
        **scope_of(version, request.method, target, [*request.headers]),
        **http_connection.scope,
    }
    if not (_framings_of(request) or connection.they_are_waiting_for_100_continue):
        connection.next_event()  # the end of the request, so there is no body to wait for
    return await answer(http_connection, app, scope, _Http1Exchange(http_connection, connection))


class _Http1Exchange:
    """One request of HTTP/1.1 or 1.0 and its answer: an `HttpExchange`."""

    def __init__(self, http_connection: HttpConnection, connection: h11.Connection) -> None:
        self._http_connection: Final = http_connection
        self._connection: Final = connection
        self._unsent_head = b""

    @property
    def unread(self) -> bool:
        connection = self._connection
        is_sending = not connection.they_are_waiting_for_100_continue
        return connection.their_state is h11.SEND_BODY and is_sending

    async def receive(self) -> bytes | None:
        connection = self._connection
        if connection.their_state not in _UNREAD:
            return None
        if connection.they_are_waiting_for_100_continue:
            go_on = h11.InformationalResponse(status_code=100, headers=[])
            await self._http_connection.send(connection.send(go_on))
        try:
            while (event := connection.next_event()) is h11.NEED_DATA:
                connection.receive_data(await self._http_connection.receive())
        except h11.RemoteProtocolError as error:
            raise BodyBroken(str(error)) from None
        return bytes(event.data) if isinstance(event, h11.Data) else None

    async def is_given_up(self) -> bool:
        return self._http_connection.is_given_up()

    async def wait_gone(self) -> None:
        """Return when the client has left. After too many pipelined bytes, stop looking."""
        read = 0
        while read < PIPELINED_BYTES_MAX:
            try:
                data = await self._http_connection.receive()
            except Disconnected:
                return
            self._connection.receive_data(data)
            if not data:
                return
            read += len(data)
        await trio.sleep_forever()

    async def start(self, status: int, headers: Headers) -> None:
        is_read = self._connection.their_state not in _UNREAD
        if self._http_connection.stopping or not (self._http_connection.keep_alive_s and is_read):
            headers.append((b"connection", b"close"))
        phrase = HTTPStatus(status).phrase.encode()
        head = h11.Response(status_code=status, headers=headers, reason=phrase)
        self._unsent_head = self._connection.send(head)

    async def send(self, data: bytes, *, last: bool) -> None:
        pieces = [self._unsent_head]
        self._unsent_head = b""
        if data:
            pieces.append(self._connection.send(h11.Data(data=data)))
        if last:
            pieces.append(self._connection.send(h11.EndOfMessage()))
        if len(data) <= COPIED_BYTES_MAX:
            pieces = [b"".join(pieces)]
        for piece in filter(None, pieces):
            await self._http_connection.send(piece)

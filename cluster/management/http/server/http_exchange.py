"""One request and its answer as an ASGI application sees them, in any version of HTTP.

A refused request may be answered before its body was read. Many clients read no answer before they
have sent everything, so the rest of the body is first read and discarded, up to a time limit and a
size limit. A client that waits for permission to send the body (`Expect: 100-continue`) is answered
at once.
"""

import re
import time
import urllib.parse
from collections.abc import Callable, Iterable
from email.utils import formatdate
from functools import lru_cache, partial
from typing import Any, Final, Protocol, TypeAlias

import trio
from loguru import logger
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Scope

from cluster.management.http.server.http_connection import Disconnected, HttpConnection

Headers: TypeAlias = list[tuple[bytes, bytes]]

DISCARD_BYTES_MAX: Final = 64 * 1024 * 1024
DISCARD_S: Final = 10.0
DISCARD_SILENCE_S: Final = 1.0
"""Limits for discarding a refused body: its bytes, the total time, and the longest pause."""
_NO_ASCII: Final = re.compile(rb"[\x80-\xff]")
_OWN_PAGES_ONLY: Final = (
    (b"x-content-type-options", b"nosniff"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"content-security-policy", b"frame-ancestors 'self'"),
)
"""Headers by which browsers keep an answer from pages of other sites, and do not run it."""
BODILESS: Final = frozenset((204, 304))
FAILED: Final = 500
TIMED_OUT: Final = 504
_GIVEN_UP: Final = {
    "error": "Timeout",
    "message": "this node is stopping and did not finish the request, which may have been executed",
}


class BodyBroken(Exception):
    """The body ended early, or is not what its headers promise."""


class HttpExchange(Protocol):
    """The part of a request that depends on the version of HTTP."""

    @property
    def unread(self) -> bool:
        """Whether the client sends more of the body without waiting for permission."""

    async def receive(self) -> bytes | None:
        """The next piece of the body; None at its end.

        Raises:
            BodyBroken: the body will never be complete.
            Disconnected: the client has left.
        """

    async def is_given_up(self) -> bool:
        """Whether the request has waited through a stall, and its client has left; see `stalls`."""

    async def wait_gone(self) -> None:
        """Wait until the client leaves."""

    async def start(self, status: int, headers: Headers) -> None:
        """Begin the answer; it may be sent together with the first piece of the body."""

    async def send(self, data: bytes, *, last: bool) -> None:
        """Send a piece of the body. Raises `Disconnected`."""


async def answer(
    http_connection: HttpConnection, app: ASGIApp, scope: Scope, exchange: HttpExchange
) -> bool:
    """Let the application answer a request; returns whether the answer is complete.

    If a shutdown can wait no longer, the client gets an answer that says so.

    Raises:
        Disconnected: the client has left.
    """
    gone = given_up = False
    try:
        with http_connection.working() as working:
            on_start = partial(http_connection.let_answer, working)
            calls = _AsgiCalls(scope["method"], exchange, on_start)
            await app({**scope, "is_given_up": exchange.is_given_up}, calls.receive, calls.send)
        given_up = working.cancelled_caught
    except* Disconnected:
        gone = True
    except* Exception:  # noqa: BLE001 - a bug in the application costs one answer, and is logged
        logger.exception("the HTTP application failed")
    if gone:
        raise Disconnected("left before the answer was complete")
    if given_up and not calls.started:
        calls.discard_s = 0.0
        await JSONResponse(_GIVEN_UP, TIMED_OUT)(scope, calls.receive, calls.send)
    elif not calls.started:
        await calls.send({"type": "http.response.start", "status": FAILED})
        await calls.send({"type": "http.response.body"})
    return calls.complete


def scope_of(version: str, method: bytes, target: bytes, headers: Headers) -> Scope:
    """The ASGI scope of a request; `HttpConnection.scope` has the fields of its connection."""
    path, _, query = percent_encoded(target).partition(b"?")
    return {
        "type": "http",
        "asgi": {"version": "3.0", "spec_version": "2.3"},
        "http_version": version,
        "method": method.decode("latin-1"),
        "path": urllib.parse.unquote_to_bytes(path).decode(errors="replace"),
        "raw_path": path,
        "query_string": query,
        "root_path": "",
        "headers": headers,
        "client": None,
        "server": None,
    }


def percent_encoded(target: bytes) -> bytes:
    """Percent-encode the bytes that are not ASCII; many clients send them as they are."""
    return _NO_ASCII.sub(lambda found: b"%%%02X" % found[0][0], target)


class _AsgiCalls:
    """The `receive` and `send` functions for an application."""

    def __init__(self, method: str, exchange: HttpExchange, on_start: Callable[[], None]) -> None:
        self._exchange: Final = exchange
        self._head_only = method == "HEAD"
        self._is_body_over = False
        self._on_start: Final = on_start
        self.discard_s = DISCARD_S
        """How long an answer waits for the rest of the body."""
        self.started = False
        self.complete = False

    async def receive(self) -> Message:
        """The next piece of the body; after its end, wait for the client to disconnect."""
        if self._is_body_over:
            await self._exchange.wait_gone()
            return {"type": "http.disconnect"}
        try:
            piece = await self._exchange.receive()
        except BodyBroken, Disconnected:
            self._is_body_over = True
            return {"type": "http.disconnect"}
        self._is_body_over = piece is None
        return {"type": "http.request", "body": piece or b"", "more_body": piece is not None}

    async def send(self, message: Message) -> None:
        """Send the beginning of the answer, or a piece of its body."""
        if message["type"] == "http.response.start":
            if self._exchange.unread:
                await self._discard()
            await trio.lowlevel.checkpoint_if_cancelled()
            self._on_start()
            status: int = message["status"]
            self._head_only = self._head_only or status in BODILESS
            self.started = True
            await self._exchange.start(status, _headers(message.get("headers", ())))
            return
        last = not message.get("more_body", False)
        data = b"" if self._head_only else message.get("body", b"")
        await self._exchange.send(data, last=last)
        self.complete = last

    async def _discard(self) -> None:
        """Read and drop the rest of the request's body, within limits of size and time."""
        taken = 0
        with trio.move_on_after(self.discard_s):
            while taken < DISCARD_BYTES_MAX:
                with trio.move_on_after(DISCARD_SILENCE_S) as silent:
                    message = await self.receive()
                if silent.cancelled_caught or not message.get("more_body"):
                    return
                taken += len(message["body"])


def _headers(given: Iterable[Any]) -> Headers:
    """Complete the headers of an answer.

    An answer shows how things are now, so caches must not store it unless its headers allow that.
    Pages of other sites must not learn anything from it either, such as whether a key exists.
    """
    headers = [(bytes(name), bytes(value)) for name, value in given]
    if not any(name == b"cache-control" for name, _ in headers):
        headers.append((b"cache-control", b"no-store"))
    second = int(time.time())  # noqa: TID251 - the server has real sockets and is not simulated
    return [*headers, *_OWN_PAGES_ONLY, (b"date", _date_of(second))]


@lru_cache(maxsize=1)
def _date_of(second: int) -> bytes:
    return formatdate(second, usegmt=True).encode()

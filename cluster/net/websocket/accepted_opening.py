"""Reads the upgrade request at the websocket port, and refuses everything else.

Browsers, health checks and scanners connect to any port. An HTTP client gets a response that points
to the right port, so that it does not have to wait for its own timeout.
"""

import re
from email.utils import formatdate
from typing import TYPE_CHECKING, Final

import attrs
import trio

from cluster.net.websocket.protocol import accept_of

if TYPE_CHECKING:
    from cluster.net.tls.stream import ByteStream

HEAD_BYTES_MAX: Final = 16 * 1024
"""The maximum request size. HyperCache's own clients send about 200 bytes."""

_END: Final = re.compile(rb"\n\r?\n")
_HTTP: Final = re.compile(rb"[A-Z]{1,20}( |\Z)")
_UPGRADE: Final = re.compile(
    rb"^upgrade:(?:[^\n]*,)?[ \t]*websocket[ \t]*(?:,|\r?$)", re.IGNORECASE | re.MULTILINE
)
_GET: Final = re.compile(rb"GET \S+ HTTP/1\.[1-9]\r?\n")
_HOST: Final = re.compile(rb"^host:", re.IGNORECASE | re.MULTILINE)
_ORIGIN: Final = re.compile(rb"^origin:", re.IGNORECASE | re.MULTILINE)
_KEY: Final = re.compile(
    rb"^sec-websocket-key:[ \t]*([^ \t\r\n]+)[ \t]*\r?$", re.IGNORECASE | re.MULTILINE
)
_VERSION: Final = re.compile(
    rb"^sec-websocket-version:[ \t]*13[ \t]*\r?$", re.IGNORECASE | re.MULTILINE
)
TLS_BEGINS: Final = b"\x16\x03"


@attrs.frozen
class Refusal:
    """Why a connection is refused.

    Attributes:
        reason: the log message.
        status: the HTTP response status, or "" if the other side would not understand HTTP.
        text: the response body.
        headers: additional response headers.
        has_body: whether to send the body, or only its length.
    """

    reason: str
    status: str = ""
    text: str = ""
    headers: str = "Connection: close\r\n"
    has_body: bool = True

    @property
    def answer(self) -> bytes:
        """The response to send, or empty bytes if the other side gets none."""
        if not self.status:
            return b""
        body = self.text.encode() + b"\n"
        head = (
            f"HTTP/1.1 {self.status}\r\n{self.headers}Date: {formatdate(usegmt=True)}\r\n"
            f"Content-Type: text/plain; charset=utf-8\r\nContent-Length: {len(body)}\r\n\r\n"
        )
        return head.encode() + (body if self.has_body else b"")


_WRONG_PORT: Final = Refusal(
    "it sent an HTTP request; HTTP is served on the --http port",
    "426 Upgrade Required",
    "This port is for HyperCache clients and nodes, which use their own protocol. For HTTP, use "
    "the --http port, which the node prints at startup.",
    "Upgrade: websocket\r\nConnection: Upgrade, close\r\n",
)
_TOO_LONG: Final = Refusal(
    f"it sent an HTTP request of more than {HEAD_BYTES_MAX} bytes",
    "431 Request Header Fields Too Large",
    "This is not a websocket request.",
)
_WEB_PAGE: Final = Refusal(
    "a web page tried to connect (the request has an Origin header); browsers let any page do so",
    "403 Forbidden",
    "Connections from web pages are not allowed.",
)
_WRONG_VERSION: Final = Refusal(
    "it uses a websocket version other than 13",
    "426 Upgrade Required",
    "This port requires websocket version 13.",
    "Upgrade: websocket\r\nConnection: Upgrade, close\r\nSec-WebSocket-Version: 13\r\n",
)
_HALF_REQUEST: Final = Refusal(
    "its websocket request is not an HTTP/1.1 GET, or lacks Sec-WebSocket-Key or Host",
    "400 Bad Request",
    "A websocket request must be an HTTP/1.1 GET with Host and Sec-WebSocket-Key.",
)
WITH_TLS: Final = Refusal(
    "it uses TLS, but this port does not: connect without TLS, or give this node --tls-cert",
    "400 Bad Request",  # any plaintext reply shows a TLS client that the port lacks TLS
    "This port does not use TLS.",
)
WITHOUT_TLS: Final = Refusal(
    "it does not use TLS, but this port requires it: clients need tls (--tls-ca), other nodes "
    "--tls-cert",
    "503 Service Unavailable",  # clients display the body of a 503
    "This port requires TLS: use `tls` in a Python client, --tls-ca in a command, --tls-cert on a "
    "node, or https.",
)
_NOISE: Final = Refusal("it sent something other than a websocket request")


def full(text: str) -> Refusal:
    """Return the refusal for a connection that exceeds a connection limit."""
    headers = "Connection: close\r\nRetry-After: 1\r\n"
    return Refusal(text, "503 Service Unavailable", text, headers)


def objection(head: bytes) -> Refusal | None:
    """Return the refusal for a connection's first bytes, or None if they are valid so far."""
    if head.startswith(TLS_BEGINS):
        return WITH_TLS
    if not _HTTP.match(head) and not TLS_BEGINS.startswith(head):
        return _NOISE
    end = _END.search(head)
    if end is None:
        return _TOO_LONG if len(head) > HEAD_BYTES_MAX else None
    if not _UPGRADE.search(head, 0, end.end()):
        return attrs.evolve(_WRONG_PORT, has_body=not head.startswith(b"HEAD "))
    if _ORIGIN.search(head, 0, end.end()):
        return _WEB_PAGE
    if not _VERSION.search(head, 0, end.end()):
        return _WRONG_VERSION
    is_whole = _GET.match(head) and all(each.search(head, 0, end.end()) for each in (_HOST, _KEY))
    return None if is_whole else _HALF_REQUEST


async def read_request(stream: "ByteStream") -> bytes | Refusal:
    """Read a websocket upgrade request. Bytes after the request stay in the stream.

    Returns:
        The request's `Sec-WebSocket-Key`, or the reason to refuse it.

    Raises:
        trio.BrokenResourceError: the other side has closed.
    """
    head = b""
    while True:
        data = await stream.receive_some(HEAD_BYTES_MAX)
        head += data
        refusal = objection(head) if head else None
        if refusal is not None:
            return refusal
        end = _END.search(head)
        key = _KEY.search(head)
        if end is not None and key is not None:
            stream.put_back(head[end.end() :])
            return key[1]
        if not data:
            raise trio.BrokenResourceError("closed before it asked for a websocket")


def accepting(key: bytes) -> bytes:
    """Return the response that accepts a websocket upgrade request."""
    return (
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        b"Sec-WebSocket-Accept: %b\r\n\r\n" % accept_of(key)
    )

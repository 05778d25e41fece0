"""The dialling end of a websocket, without I/O: the upgrade request, and then messages.

It is used by `transport`, and by drivers that manage their own sockets. `protocol` handles
everything after the upgrade.
"""

import base64
import random
from collections.abc import Mapping
from typing import Final

from cluster.net.websocket.frames import dialled_frame, frame_of
from cluster.net.websocket.protocol import WebSocketProtocol, accept_of

HEAD_BYTES_MAX: Final = 16 * 1024
"""The maximum size of the upgrade response's headers."""
SAID_BYTES_MAX: Final = 200
"""The maximum number of bytes shown from a node's refusal message."""

_DIGITS_MAX: Final = 9
_HTTP: Final = b"HTTP/1."
_HEAD_END: Final = b"\r\n\r\n"


class ClientWebSocket(WebSocketProtocol):
    """The client's protocol state for one connection, starting with the upgrade request.

    Args:
        address: the node's `host:port`.
        rng: generates masks. They only stop proxies from seeing HTTP, so they need not be secret.
        frame_bytes_max: largest message accepted.
    """

    __slots__ = ("_accept", "_rng", "lacks_room")

    def __init__(self, address: str, rng: random.Random, frame_bytes_max: int) -> None:
        super().__init__(frame_bytes_max)
        key = base64.b64encode(rng.randbytes(16))
        self._accept = accept_of(key)
        self.outgoing += (
            b"GET / HTTP/1.1\r\nHost: %b\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Key: %b\r\nSec-WebSocket-Version: 13\r\n\r\n" % (address.encode(), key)
        )
        self._rng = rng
        self.lacks_room = False
        """Whether the node refused the connection for lack of capacity."""

    def framed(self, message: bytes) -> bytes:
        """Encode a message as a client frame."""
        return dialled_frame(message, self._rng)

    # ---------------------------------------------------------------- internals

    def _open(self, data: bytes) -> int:
        """Parse the upgrade response, and return the offset at which its headers end.

        Return 0 if it is incomplete or not HTTP. Status 101 opens the connection. A node refuses it
        with status 503, and gives the reason in the body. It adds `Retry-After` only if it is full.
        """
        if not _HTTP.startswith(data[: len(_HTTP)]):
            self.ended = "the response is not HTTP; check that this is a node's --bind port"
            return 0
        end = data.find(_HEAD_END, 0, HEAD_BYTES_MAX)
        if end < 0:
            self._needed = len(data) + 1
            if len(data) >= HEAD_BYTES_MAX:
                self.ended = "websocket handshake failed: the response headers are too long"
            return 0
        first, *lines = data[:end].split(b"\r\n")
        headers = dict(_header(line) for line in lines)
        body = data[end + len(_HEAD_END) :]
        _, _, after_version = first.partition(b" ")
        status, _, _ = after_version.partition(b" ")
        if status == b"101" and headers.get(b"sec-websocket-accept") == self._accept:
            self.is_open = True
        elif status == b"503" and len(body) < _size_said(headers):
            self._needed = len(data) + 1
            return 0
        elif status == b"503" and body:
            reason = body[:SAID_BYTES_MAX].decode(errors="replace").strip()
            self.lacks_room = b"retry-after" in headers
            self.ended = f"refused: {reason.removesuffix('.')}"
        else:
            code = status.decode(errors="replace")
            self.ended = f"got HTTP status {code:.9}; check that this is a node's --bind port"
        return end + len(_HEAD_END)

    def _control_frame(self, opcode: int, payload: bytes | bytearray) -> bytes:
        return frame_of(opcode, payload, self._rng.getrandbits(32))


def _size_said(headers: Mapping[bytes, bytes]) -> int:
    """Return how many bytes of the response body to wait for."""
    length = headers.get(b"content-length", b"")
    return min(int(length[:_DIGITS_MAX]), SAID_BYTES_MAX) if length.isdigit() else 0


def _header(line: bytes) -> tuple[bytes, bytes]:
    name, _, value = line.partition(b":")
    return name.strip().lower(), value.strip()

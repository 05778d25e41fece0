"""Accepts TLS at a listening port, and handles clients that connect without it.

A plaintext client gets a plaintext refusal, unless the cluster is migrating to TLS. A refused TLS
client gets a TLS alert, which reveals only a standard code.
"""

import contextlib
import ssl
from typing import Final

import trio

from cluster.net.interface import CLOSE_TIMEOUT_S
from cluster.net.tcp.stream import TcpStream
from cluster.net.tls.plain_connections import PlainConnections
from cluster.net.tls.session import TlsFailed
from cluster.net.tls.stream import RECORD_BYTES, ByteStream, encrypted
from cluster.net.websocket.accepted_opening import WITHOUT_TLS

_HANDSHAKE: Final = b"\x16"
"""First byte of a TLS handshake."""


async def accepted(
    tcp: TcpStream, context: ssl.SSLContext, plain: PlainConnections | None
) -> ByteStream:
    """Perform the TLS handshake with a client or peer that has connected.

    Args:
        tcp: the connection, on which nothing has been sent yet.
        context: holds this node's certificate and trusted CAs.
        plain: tracks accepted plaintext connections. If None, they are refused.

    Raises:
        TlsFailed: the handshake failed. The other side has been notified.
        trio.BrokenResourceError: the other side has closed.
    """
    first = await tcp.receive_some(RECORD_BYTES)
    if not first:
        raise trio.BrokenResourceError("it closed the connection without a reason")
    tcp.put_back(first)
    if first.startswith(_HANDSHAKE):
        return await encrypted(tcp, context)
    if plain is not None:
        plain.add_accepted(tcp)
        return tcp
    with trio.move_on_after(CLOSE_TIMEOUT_S), contextlib.suppress(trio.BrokenResourceError):
        await tcp.send_all(WITHOUT_TLS.answer)
        await tcp.linger()
    raise TlsFailed(WITHOUT_TLS.reason)

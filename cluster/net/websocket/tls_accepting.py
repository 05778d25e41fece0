"""Accepts TLS at a listening port, and handles clients that connect without it.

A client that speaks plain text gets a refusal in plain text, or is accepted while a cluster changes
to TLS. A client that speaks TLS and is refused gets a TLS alert, which reveals no more than a
standard code.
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
    """Agrees on TLS with a client or peer that has connected.

    Args:
        tcp: the connection, on which nothing was sent yet.
        context: own certificate, and trusted authorities.
        plain: registers connections without TLS, which are accepted; None refuses them.

    Raises:
        TlsFailed: there is no agreement; the other side has been told.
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

"""The real network transport, which sends each frame as one binary websocket message.

On both sides, opening a connection has a timeout, and the accepting side limits concurrent
handshakes. A cancelled or failed send drops the connection, as half a frame may be on the wire.
Websocket compression is not negotiated. A pong does not prove that a node works, so failure
detection uses protocol messages instead.

This module is the dialling side. The accepting side, which clients never load, is `listener`. Nodes
dial each other with `LinkTransport`, which uses trio-websocket.
"""

import random
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import cached_property
from typing import TYPE_CHECKING, Final

import trio

from cluster.errors import ConnectionLost
from cluster.net.addresses import parse_address
from cluster.net.dial_causes import NoAnswer, NoRoom, NotListening
from cluster.net.interface import (
    DEFAULT_LIMITS,
    Connection,
    ConnectionLimits,
    Handler,
    OnError,
    TurnedAway,
)
from cluster.net.nurseries import plain_nursery
from cluster.net.tcp.dns import connect_to
from cluster.net.tcp.error_texts import system_text
from cluster.net.tcp.stream import TcpStream, take_over
from cluster.net.websocket.connection import WebSocketConnection
from cluster.net.websocket.dialled_opening import ClientWebSocket
from cluster.plugins import StreamTransport

if TYPE_CHECKING:
    from cluster.net.plugged.streams import PluggedStreams
    from cluster.net.tls.certificates import Certificates
    from cluster.net.tls.plain_connections import PlainConnections
    from cluster.net.tls.stream import ByteStream
    from cluster.net.tls.trust import Trust
    from cluster.net.websocket.listener import WebSocketListener

_MASKS: Final = random.Random()  # noqa: S311 - no secret, but what proxies must not take for HTTP


class WebSocketTransport:
    """Dials and serves websocket connections."""

    def __init__(
        self,
        limits: ConnectionLimits = DEFAULT_LIMITS,
        *,
        on_error: OnError | None = None,
        trust: "Trust | None" = None,
        certificates: "Certificates | None" = None,
        streams: "StreamTransport | PluggedStreams | None" = None,
    ) -> None:
        """Configure the transport without opening anything.

        Args:
            limits: the connection and frame limits.
            on_error: called when an accepted connection ends with an error.
            trust: the TLS configuration for dialled connections, or None for plaintext.
            certificates: the TLS configuration for accepted connections, or None for plaintext.
            streams: a plug-in that carries the bytes, or None for TCP.
        """
        self._limits = limits
        self._on_error = on_error
        self._trust = trust
        self._certificates = certificates
        self._plugged = None if streams is None else _plugged(streams)

    # ----------------------------------------------------------------------- serving

    @cached_property
    def _listener(self) -> "WebSocketListener":
        from cluster.net.websocket.listener import (  # noqa: PLC0415 - clients never need it
            WebSocketListener,
        )

        return WebSocketListener(self._limits, self._on_error, self._certificates, self._plugged)

    @property
    def turned_away(self) -> TurnedAway:
        """Counters of connections that failed to open; see `Transport.turned_away`."""
        return self._listener.turned_away

    async def serve(
        self,
        address: str,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept connections until cancelled; see `Transport.serve`."""
        await self._listener.serve(address, handler, task_status=task_status)

    # ----------------------------------------------------------------------- dialling

    @asynccontextmanager
    async def dial(self, address: str, *, timeout_s: float) -> AsyncIterator[Connection]:
        """Open a connection; see `Transport.dial`."""
        async with plain_nursery() as nursery:
            connection = await self._connect(nursery, address, timeout_s)
            try:
                yield connection
            finally:
                await connection.aclose()

    async def _connect(self, nursery: trio.Nursery, address: str, timeout_s: float) -> Connection:
        with trio.move_on_after(timeout_s):
            tcp = await self._open_stream(nursery, address)
            plain = None if self._certificates is None else self._certificates.plain
            try:
                return await self._open(nursery, tcp, address, self._trust)
            except ConnectionLost as lost:
                if plain is None:
                    raise
                return await self._open_plainly(nursery, address, plain, str(lost))
        way = "" if self._plugged is None else f" by {self._plugged.name}"
        raise NoAnswer.of(address + way, timeout_s)

    async def _open_stream(self, nursery: trio.Nursery, address: str) -> TcpStream:
        if self._plugged is None:
            return await open_tcp(address)
        return await self._plugged.dial(nursery, address)

    async def _open(
        self, nursery: trio.Nursery, tcp: TcpStream, address: str, trust: "Trust | None"
    ) -> Connection:
        try:
            stream = tcp if trust is None else await encrypted_for(tcp, trust, address)
            try:
                return await self._open_websocket(nursery, stream, address)
            except ConnectionLost as error:
                kind = NoRoom if isinstance(error, NoRoom) else ConnectionLost
                raise kind(f"cannot connect to {address}: {error}") from None
        except BaseException:
            tcp.close()
            raise

    async def _open_plainly(
        self, nursery: trio.Nursery, address: str, plain: "PlainConnections", why: str
    ) -> Connection:
        """Connect without TLS while a cluster is migrating to TLS.

        A network attacker can force this downgrade, but could read such a cluster's traffic anyway.
        If either side requires TLS, no frames are sent in plaintext.

        Args:
            nursery: runs the connection's tasks.
            address: the node to dial.
            plain: registers the connection.
            why: the error message from the TLS attempt.
        """
        tcp = await self._open_stream(nursery, address)
        try:
            connection = await self._open(nursery, tcp, address, None)
        except ConnectionLost:
            raise ConnectionLost(why) from None  # the other side may require TLS
        plain.add_dialled(tcp, address, why.removeprefix(f"cannot connect to {address}: "))
        return connection

    async def _open_websocket(
        self,
        nursery: trio.Nursery,  # noqa: ARG002 - `LinkTransport` has tasks in it
        stream: "ByteStream",
        address: str,
    ) -> Connection:
        """Upgrade the stream to a websocket. The caller adds the address to a `ConnectionLost`."""
        size = self._limits.frame_bytes_max
        websocket = ClientWebSocket(address, _MASKS, size)
        connection = WebSocketConnection(stream, websocket, address, size)
        await connection.open()
        return connection


class LinkTransport(WebSocketTransport):
    """The transport of a node, which uses trio-websocket for its links to other nodes."""

    async def _open_websocket(
        self, nursery: trio.Nursery, stream: "ByteStream", address: str
    ) -> Connection:
        from cluster.net.websocket.link_connection import open_link  # noqa: PLC0415 - clients never need it

        return await open_link(nursery, stream, address, self._limits.frame_bytes_max)


def _plugged(streams: "StreamTransport | PluggedStreams") -> "PluggedStreams":
    from cluster.net.plugged.streams import PluggedStreams  # noqa: PLC0415 - most clients use TCP

    return streams if isinstance(streams, PluggedStreams) else PluggedStreams(streams)


async def open_tcp(address: str) -> TcpStream:
    """Connect to `host:port`, or raise `ConnectionLost`."""
    try:
        return await take_over(connect_to(address))
    except ValueError as error:
        raise ConnectionLost(f"cannot connect: {error}") from None
    except trio.ClosedResourceError as error:
        raise ConnectionLost(f"cannot connect to {address}: {error}") from None
    except OSError as error:
        attempts = _attempts(error)
        why = "; ".join(dict.fromkeys(map(_reason, attempts))).lower()
        is_refused = any(isinstance(each, ConnectionRefusedError) for each in attempts)
        kind = NotListening if is_refused else ConnectionLost
        raise kind(f"cannot connect to {address}: {why}") from error


async def encrypted_for(tcp: TcpStream, trust: "Trust", address: str) -> "ByteStream":
    """Run a client's TLS handshake, or raise `ConnectionLost`."""
    from cluster.net.tls.session import TlsFailed  # noqa: PLC0415 - most clients are on plain ones
    from cluster.net.tls.stream import encrypted  # noqa: PLC0415

    try:
        host, _ = parse_address(address)
        return await encrypted(tcp, trust.context_for(address), host)
    except (TlsFailed, trio.BrokenResourceError) as error:
        raise ConnectionLost(f"cannot connect to {address}: {tcp.trouble or error}") from None


def _attempts(error: OSError) -> Sequence[BaseException]:
    """Return the errors of a failed dial, one for each address that was tried."""
    cause = error.__cause__
    if isinstance(cause, BaseExceptionGroup):
        return cause.exceptions
    return (cause if isinstance(cause, OSError) else error,)


def _reason(error: BaseException) -> str:
    return system_text(error) if isinstance(error, OSError) else str(error)

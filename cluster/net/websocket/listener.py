"""The accepting side of the websocket transport; see `transport`.

* A refused client gets the reason in an HTTP response (`accepted_opening`).
* No connection blocks the others (`connection`).
* A node with certificates requires TLS (`tls_accepting`), unless the cluster is migrating to
  TLS.
"""

import contextlib
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final

import trio

from cluster.errors import ProtocolError
from cluster.net.addresses import format_address, parse_address
from cluster.net.handlers import ErrorLog, run_handler
from cluster.net.interface import (
    CLOSE_TIMEOUT_S,
    ConnectionLimits,
    Handler,
    OnError,
)
from cluster.net.tcp.accept_loop import Listeners, turned_away
from cluster.net.tcp.bind import open_listeners
from cluster.net.tcp.error_texts import system_text
from cluster.net.tcp.stream import TcpStream
from cluster.net.throttled_log import ThrottledLog
from cluster.net.websocket.accepted_opening import Refusal, accepting, full, read_request
from cluster.net.websocket.connection import CONTROL_FRAMES_MAX, WebSocketConnection
from cluster.net.websocket.pending_handshakes import PendingHandshake, PendingHandshakes
from cluster.net.websocket.protocol import ServerWebSocket

if TYPE_CHECKING:
    from cluster.net.plugged.streams import PluggedStreams
    from cluster.net.tls.certificates import Certificates
    from cluster.net.tls.stream import ByteStream

LISTEN_BACKLOG: Final = 256
LEAVING_MAX: Final = 32
"""The maximum number of connections above the limit that are being closed or refused, capped at a
quarter of the limit. Each holds a descriptor for up to a second, but not a connection slot. Further
connections are closed immediately.
"""


class WebSocketListener:
    """Accepts the connections of a `WebSocketTransport`."""

    def __init__(
        self,
        limits: ConnectionLimits,
        on_error: OnError | None,
        certificates: "Certificates | None" = None,
        plugged: "PluggedStreams | None" = None,
    ) -> None:
        self._limits = limits
        self._certificates = certificates
        self._plugged = plugged
        self._on_error = on_error or ErrorLog()
        self.turned_away: Final = turned_away()
        """Counters of connections that failed to open; see `Transport.turned_away`."""
        self._acceptor = Listeners(self.turned_away["accept"], refuse=self._say_no_room)
        self._log = ThrottledLog()
        self._open = 0
        self._pending_handshakes: Final = PendingHandshakes(
            limits.handshakes_max, limits.handshake_timeout_s
        )
        self._leaving = 0
        self._leaving_max = min(LEAVING_MAX, max(1, limits.connections_max // 4))

    async def serve(
        self,
        address: str,
        handler: Handler,
        *,
        task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Accept connections until cancelled; see `Transport.serve`."""
        accept = partial(self._accept, handler)
        plugged, bound = self._plugged, address
        loops: list[Callable[..., Awaitable[None]]] = []
        with contextlib.ExitStack() as on_failure:
            if plugged is None or plugged.also_tcp:
                listeners, bound = await _listen(address)
                for each in listeners:
                    on_failure.enter_context(each.socket)
                    loops.append(partial(self._acceptor.run, each))
            if plugged is not None:
                # Use the same address as TCP, so that member addresses work for both transports.
                listener, bound = await plugged.listen(bound)
                loops.append(partial(plugged.accept_all, listener, self.turned_away["accept"]))
            on_failure.pop_all()
        async with trio.open_nursery() as nursery:
            for loop in loops:
                nursery.start_soon(loop, nursery, accept)
            task_status.started(bound)

    async def _accept(self, handler: Handler, stream: TcpStream) -> None:
        """Serve one TCP connection until it closes. Never raises an `Exception`."""
        # Connections that are still opening count as open, but can be evicted from their slots.
        places = self._limits.connections_max - self._open + len(self._pending_handshakes)
        opening = self._pending_handshakes.enter(stream.remote, 0 if self._is_crowded else places)
        if opening.scope.cancel_called:
            await self._refuse(stream)
            return
        self._open += 1
        with self._holding_place(stream) as leave:
            connection = await self._open_server(stream, opening)
            if connection is not None:
                await run_handler(connection, handler, self._on_error, leave)

    @contextlib.contextmanager
    def _holding_place(self, stream: TcpStream) -> Iterator[Callable[[], None]]:
        """Hold a connection slot until the block ends, and then close the stream.

        The block calls the yielded function when only closing remains, which frees the slot early
        for other connections.
        """
        leaving = False

        def leave() -> None:
            nonlocal leaving
            leaving = True
            self._open -= 1
            self._leaving += 1

        try:
            yield leave
        finally:
            if leaving:
                self._leaving -= 1
            else:
                self._open -= 1
            stream.close()

    @property
    def _is_crowded(self) -> bool:
        """Whether connections that are being closed occupy all the spare descriptors."""
        return self._open + self._leaving >= self._limits.connections_max + self._leaving_max

    async def _refuse(self, stream: TcpStream) -> None:
        """Refuse a connection above the limit, sending the reason unless descriptors are short."""
        self.turned_away["full"].value += 1
        opening = len(self._pending_handshakes)
        text = f"{self._open} connections are open here, {opening} of them opening: no room"
        self._log.say("full", f"{text}; refused {stream.remote}", peer=stream.remote)
        self.turned_away.on_refused(f"the port is full: {text}", stream.remote)
        if self._is_crowded:
            stream.close()
        else:
            await self._say_no_room(stream, text)

    async def _say_no_room(self, stream: TcpStream, text: str) -> None:
        self._leaving += 1
        try:
            with (
                trio.move_on_after(CLOSE_TIMEOUT_S),
                contextlib.suppress(ProtocolError, trio.BrokenResourceError),
            ):
                await _turn_away(await self._secured(stream), full(text))
        finally:
            self._leaving -= 1
            stream.close()

    async def _open_server(
        self, tcp: TcpStream, opening: PendingHandshake
    ) -> WebSocketConnection | None:
        """Accept a websocket. On failure, count it in `turned_away` and return None."""
        stream: ByteStream = tcp  # replaced below if TLS is used
        connection = refusal = None
        try:
            with opening.scope:
                stream = await self._secured(tcp)
                request = await read_request(stream)
                if isinstance(request, Refusal):
                    refusal = request
                else:
                    await stream.send_all(accepting(request))
                    connection = self._connection(stream)
        except trio.BrokenResourceError:
            pass  # the other side is gone
        except Exception as error:  # noqa: BLE001 - whatever it is, it ends this connection only
            self._on_error(tcp.remote, error)
        finally:
            self._pending_handshakes.leave(opening)
        if connection is None:
            self.turned_away["silent" if opening.scope.cancelled_caught else "stranger"].value += 1
        if refusal is not None:
            self._on_error(tcp.remote, ProtocolError(refusal.reason))
            self.turned_away.on_refused(refusal.reason, tcp.remote)
            await _turn_away(stream, refusal)
        return connection

    async def _secured(self, tcp: TcpStream) -> "ByteStream":
        """Negotiate TLS if configured. Raises `ProtocolError` or `trio.BrokenResourceError`."""
        own = self._certificates
        if own is None:
            return tcp
        from cluster.net.tls.session import TlsFailed  # noqa: PLC0415
        from cluster.net.websocket.tls_accepting import accepted  # noqa: PLC0415 - for those who have it

        try:
            return await accepted(tcp, own.current.websocket, own.plain)
        except TlsFailed as error:
            self.turned_away.on_refused(str(error), tcp.remote)
            raise ProtocolError(str(error)) from None

    def _connection(self, stream: "ByteStream") -> WebSocketConnection:
        size = self._limits.frame_bytes_max
        websocket = ServerWebSocket(size, CONTROL_FRAMES_MAX)
        return WebSocketConnection(stream, websocket, stream.remote, size)


async def _turn_away(stream: "ByteStream", refusal: Refusal) -> None:
    """Send the refusal, then drain the input, since closing with unread data could lose it."""
    with (
        trio.move_on_after(CLOSE_TIMEOUT_S),
        contextlib.suppress(trio.BrokenResourceError, trio.ClosedResourceError),
    ):
        if refusal.answer:
            await stream.send_all(refusal.answer)
            await stream.linger()


async def _listen(address: str) -> tuple[list[trio.SocketListener], str]:
    """Bind `address`, and return the listeners and the address with the actual port."""
    try:
        sockets = await open_listeners(address, LISTEN_BACKLOG)
    except OSError as error:
        reason = system_text(error).lower()
        raise OSError(error.errno, f"cannot listen on {address}: {reason}") from error
    listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(each)) for each in sockets]
    host, _ = parse_address(address)
    _, bound_port, *_ = sockets[0].getsockname()
    return listeners, format_address(host, bound_port)

"""Accepts HTTP connections, and keeps errors on one from affecting others.

An error on a connection, or in a protocol library, ends that connection. It is counted, and logged
in one line.

A clean shutdown leaves no request without an answer. Clients that were answered less than
`AT_WORK_S` ago may send one more request, even on new connections; its answer says that it was the
last one. Requests under way have `GRACE_S` to finish. Idle connections are closed.

Addresses share the connections, see `shared_capacity`. An address that has as many as
it may still gets answers to health checks: a supervisor that gets none would restart the node.
"""

import contextlib
import math
import socket
from collections.abc import Callable, Collection, Sequence
from typing import Final, TypeAlias

import trio
from loguru import logger
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Receive, Scope, Send

from cluster.core.identity.attempts import place_of
from cluster.core.scheduling.shared_capacity import SharedCapacity
from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.metrics import Registry
from cluster.management.http.server.goaway import PREFACE
from cluster.management.http.server.http1 import serve_http1
from cluster.management.http.server.http2 import serve_http2
from cluster.management.http.server.http_connection import (
    AT_WORK_S,
    OPENING_S,
    UNTAKEN_S,
    Disconnected,
    HttpConnection,
)
from cluster.net.forking import notify_after_fork
from cluster.net.tcp.accept_loop import Listeners
from cluster.net.tcp.stream import TcpStream
from cluster.net.throttled_log import ThrottledLog
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.session import TlsFailed
from cluster.net.websocket.accepted_opening import TLS_BEGINS, WITH_TLS
from cluster.services.stalls import Stalls

CONNECTIONS_TOTAL: Final = "hypercache_dist_http_connections_total"
CONNECTIONS_MAX: Final = 256
"""Default for the most open connections; further ones are refused with a message."""
REFUSALS_MAX: Final = 32
"""Most further connections that are being ended, or refused with a message. Beyond it, the oldest
one is closed at once."""
REFUSAL_S: Final = 1.0
RETRY_AFTER_S: Final = "1"
GRACE_S: Final = 2.0
"""How long requests may take to finish at a stop. Later ones are answered that they were not
finished."""
LAST_WORDS_S: Final = 0.5
"""How long clients have to read such an answer."""
BACKLOG: Final = 128
"""Most connections that the system queues until they are accepted."""
_TOO_MANY: Final = 429

OnRefused: TypeAlias = Callable[[str, str, FailureKind], None]
"""Takes the reason, the client's address, and the kind of failure."""


class HttpServer:
    """Serves one application. Runs once.

    Args:
        app: to serve.
        registry: for metrics of connections.
        connections_max: most open connections. Beyond that, an open one is closed for the new one,
            or the new one is refused. While these end, up to `REFUSALS_MAX` more may be open, but
            never more than `connections_max` more.
        certificates: TLS of the connections; None serves without TLS.
        checks: paths that are served to refused connections, too.
        on_refused: called for each client that is refused or disconnected before it is answered.
    """

    def __init__(
        self,
        app: ASGIApp,
        registry: Registry,
        connections_max: int = CONNECTIONS_MAX,
        certificates: Certificates | None = None,
        checks: Collection[str] = (),
        *,
        on_refused: OnRefused = lambda *_: None,
    ) -> None:
        self._on_refused: Final = on_refused
        self._app: Final = app
        self._certificates: Final = certificates
        self._connections_max: Final = connections_max
        self._connections: Final[dict[HttpConnection, None]] = {}  # the oldest first
        self._capacity: Final[SharedCapacity[HttpConnection]] = SharedCapacity(
            connections_max, due=_due, end=self._give_way
        )
        self._leaving: Final[SharedCapacity[HttpConnection]] = SharedCapacity(
            min(REFUSALS_MAX, connections_max), due=lambda _: -math.inf, end=HttpConnection.drop
        )
        self._checks: Final = checks
        self._log: Final = ThrottledLog()
        self._stalls: Final = Stalls()
        self._stop: Final = trio.Event()
        self._keeps_ports = False
        self._work_until = math.inf
        self._served_at = -math.inf
        """The latest time at which a connection that has ended was busy."""
        registry.gauge(
            "hypercache_dist_connections", "Open incoming connections.", ("kind",)
        ).labels("http").follow(lambda: len(self._connections))
        self._ended: Final = registry.counter(
            CONNECTIONS_TOTAL, "Closed HTTP connections.", ("outcome",)
        )

    @property
    def busy(self) -> int:
        """Number of connections with requests that are being handled."""
        return sum(http_connection.busy for http_connection in self._connections)

    def stop(self, *, keeps_ports: bool = False) -> None:
        """Begin a clean shutdown; `serve` returns when it is complete.

        Args:
            keeps_ports: whether the listeners will be served again. If not, no client can connect
                any more.
        """
        self._keeps_ports = keeps_ports
        self._stop.set()

    async def serve(self, listeners: Sequence[socket.socket]) -> None:
        """Accept connections until `stop`; closes no listener."""
        # trio closes the sockets that it is given.
        own = [
            trio.SocketListener(trio.socket.from_stdlib_socket(each.dup())) for each in listeners
        ]
        acceptor = Listeners(self._ended.labels("not_accepted"), UNTAKEN_S)
        async with trio.open_nursery() as connections:
            async with trio.open_nursery() as accepting:
                accepting.start_soon(self._stalls.run)
                for each in own:
                    accepting.start_soon(acceptor.run, each, connections, self._accept)
                await self._stop.wait()
                self._work_until = trio.current_time() + GRACE_S
                for http_connection in self._connections:
                    http_connection.stop(self._work_until)
                await trio.sleep_until(self._at_work_until())
                accepting.cancel_scope.cancel("the server is stopping")
            if not self._keeps_ports:
                for listener in listeners:
                    self._end_port(listener, connections)
            connections.cancel_scope.deadline = self._work_until + LAST_WORDS_S

    def _at_work_until(self) -> float:
        """Until when clients that were just answered may send another request.

        It may come on a new connection, too.
        """
        served_at = [
            trio.current_time() if http_connection.busy else http_connection.idle_since
            for http_connection in self._connections
        ]
        return max([self._served_at, *served_at]) + AT_WORK_S

    def _end_port(self, listener: socket.socket, connections: trio.Nursery) -> None:
        """Accept the connections in the system's queue, and let it refuse further ones.

        If they stayed in the queue, they would be reset with their requests when the process ends.
        """
        with contextlib.suppress(OSError):  # the queue is empty, or this system does not support it
            for _ in range(BACKLOG):
                accepted = TcpStream(listener.accept()[0], UNTAKEN_S)
                notify_after_fork(accepted)
                connections.start_soon(self._accept, accepted)
        with contextlib.suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)

    async def _accept(self, accepted: TcpStream) -> None:
        """Serves one connection from its first byte to its last. Raises no `Exception`."""
        http_connection = HttpConnection(accepted, self._certificates, self._stalls)
        if self._stop.is_set():
            http_connection.stop(self._work_until)
        outcome = "done"
        # A stop may cancel some tasks of a connection while others fail, so errors come in groups.
        self._connections[http_connection] = None
        try:
            with http_connection.task_scope:
                if self._capacity.enter(
                    place_of(http_connection.remote), http_connection, trio.current_time()
                ):
                    await self._converse(http_connection, self._app)
                else:
                    outcome = "refused"
                    await self._refuse(http_connection)
            if http_connection.task_scope.cancelled_caught:
                outcome = "refused"
        except* Disconnected as gone:
            outcome = "lost"
            logger.debug(
                "http: connection of {} ended: {!r}", http_connection.remote, gone.exceptions
            )
        except* TlsFailed as failed:
            outcome = "refused"
            why = str(failed.exceptions[0])
            self._on_refused(why, http_connection.remote, FailureKind.CONNECTION)
            text = f"http: connection of {http_connection.remote} ended: {why}"
            self._log.say(why, text, peer=http_connection.remote)
        except* Exception as errors:  # noqa: BLE001 - whatever it is, it ends this connection only
            outcome = "failed"
            text = (
                f"http: connection of {http_connection.remote} ended by {errors.exceptions!r:.200}"
            )
            self._log.say("failed", text, errors, peer=http_connection.remote)
        finally:
            if http_connection.is_untaken:
                why = f"it accepted no bytes of a response for {UNTAKEN_S:g} s"
                self._on_refused(why, http_connection.remote, FailureKind.DISCONNECT)
            self._ended.labels(outcome).add()
            self._served_at = max(self._served_at, http_connection.idle_since)
            del self._connections[http_connection]
            self._capacity.leave(http_connection)
            self._leaving.leave(http_connection)
            http_connection.close()

    def _give_way(self, http_connection: HttpConnection) -> None:
        """End a connection to make room for a new one."""
        http_connection.give_way()
        self._leaving.enter(place_of(http_connection.remote), http_connection, trio.current_time())

    async def _converse(self, http_connection: HttpConnection, app: ASGIApp) -> None:
        """Detect the version of HTTP and serve the connection."""
        received = b""
        with http_connection.quiet(OPENING_S) as quiet:
            await http_connection.encrypt()
            while len(received) < len(PREFACE) and PREFACE.startswith(received):
                data = await http_connection.receive(len(PREFACE))
                if not data:
                    return
                received += data
        if received.startswith(TLS_BEGINS):  # it is answered like every client that speaks no HTTP
            text = f"http: {http_connection.remote} was refused: {WITH_TLS.reason}"
            self._log.say("TLS", text, peer=http_connection.remote)
            self._on_refused(WITH_TLS.reason, http_connection.remote, FailureKind.CONNECTION)
        if not quiet.cancelled_caught:
            serve = serve_http2 if received.startswith(PREFACE) else serve_http1
            await serve(http_connection, app, received)

    async def _refuse(self, http_connection: HttpConnection) -> None:
        """Refuse all requests but health checks."""
        words = f"{self._connections_max} HTTP connections are open"
        self._log.say(
            "full", f"http: {words}: refused {http_connection.remote}", peer=http_connection.remote
        )
        self._leaving.enter(place_of(http_connection.remote), http_connection, trio.current_time())
        http_connection.keep_alive_s = 0.0
        body = {"error": "Overloaded", "message": f"{words}; close some, or try again"}
        refusal = JSONResponse(body, _TOO_MANY, {"retry-after": RETRY_AFTER_S})

        async def app(scope: Scope, receive: Receive, send: Send) -> None:
            answer = self._app if scope["path"] in self._checks else refusal
            if answer is refusal:
                self._on_refused(words, http_connection.remote, FailureKind.CONNECTION)
            await answer(scope, receive, send)

        with trio.move_on_after(REFUSAL_S):
            await self._converse(http_connection, app)


def _due(http_connection: HttpConnection) -> float:
    """Return since when a connection is idle. From then on it makes room for any other one."""
    return math.inf if http_connection.busy else http_connection.idle_since

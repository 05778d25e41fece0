"""The actor that serves HTTP: it runs an `HttpServer` in a helper task.

The code that builds the node opens the listening sockets once (`open_http`), and they outlive this
actor. So a restarted actor serves the same port, and a port that is taken is noticed before
anything is started. A clean shutdown answers the requests under way. If the node stops for good, no
client can connect from then on. A node that starts again in the same process keeps its ports.
"""

import socket
from typing import Final, TypeAlias

import trio
from starlette.applications import Starlette

from actors import Behaviour, Context, Ref
from cluster.core.telemetry.events import EventLog
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.own_client import HttpDataClient
from cluster.management.http.server.server import BACKLOG, CONNECTIONS_MAX, HttpServer, OnRefused
from cluster.net.tcp.bind import open_port
from cluster.net.tls.certificates import Certificates
from cluster.services.messages.peers import MembersChanged, RepublishMembers

HEALTH_CHECKS: Final = ("/healthz", "/readyz")
"""Paths that are served even if there is no room for a connection."""


async def open_http(address: str) -> list[socket.socket]:
    """Open listening sockets at `host:port`, on one port; port 0 picks a free one.

    Raises:
        OSError: the port is taken, or the name is unknown; `strerror` is a message for users.
    """
    return await open_port(address, BACKLOG, "HTTP", "--http")


_Context: TypeAlias = Context[MembersChanged]


class HttpActor(Behaviour[MembersChanged]):
    """Serves one application. Accepts `MembersChanged`.

    Args:
        app: to serve.
        client: gives the application access to the data of the cluster.
        listeners: sockets to serve; they stay open when this actor stops.
        peers: the actor that publishes the members.
        events: of the node; they end when it shuts down.
        registry: for metrics of connections.
        connections_max: most open connections; see `HttpServer`.
        certificates: TLS of the connections; None serves without TLS.
        on_refused: see `HttpServer`.
    """

    def __init__(
        self,
        app: Starlette,
        client: HttpDataClient,
        *listeners: socket.socket,
        peers: Ref[RepublishMembers],
        events: EventLog,
        registry: Registry,
        connections_max: int = CONNECTIONS_MAX,
        certificates: Certificates | None = None,
        on_refused: OnRefused = lambda *_: None,
    ) -> None:
        self._events: Final = events
        self._client: Final = client
        self._peers: Final = peers
        self._listeners: Final = listeners
        self._server: Final = HttpServer(
            app, registry, connections_max, certificates, HEALTH_CHECKS, on_refused=on_refused
        )
        self._stopped: Final = trio.Event()

    async def started(self, ctx: _Context) -> None:
        """Start the server; if it fails, this actor crashes."""
        ctx.start_task(self._client.run, name="client")
        ctx.start_task(self._serve, name="server")
        self._peers.tell_control(RepublishMembers(ctx.ref))

    def receive(self, ctx: _Context, message: MembersChanged) -> None:
        """Tell the client which members this node reaches."""
        del ctx
        self._client.follow(message.members)

    async def stopping(self, ctx: _Context) -> None:
        """Let requests finish, for a limited time."""
        del ctx
        self._server.stop(keeps_ports=not self._events.over)
        await self._stopped.wait()

    async def _serve(self) -> None:
        try:
            await self._server.serve(self._listeners)
        finally:
            self._stopped.set()

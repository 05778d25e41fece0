"""Metrics of the front door: open and refused connections, and their traffic."""

from collections.abc import Callable
from typing import Final

from cluster.core.telemetry.metrics import Registry
from cluster.net.interface import Transport
from cluster.services.peers.traffic import Traffic
from cluster.wire.handshake import ROLE_CLIENT, Hello


class FrontDoorMetrics:
    """The metrics of the front door, shared by all its incarnations.

    Attributes:
        clients: frames and messages of clients.
        peers: frames and messages of peers.
        silent: connections that closed, timed out or were evicted during the handshake.
        cut_off: clients that were cut off because too many replies waited for them.
    """

    def __init__(
        self,
        registry: Registry,
        transport: Transport,
        *,
        open_clients: Callable[[], int],
        open_peers: Callable[[], int],
    ) -> None:
        self.clients: Final = Traffic(registry, "client")
        self.peers: Final = Traffic(registry, "peer")
        connections = registry.gauge(
            "hypercache_dist_connections", "Open incoming connections.", ("kind",)
        )
        connections.follow(open_clients, "client")
        connections.follow(open_peers, "peer")
        failed = registry.counter(
            "hypercache_dist_connections_failed_total",
            "Connections to the --bind port that closed before the handshake.",
            ("reason",),
        )
        for reason, counter in transport.turned_away.items():
            failed.series[reason,] = counter
        self.silent: Final = failed.labels("silent")
        self._refused: Final = registry.counter(
            "hypercache_dist_handshakes_refused_total",
            "Handshakes rejected, for example for a wrong cluster name, duplicate node id or lack "
            "of capacity.",
            ("kind",),
        )
        self.cut_off: Final = registry.counter(
            "hypercache_dist_clients_cut_off_total",
            "Clients disconnected because their reply queue overflowed.",
        ).labels()

    def refused(self, hello: Hello) -> None:
        """Count a client or node that was refused in the handshake."""
        self._refused.labels("client" if hello.role == ROLE_CLIENT else "peer").value += 1

"""Tracks plaintext connections while a cluster migrates to TLS (`--tls-mode prefer`).

They work like any other connection. Operators need to know which hosts still use them, because the
option can be removed once there are none.
"""

from collections.abc import Sequence
from typing import Final
from weakref import WeakSet

import trio

from cluster.core.telemetry.metrics import Registry
from cluster.net.tcp.stream import TcpStream
from cluster.net.throttled_log import ThrottledLog
from cluster.net.tls.errors import NO_TLS

PLAIN_HOSTS: Final = "hypercache_dist_plain_hosts"
REMEMBERED_S: Final = 300.0
"""How long a host is reported after it connects, since probes and scrapes connect only briefly."""
HOSTS_MAX: Final = 1_000
"""The maximum number of hosts remembered. The least recently connected is forgotten first."""


class PlainConnections:
    """A node's plaintext connections."""

    def __init__(self) -> None:
        self._open: Final[WeakSet[TcpStream]] = WeakSet()
        self._came: Final[dict[str, float]] = {}
        self._log: Final = ThrottledLog()

    def add_accepted(self, stream: TcpStream) -> None:
        """Register and log an accepted connection without TLS."""
        host = self._note(stream)
        self._log.say(host, f"{host} connects without TLS, which --tls-mode prefer allows")

    def add_dialled(self, stream: TcpStream, address: str, why: str) -> None:
        """Register and log a connection that this node dialled without TLS after TLS failed."""
        self._note(stream)
        reason = "it has none yet" if why == NO_TLS else f"with it, {why}"
        text = f"connected to {address} without TLS, as --tls-mode prefer allows: {reason}"
        self._log.say(f"{address} {why}", text)

    def hosts(self) -> Sequence[str]:
        """Return the hosts that are connected without TLS or connected within `REMEMBERED_S`."""
        since = trio.current_time() - REMEMBERED_S
        hosts = {host for host, came in self._came.items() if came >= since}
        return sorted(hosts.union(_host_of(each) for each in self._open if not each.is_closed))

    def add_metrics(self, registry: Registry) -> None:
        """Register a gauge for the number of these hosts."""
        text = "Hosts without TLS in the last five minutes; with --tls-mode prefer only."
        registry.gauge(PLAIN_HOSTS, text).labels().follow(lambda: len(self.hosts()))

    def _note(self, stream: TcpStream) -> str:
        host = _host_of(stream)
        self._open.add(stream)
        self._came.pop(host, None)
        self._came[host] = trio.current_time()
        if len(self._came) > HOSTS_MAX:
            del self._came[next(iter(self._came))]
        return host


def _host_of(stream: TcpStream) -> str:
    return stream.remote.rpartition(":")[0] or stream.remote

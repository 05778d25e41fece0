"""How many connections fit into the file descriptors that the system grants this process.

Every connection takes one. When none are left, the node cannot accept a connection (health checks
included), dial a peer or open a file. So the limit is raised as far as needed and allowed, and is
divided between kinds of connections. When clients have used up their share, further clients are
refused, and everything else keeps working.
"""

from typing import Final

import attrs
from loguru import logger

from cluster.core.telemetry.metrics import Registry
from cluster.errors import NodeFailed
from cluster.unix import IS_UNIX

if IS_UNIX:
    import resource

CONNECTIONS_MAX: Final = "hypercache_dist_connections_max"

FIX: Final = "raise it (ulimit -n, LimitNOFILE=)"

CLIENTS_MAX: Final = 10_000
HTTP_MAX: Final = 256
PEERS_MAX: Final = 512
"""Two for each of 256 members: an ending connection, and the one that replaces it."""

OPEN_MAX: Final = 10_240
"""The least limit that macOS allows, where "unlimited" cannot be set as a limit."""

OWN_MAX: Final = 208
"""Descriptors for files, listeners, the event loop and name lookups, and for connections that are
being refused, of which there are at most 32 per port. Each ordered database takes five."""

PER_RELAYED: Final = 3
"""Descriptors of a connection by `--transport`: one of its stream, and a socket pair."""

LEAST: Final = 4
"""Least connections for HTTP and for peers each: even with a low limit, the nodes of a small
cluster must be able to meet, and to be monitored."""


@attrs.frozen
class ConnectionBudget:
    """Accepted connections that may be open at a time, by kind."""

    clients: int = CLIENTS_MAX
    http: int = HTTP_MAX
    peers: int = PEERS_MAX
    resp: int = 0

    def with_resp(self) -> "ConnectionBudget":
        """Return the budget of a node whose Redis port has half of the places for clients."""
        return attrs.evolve(self, clients=self.clients // 2, resp=self.clients // 2)

    def add_metrics(self, registry: Registry) -> None:
        """Publish the limits in the metrics of a node."""
        family = registry.gauge(
            CONNECTIONS_MAX,
            "Maximum incoming connections, given the open file limit.",
            ("kind",),
        )
        for kind, limit in (("client", self.clients), ("http", self.http), ("peer", self.peers)):
            family.labels(kind).set(limit)
        if self.resp:
            family.labels("resp").set(self.resp)


BUDGET_MAX: Final = ConnectionBudget()
"""The limits where the system grants enough descriptors."""


def make_budget(*, has_transport: bool = False) -> ConnectionBudget:
    """Raise the descriptor limit of this process as far as useful, and divide it.

    Raises:
        NodeFailed: the limit leaves no room for a single client.
    """
    each = PER_RELAYED if has_transport else 1
    wanted = each * (OWN_MAX + CLIENTS_MAX + HTTP_MAX + 2 * PEERS_MAX)
    limit = _raise_limit(wanted)
    budget = share_out(limit // each)
    if budget.clients < 1:
        raise NodeFailed(f"the limit of {limit} open files leaves no room for clients; {FIX}")
    if limit < wanted:
        logger.info(
            "the limit of {} open files leaves room for {} clients; if that is too few, {}",
            limit, budget.clients, FIX,
        )  # fmt: skip
    return budget


def current_budget(*, has_transport: bool) -> ConnectionBudget:
    """Divide the descriptors that this process has, without raising its limit."""
    if not IS_UNIX:
        return BUDGET_MAX  # Windows has no such limit for sockets
    limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if limit == resource.RLIM_INFINITY:
        return BUDGET_MAX
    return share_out(limit // (PER_RELAYED if has_transport else 1))


def share_out(limit: int) -> ConnectionBudget:
    """Divide this many descriptors.

    A peer takes two: it dials this node, and this node dials it.
    """
    own = min(limit * 2 // 5, OWN_MAX)
    http = min(max(limit // 16, LEAST), HTTP_MAX)
    peers = min(max(limit // 16, LEAST), PEERS_MAX)
    return ConnectionBudget(min(limit - own - http - 2 * peers, CLIENTS_MAX), http, peers)


def _raise_limit(wanted: int) -> int:
    """Raise the limit if it is below `wanted`. Returns the limit that now applies, or `wanted`."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return wanted
    highest = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    for limit in sorted({highest, min(highest, OPEN_MAX)}, reverse=True):
        try:
            resource.setrlimit(resource.RLIMIT_NOFILE, (max(limit, soft), hard))
        except OSError, ValueError:
            continue
        return max(limit, soft)
    return soft

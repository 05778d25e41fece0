"""Reports clients that cannot reach this node's peers, in the `story` timeline and in metrics.

A client lists unresponsive members in its ring requests. They are recorded only if this node can
reach them, since otherwise its story already shows them as down. Clients on the same host count as
one, because network faults usually affect them all.
"""

from collections import Counter
from collections.abc import Container, Iterable
from functools import partial
from math import inf
from typing import Final

import attrs

from actors import Context
from cluster.services.decisions import DecisionSums, SumsDue, record_decision
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import Decision

PER_SECOND_MAX: Final = 20
"""Rate limit for records that name a host. Further changes are only counted."""


@attrs.frozen
class _CutOffClient:
    host: str
    peers: frozenset[str] = frozenset()


class CutOffClients:
    """The connected clients that cannot reach some peers of this node."""

    def __init__(self, node: NodeContext, sums: DecisionSums) -> None:
        self._node: Final = node
        self._sums: Final = sums
        self._clients: Final[dict[int, _CutOffClient]] = {}
        """Keyed by connection number."""
        self._counts: Final = Counter[tuple[str, str]]()
        """Number of affected clients per (host, peer)."""
        self._hosts: Final = node.registry.gauge(
            "hypercache_dist_member_cut_off_hosts",
            "Hosts whose Python clients are connected to this node, and cannot reach a member.",
            ("node",),
        )
        for (peer,) in self._hosts.series:  # series left from before the actor restarted
            self._publish_gauge(peer)
        self._records_left = 0
        self._second_ends_at = -inf

    def heard(
        self,
        ctx: Context[SumsDue],
        connection: int,
        address: str,
        unreached: Iterable[str],
        reachable: Container[str],
    ) -> None:
        """Record the members that a client cannot reach. This node reaches those in `reachable`."""
        host = address.rpartition(":")[0] or address
        before = self._clients.get(connection, _CutOffClient(host)).peers
        peers = frozenset(each for each in unreached if each in reachable or each in before)
        self._clients[connection] = _CutOffClient(host, peers)
        for peer in sorted(peers - before):
            self._counts[host, peer] += 1
            if self._counts[host, peer] == 1:
                self._publish_gauge(peer)
                self._record(ctx, Decision.CLIENTS_CUT_OFF, host, peer)
        for peer in sorted(before - peers):
            self._count_down(host, peer)
            if not self._counts[host, peer]:
                self._record(ctx, Decision.CLIENTS_BACK, host, peer)

    def left(self, connection: int) -> None:
        """Forget the client of a connection that has ended."""
        if (client := self._clients.pop(connection, None)) is not None:
            for peer in client.peers:
                self._count_down(client.host, peer)

    def _publish_gauge(self, peer: str) -> None:
        self._hosts.follow(partial(self._count_hosts, peer), peer)

    def _count_hosts(self, peer: str) -> int:
        return sum(unreached == peer for _, unreached in self._counts)

    def _count_down(self, host: str, peer: str) -> None:
        assert self._counts[host, peer] > 0, "each client is counted for each of its peers"
        self._counts[host, peer] -= 1
        if not self._counts[host, peer]:
            del self._counts[host, peer]

    def _record(self, ctx: Context[SumsDue], what: Decision, host: str, peer: str) -> None:
        if ctx.now() >= self._second_ends_at:
            self._records_left = PER_SECOND_MAX
            self._second_ends_at = ctx.now() + 1.0
        if self._records_left:
            self._records_left -= 1
            record_decision(self._node.trace, ctx, what, [host], subject=peer)
        else:
            self._sums.add(ctx, Decision.MORE_CLIENT_REPORTS, peer, 1)

"""Tells other owners which keys have become popular at this node, and takes their reports.

A read at `ONE` reaches one owner, and one at `QUORUM` often two. So the owner that decides what to
evict may never see the reads of a key. A report is only a hint for eviction: none is acknowledged.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final

import attrs

from actors import Context
from cluster.core.messages.popularity import PopularKeys
from cluster.core.replicator.eviction.reports import reports_for
from cluster.core.replicator.replication.context import CoordinatorContext
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerUp
from cluster.services.node_context import NodeContext
from cluster.services.replicator.mail import PeerMail
from cluster.wire.handshake import POPULAR_KEYS_TAG

REPORT_S: Final = 0.25
"""Pause between two reports, while keys are used."""

KEYS_MAX: Final = 1_000
"""Most keys of one report; a peer takes about 1 ms for them."""


@attrs.frozen
class _Report:
    """Timer: the next report is due."""


_REPORT: Final = _Report()


class PopularityReports:
    """The reports of one node; one that does not evict sends none, and ignores those of others."""

    def __init__(self, node: NodeContext, context: CoordinatorContext, mail: PeerMail) -> None:
        table = context.table
        self._popularity: Final = table.popularity if isinstance(table, EvictingTable) else None
        self._routes: Final = context.routes
        self._mail: Final = mail
        self._earlier_releases: Final[set[str]] = set()
        """The reachable peers that know no such reports."""
        self._is_set = False
        self._reported: Final = node.registry.counter(
            "hypercache_dist_popular_keys_reported_total",
            "Keys whose rising popularity this node has reported to their other owners.",
        ).labels()
        self.handlers: Final[Mapping[type, Callable[[Context[Any], Any], None]]] = {
            _Report: self._on_report
        }

    def peer_up(self, peer: PeerUp) -> None:
        """Note whether a peer that has become reachable takes reports."""
        self._earlier_releases.discard(peer.node_id)
        if peer.tag_max < POPULAR_KEYS_TAG:
            self._earlier_releases.add(peer.node_id)

    def peer_down(self, node: str) -> None:
        """Forget a peer that is no longer reachable."""
        self._earlier_releases.discard(node)

    def arm(self, ctx: Context[Any]) -> None:
        """Set the timer if keys were used since the last report."""
        popularity = self._popularity
        if not self._is_set and popularity is not None and (popularity.noted or popularity.risen):
            self._is_set = True
            ctx.set_timer("report popular keys", REPORT_S, _REPORT)

    def take(self, report: PopularKeys) -> None:
        """Take the report of a peer."""
        if self._popularity is not None:
            self._popularity.learn(report.hashes[:KEYS_MAX], report.counts)

    def _on_report(self, _ctx: Context[Any], _: _Report) -> None:
        assert self._popularity is not None, "only such a node sets the timer"
        self._is_set = False
        risen = self._popularity.take_risen(KEYS_MAX)
        if not risen or self._routes.view is None:
            return
        self._reported.value += len(risen)
        header = self._mail.header()
        for node, report in reports_for(self._routes.view, risen).items():
            if node not in self._earlier_releases:
                self._mail.send(node, Outgoing(header, [report]))

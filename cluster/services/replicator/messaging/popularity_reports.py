"""Exchanges reports of popular keys with the other owners.

A read reaches one owner at `ONE`, and often two at `QUORUM`, so the owner that decides what to
evict may never see a key's reads. Reports only guide eviction, and are not acknowledged.
"""

from typing import Final

from actors import Context
from cluster.core.messages.popularity import PopularKeys
from cluster.core.owners.routes import Routes
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import reports_for
from cluster.core.storage.table import RecordTable
from cluster.services.messages.link import Outgoing
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.internal_messages import PopularityReportDue
from cluster.services.timer import Timer

REPORT_S: Final = 0.25
"""Interval between reports while keys are in use."""

KEYS_MAX: Final = 1_000
"""Maximum number of keys per report. A peer processes a full report in about 1 ms."""


class PopularityReports:
    """Sends and receives popularity reports. A node that does not evict does neither."""

    def __init__(
        self, node: NodeContext, table: RecordTable, routes: Routes, links: PeerLinks
    ) -> None:
        self._popularity: Final = table.popularity if isinstance(table, EvictingTable) else None
        self._routes: Final = routes
        self._links: Final = links
        self._timer: Final = Timer(PopularityReportDue())
        self._reported: Final = node.registry.counter(
            "hypercache_dist_popular_keys_reported_total",
            "Keys whose rising popularity this node has reported to their other replicas.",
        ).labels()

    def arm(self, ctx: Context[PopularityReportDue]) -> None:
        """Schedule the next report if keys have been used since the last report."""
        popularity = self._popularity
        if (
            self._timer.due is None
            and popularity is not None
            and (popularity.noted or popularity.risen)
        ):
            self._timer.set_after(ctx, REPORT_S)

    def take(self, report: PopularKeys) -> None:
        """Merge a peer's report into the local popularity counts."""
        if self._popularity is not None:
            self._popularity.learn(report.hashes[:KEYS_MAX], report.counts)

    def report(self) -> None:
        """Send the keys whose popularity has risen to their other owners."""
        assert self._popularity is not None, "only a node that evicts sets the timer"
        self._timer.fired()
        risen = self._popularity.take_risen(KEYS_MAX)
        if not risen or self._routes.view is None:
            return
        self._reported.value += len(risen)
        header = self._links.header()
        for node, report in reports_for(self._routes.view, risen).items():
            if node in self._links.peers.up:
                self._links.peers.send(node, Outgoing(header, [report]))

"""Boot gossip: decides whether to accept the boot ids that a peer reports for other nodes.

Answers, pages and recovery announcements carry the boots known to their sender, so that answers
from earlier boots stop counting (`voting_replicas` explains why). A known boot is never forgotten,
and invalidates all messages from the node's lower boots. If every node accepted and forwarded any
boot, a single one far in the future, forged or from a wrong clock, would exclude that node
everywhere.

A second-hand boot is therefore accepted only if it is at most `BOOT_SLACK_MS` plus the maximum
clock offset ahead of the local clock, or of the boot recorded in the journal. A node's own boot
needs no such check: the node is running in it, and its connection is rejected if a later boot is
known.

**A message that contains a rejected boot does not count either.** An answer is ignored, a page is
not merged, and an announcement is not confirmed, so its sender reports the boot again. Counting the
answer while ignoring the boot would be wrong, because the boot may invalidate another ack in the
same round, and no guarantee may depend on clocks. Such messages count again once the node itself
has reported that boot or a later one, or the local clock has caught up.

The boot of an unknown non-member is accepted only while fewer than `MEMBERS_MAX` nodes are known.
"""

from collections.abc import Callable, Sequence
from typing import Final

from cluster.core.membership.peer_directory import BOOT_SLACK_MS
from cluster.core.owners.routes import Routes
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.settings import Settings
from cluster.core.ring.ring_spec import MEMBERS_MAX
from cluster.core.storage.clock import HybridClock
from cluster.core.types import COUNTER_BITS, BootId, NodeId, is_fence


class BootGossip:
    """Checks the boots that peers report, and adopts the plausible ones."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        clock: HybridClock,
        routes: Routes,
        counters: Counters,
        learn: Callable[[NodeId, BootId], None],
        on_fenced: Callable[[NodeId, BootId], None],
    ) -> None:
        """`learn` is called with each accepted boot.

        `on_fenced` is called with the peer and the boot if a peer reports a later boot of this
        node. The cluster then ignores all answers from the running boot.
        """
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._counters: Final = counters
        self._learn: Final = learn
        self._on_fenced: Final = on_fenced

    def learn_from(self, sender: NodeId, boots: Sequence[tuple[NodeId, BootId]]) -> bool:
        """Adopt the plausible boots among those that a peer reports.

        Returns:
            Whether all were plausible. If not, the message that contained them must be ignored.
        """
        are_all_believed = True
        for node, boot in boots:
            if boot <= self._routes.known_boot(node):
                continue
            supersedes_this_boot = node == self._settings.node_id and boot > self._settings.boot
            if supersedes_this_boot and (is_fence(boot) or self._routes.view is not None):
                self._on_fenced(sender, boot)
            if self._is_believed(sender, node, boot):
                self._learn(node, boot)
            else:
                self._counters.boots_refused += 1
                are_all_believed = False
        return are_all_believed

    def _is_believed(self, sender: NodeId, node: NodeId, boot: BootId) -> bool:
        """Return whether a reported boot is plausible, and there is room to record it."""
        routes = self._routes
        if node in {sender, routes.node_id}:
            return True
        reached = max(self._clock.read(self._time.wall_ms), routes.known_boots.latest(node))
        ahead_ms = (boot - reached) >> COUNTER_BITS
        if ahead_ms > self._clock.offset_max_ms + BOOT_SLACK_MS:
            return False
        view = routes.view
        is_member = view is not None and view.member(node) is not None
        is_known = bool(routes.known_boot(node))
        return is_member or is_known or routes.names < MEMBERS_MAX

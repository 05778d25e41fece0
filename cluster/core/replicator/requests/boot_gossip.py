"""Boot gossip: decides which boots of other nodes to believe when a peer names them.

Answers, pages and reports of recovering partitions carry the boots that their sender knows, so that
answers from earlier boots no longer count (`voting_replicas` has the argument). A known boot is
never forgotten, and all messages that its node sends in a lower one are void. So a single boot far
ahead, made up or due to a wrong clock, would exclude the node everywhere if each node adopted it
and passed it on.

Therefore a second-hand boot is believed only up to `BOOT_SLACK_MS` and the clock offset ahead of
this node's clock, or of the boot that its journal names. The boot that a node reports of itself
needs no such check: the node runs in it, and its connection is rejected if a later boot of it was
met before. **A message that names a boot which is not believed does not count either**: an answer
is ignored, a page is not merged, and a report of recovering partitions is not confirmed, so that
its sender names the boot again. It would be wrong to count the answer and ignore the boot: the boot
may void another ack of the same round, and no guarantee may depend on clocks. So messages that name
this boot do not count until the named node itself has reported it or a later one, or the clock has
come near it.

The boot of a node that is neither known nor a ring member is believed only while fewer than
`MEMBERS_MAX` nodes are known.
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
    """Judges boots that peers name, and takes over those that are believed."""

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
        """Use `learn` to take over a boot that is believed.

        `on_fenced` is called if a peer names a later boot of this node itself: the cluster then
        counts no answer of the running boot. It gets the peer and that boot.
        """
        self._settings: Final = settings
        self._time: Final = time
        self._clock: Final = clock
        self._routes: Final = routes
        self._counters: Final = counters
        self._learn: Final = learn
        self._on_fenced: Final = on_fenced

    def learn_from(self, sender: NodeId, boots: Sequence[tuple[NodeId, BootId]]) -> bool:
        """Take over the boots that a peer names, as far as they are believed.

        Returns:
            Whether all were; if not, the message that named them must not count.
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
        """Whether a boot that a peer names is near the clock, and there is room for it."""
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

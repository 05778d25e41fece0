"""Takes the announcements of peers: which partitions they recover, and which boots they know.

Announcements may arrive twice or out of order, so only the latest one of each peer sets its routes.
What an announcement means for the local replicas is left to `recovery`.
"""

from typing import Final

import attrs

from cluster.core.messages.transfer import WarmBits
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.types import (
    BootId,
    NodeId,
)


@attrs.frozen
class HeardNews:
    """The result of taking one announcement.

    Attributes:
        is_new: whether it was accepted, and is later than all others of its sender.
        may_confirm: whether to confirm it. Without that, the peer sends it again.
    """

    is_new: bool
    may_confirm: bool


_IGNORED: Final = HeardNews(is_new=False, may_confirm=False)


class PeerNews:
    """The announcements that this node has got from its peers."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._counters: Final = counters
        self._bitmap_bytes_max: Final = (coordinator.replicas.table.partitions + 7) // 8
        self._latest: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """By peer: the boot and the version of its latest announcement."""
        self.needs_void: Final[dict[NodeId, bool]] = {}
        """By peer: that field of its latest announcement."""

    def hear(self, sender: NodeId, boot: BootId, message: WarmBits) -> HeardNews:
        """Learn the boots that a peer announces, and the partitions that it is recovering."""
        if not self._coordinator.routes.is_current(sender, boot):
            # The new boot of the peer would take a confirmation for one of its own message.
            return _IGNORED
        if len(message.warming) > self._bitmap_bytes_max:
            # Both nodes have had the same number of partitions since the handshake.
            self._counters.warm_bits_refused += 1
            return _IGNORED
        believes_boots = self._coordinator.boot_gossip.learn_from(sender, message.boots)
        if believes_boots:
            self._coordinator.routes.known_boots.journals.merge(floors=message.floors)
        is_new = (boot, message.version) > self._latest.get(sender, (0, 0))
        if is_new:
            self._latest[sender] = (boot, message.version)
            self.needs_void[sender] = message.needs_void
            self._coordinator.set_recovering(sender, int.from_bytes(message.warming, "little"))
        # After a confirmation, the peer relies on this node to know all of those boots.
        return HeardNews(is_new=is_new, may_confirm=believes_boots)

    def is_latest(self, sender: NodeId, boot: BootId, message: WarmBits) -> bool:
        """Whether no later message of this peer has arrived before this one."""
        return self._latest.get(sender) == (boot, message.version)

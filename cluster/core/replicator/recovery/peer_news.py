"""Processes the announcements in which peers list their recovering partitions and known boots.

Announcements may be duplicated or reordered, so only a peer's latest one updates the routes.
`recovery` handles the consequences for the local replicas.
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
    """The result of processing one announcement.

    Attributes:
        is_new: whether it was accepted, and is the latest from its sender.
        may_confirm: whether to confirm it. The peer resends unconfirmed announcements.
    """

    is_new: bool
    may_confirm: bool


_IGNORED: Final = HeardNews(is_new=False, may_confirm=False)


class PeerNews:
    """Tracks the announcements received from peers."""

    def __init__(self, coordinator: Coordinator, counters: RecoveryCounters) -> None:
        self._coordinator: Final = coordinator
        self._counters: Final = counters
        self._bitmap_bytes_max: Final = (coordinator.replicas.table.partitions + 7) // 8
        self._latest: Final[dict[NodeId, tuple[BootId, int]]] = {}
        """The boot and version of each peer's latest announcement."""
        self.needs_void: Final[dict[NodeId, bool]] = {}
        """The `needs_void` field of each peer's latest announcement."""

    def hear(self, sender: NodeId, boot: BootId, message: WarmBits) -> HeardNews:
        """Record the boots and recovering partitions that a peer announces."""
        if not self._coordinator.routes.is_current(sender, boot):
            # The peer's new boot would mistake a confirmation for that of its own announcement.
            return _IGNORED
        if len(message.warming) > self._bitmap_bytes_max:
            # This is malformed, because the handshake ensures equal partition counts.
            self._counters.warm_bits_refused += 1
            return _IGNORED
        believes_boots = self._coordinator.boot_gossip.learn_from(sender, message.boots)
        if believes_boots:
            self._coordinator.routes.known_boots.journals.merge(floors=message.floors)
        is_new = (boot, message.version) > self._latest.get(sender, (0, 0))
        if is_new:
            self._latest[sender] = (boot, message.version)
            self.needs_void[sender] = message.needs_void
            recovering = int.from_bytes(message.warming, "little")
            register_votes = int.from_bytes(message.register_votes, "little") & recovering
            self._coordinator.set_recovering(sender, recovering, register_votes)
        # After a confirmation, the peer assumes that this node knows all the announced boots.
        return HeardNews(is_new=is_new, may_confirm=believes_boots)

    def is_latest(self, sender: NodeId, boot: BootId, message: WarmBits) -> bool:
        """Return whether `message` is the latest announcement received from its sender."""
        return self._latest.get(sender) == (boot, message.version)

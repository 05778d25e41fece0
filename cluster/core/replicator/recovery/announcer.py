"""Keeps the announcements of a node in step with its copies, its journal and the boots it knows.

These may change many times within one batch of messages. So a change is only noted, and the state
is read once, when it is needed. `announcements` decides when each peer is told.
"""

from collections.abc import Set as AbstractSet
from typing import Final

from cluster.core.messages.transfer import WarmBits, WarmBitsHeard
from cluster.core.owners.voting_copies import VotingCopies
from cluster.core.replicator.recovery.announcements import Announcements
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.ring import RingView
from cluster.core.values import (
    BootId,
    NodeId,
)


class Announcer:
    """The news of this node for its peers.

    Both attributes are stored rather than computed, since they are read for every request.

    Attributes:
        has_news: whether `refresh` may find a change, or a peer lacks an announcement.
        informed: peers that are sure to know all boots. An answer to any other peer has to carry
            `unheard_boots`.
    """

    def __init__(
        self,
        voting: VotingCopies,
        coordinator: Coordinator,
        disk: DiskRecovery | None,
        counters: RecoveryCounters,
    ) -> None:
        self._voting: Final = voting
        self._context: Final = coordinator.context
        self._disk: Final = disk
        self._counters: Final = counters
        self._announcements: Final = Announcements()
        self._changing_epoch = 0
        """The epoch of the ring while it is changing, else 0."""
        self._is_stale = True
        """Whether something may have changed since the last `refresh`."""
        self.has_news = True
        self.informed: AbstractSet[NodeId] = frozenset()

    def note_change(self) -> None:
        """Note that boots, members, local copies, or what peers know of them may have changed."""
        self._is_stale = True
        self.has_news = True
        self.informed = frozenset()

    def enter_ring(self, view: RingView) -> None:
        """Let the next announcement be about this ring."""
        self._changing_epoch = view.epoch if view.is_changing else 0
        self.note_change()

    def refresh(self) -> None:
        """Bring the announcements, `informed` and `has_news` up to date."""
        if self._is_stale:
            self._is_stale = False
            self._announcements.update(
                bits=self._voting.recovering_bits,
                boots=self._context.routes.boots(),
                unsynced=self.unsynced,
                epoch=self._changing_epoch,
                disk=None if self._disk is None else self._disk.news(),
            )
            self.informed = self._announcements.informed()
        self.has_news = bool(self._announcements.behind)

    @property
    def unsynced(self) -> int:
        """The partitions of the target that are incomplete, in memory or on the disk."""
        return self._voting.unsynced | (0 if self._disk is None else self._disk.unsaved_for_target)

    def unheard_boots(self, node: NodeId) -> list[tuple[NodeId, BootId]]:
        """Return the boots that an answer to this peer must carry; none if it is `informed`."""
        self.refresh()
        return self._announcements.unheard_boots(node)

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Note that a peer is reachable, so that it can get announcements."""
        self._announcements.peer_up(node, boot)
        self.note_change()

    def peer_down(self, node: NodeId) -> None:
        """Note that a peer is unreachable."""
        self._announcements.peer_down(node)

    def on_heard(self, sender: NodeId, boot: BootId, message: WarmBitsHeard) -> None:
        """Note that a peer has confirmed a message."""
        self._announcements.on_heard(sender, boot, message)
        self.note_change()

    def due(self) -> list[tuple[NodeId, WarmBits]]:
        """Return the announcements to send now, each with its peer."""
        found = self._announcements.due(self._context.now)
        self._counters.warm_bits_told += len(found)
        return found

    @property
    def wake_at(self) -> float | None:
        """When to call `due` next; None if all peers are up to date."""
        return self._announcements.wake_at

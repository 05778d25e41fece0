"""Keeps a node's announcements in sync with its replicas, its journal and its known boots.

The state may change many times within one batch of messages, so a change only sets a flag, and the
state is read lazily. `announcements` decides when to send to each peer.
"""

from collections.abc import Set as AbstractSet
from typing import Final

import attrs

from cluster.core.messages.transfer import WarmBits, WarmBitsHeard
from cluster.core.owners.memory_sizes import MemorySizes
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.replicator.recovery.announcements import Announcements
from cluster.core.replicator.recovery.awaited_rows import AwaitedRows
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.ring.ring import RingView
from cluster.core.types import (
    BootId,
    NodeId,
)


class Announcer:
    """Builds this node's announcements to its peers."""

    def __init__(
        self,
        voting: VotingReplicas,
        coordinator: Coordinator,
        disk: DiskRecovery | None,
        sizes: MemorySizes,
        rows: AwaitedRows,
        counters: RecoveryCounters,
    ) -> None:
        self._voting: Final = voting
        self._time: Final = coordinator.time
        self._routes: Final = coordinator.routes
        self._disk: Final = disk
        self._sizes: Final = sizes
        self._rows: Final = rows
        self._counters: Final = counters
        evicts = coordinator.settings.evicts and coordinator.settings.memory_max > 0
        self._announcements: Final = Announcements(
            evicts=evicts, ordered_caches=coordinator.settings.ordered_caches
        )
        self._changing_epoch = 0
        """The ring's epoch during a ring change, otherwise 0."""
        self._has_changed = True
        """Whether `note_change` was called since the last `refresh`."""
        self._boots_learned = 0
        """`Routes.boots_learned` at the last `refresh`."""
        self._is_peer_behind = self._needs_void = self._has_halted = False
        self._informed: AbstractSet[NodeId] = frozenset()

    @property
    def _is_stale(self) -> bool:
        """Whether something may have changed since the last `refresh`."""
        return self._has_changed or self._boots_learned != self._routes.boots_learned

    @property
    def has_news(self) -> bool:
        """Whether `refresh` may find a change, or a peer has an unconfirmed announcement."""
        return self._is_peer_behind or self._is_stale

    @property
    def informed(self) -> AbstractSet[NodeId]:
        """The peers known to have all boots. Answers to other peers carry `unheard_boots`."""
        return frozenset() if self._is_stale else self._informed

    def note_change(self) -> None:
        """Record that the members, the local replicas or the peers' knowledge may have changed."""
        self._has_changed = True

    def enter_ring(self, view: RingView) -> None:
        """Switch the announcements to a new ring."""
        self._changing_epoch = view.epoch if view.is_changing else 0
        self.note_change()

    def set_needs_void(self, *, is_needed: bool) -> None:
        """Announce whether this node needs the void members to skip their pause and return."""
        if is_needed != self._needs_void:
            self._needs_void = is_needed
            self.note_change()

    def note_halt(self) -> None:
        """Announce that this node has stopped a database, for `drain` in release 0.11.0."""
        self._has_halted = True
        self.note_change()

    def refresh(self) -> None:
        """Bring the announcements, `informed` and `has_news` up to date."""
        if self._is_stale:
            self._has_changed = False
            self._boots_learned = self._routes.boots_learned
            self._announcements.update(
                bits=self._voting.recovering_bits,
                boots=self._routes.boots(),
                unsynced=self.unsynced,
                epoch=self._changing_epoch,
                disk=None if self._disk is None else self._disk.news(self._sizes.disk_bytes),
                memory_bytes=self._sizes.own_bytes,
                needs_void=self._needs_void,
                awaits_rows=self._has_halted or bool(self._rows.awaited),
                register_votes=self._voting.register_votes,
            )
            self._informed = self._announcements.informed()
        self._is_peer_behind = bool(self._announcements.behind)

    @property
    def unsynced(self) -> int:
        """The target table's partitions that are incomplete, in memory, on disk or in rows."""
        return self._voting.unsynced | self.unsaved | self._rows.unsynced

    @property
    def unsaved(self) -> int:
        """The target table's partitions that are not on disk yet."""
        return 0 if self._disk is None else self._disk.unsaved_for_target

    def unheard_boots(self, node: NodeId) -> list[tuple[NodeId, BootId]]:
        """Return the boots that an answer to a peer must carry, or [] if it is `informed`."""
        self.refresh()
        return self._announcements.unheard_boots(node)

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Mark a peer as reachable, so that it gets announcements."""
        self._announcements.peer_up(node, boot)
        self.note_change()

    def peer_down(self, node: NodeId) -> None:
        """Mark a peer as unreachable."""
        self._announcements.peer_down(node)

    def on_heard(self, sender: NodeId, boot: BootId, message: WarmBitsHeard) -> None:
        """Record that a peer has confirmed an announcement."""
        self._announcements.on_heard(sender, boot, message)
        self.note_change()

    def due(self) -> list[tuple[NodeId, WarmBits]]:
        """Return the announcements that are due, as (peer, message) pairs."""
        found = self._announcements.due(self._time.now)
        self._counters.warm_bits_told += len(found)
        return [(node, self._with_floors(node, message)) for node, message in found]

    def _with_floors(self, node: NodeId, message: WarmBits) -> WarmBits:
        """Add the journal floors if the peer may pull replicas whose tombstones were purged."""
        if self._disk is None or not (self._changing_epoch or self._announcements.is_new(node)):
            return message
        _, floors, *_ = self._routes.known_boots.journals.as_rows()
        return attrs.evolve(message, floors=list(floors))

    @property
    def wake_at(self) -> float | None:
        """When to call `due` next, or None if all peers are up to date."""
        return self._announcements.wake_at

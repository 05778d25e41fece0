"""Announces this node's recovering and unsynced partitions, and the boots it knows, to its peers.

Coordinators use the partitions to route requests, and the boots to invalidate acks from older boots
(`voting_replicas` explains why). An announcement is resent with exponential backoff until the peer
confirms it. **Until then, every answer to that peer also carries the boots** (`unheard_boots`), so
each ack arrives together with all the restarts that this node knew of when it sent the ack.

Nothing is sent while all peers are up to date. Nodes never forget a boot, so an announcement omits
the third-party boots that its receiver has already confirmed.
"""

from operator import attrgetter
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.messages.replicas import DiskNews
from cluster.core.messages.transfer import WarmBits, WarmBitsHeard, bitmap_of
from cluster.core.types import BootId, NodeId

PACE_S: Final = 0.05
"""While any replica is incomplete, changes within this interval are sent in one announcement."""

PROGRESS_S: Final = 1.0
"""The longer interval for changes that only report the progress of a ring change. Peers do not act
on that until all partitions are synced.
"""

AGAIN: Final = ExponentialBackoff(0.2, 2.0)
"""Backoff for resending an unconfirmed announcement."""


@attrs.define(eq=False)
class _ToldPeer:
    boot: BootId
    is_up: bool = True
    heard: int = 0
    """The highest version that the peer has confirmed, or 0."""
    told: int = 0
    """The last version sent, or 0."""
    told_at: float = -AGAIN.max_s
    """When `told` was sent. The default makes the next message due immediately."""
    repeats: int = 0
    """How many times the same version has been resent."""
    due_at: float = 0.0
    """When to send the latest version, unless the peer has confirmed it."""


class Announcements:
    """Tracks which announcements each peer has been sent, and which it has confirmed.

    Version numbers increase within one boot of this node.
    """

    def __init__(self, *, evicts: bool = False, ordered_caches: tuple[int, ...] = ()) -> None:
        self._ordered_caches: Final = ordered_caches
        self._evicts: Final = evicts
        self._version = 1
        self._boots_version = 1
        self._pressing = 1
        """The latest version that contains more than a progress update for a ring change."""
        self.bits = 0
        """The bitmap of recovering partitions in the latest version."""
        self._unsynced = self._epoch = self._register_votes = 0
        self._disk: DiskNews | None = None
        self._memory_bytes = 0
        self._needs_void = self._awaits_rows = False
        self._boots: list[tuple[NodeId, BootId]] = []
        self._since: dict[tuple[NodeId, BootId], int] = {}
        """The version in which each (node, boot) pair first appeared."""
        self._peers: dict[NodeId, _ToldPeer] = {}
        self.behind: Final[dict[NodeId, _ToldPeer]] = {}
        """Peers that are up and have not confirmed the latest version."""

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Mark a peer as reachable. If its boot has changed, it has confirmed nothing yet."""
        peer = self._peers.get(node)
        if peer is None or peer.boot != boot:
            peer = self._peers[node] = _ToldPeer(boot)
        peer.is_up, peer.told_at, peer.repeats = True, -AGAIN.max_s, 0
        if peer.heard < self._version:
            self.behind[node] = peer
            self._plan(peer)

    def peer_down(self, node: NodeId) -> None:
        """Mark a peer as unreachable, but remember what it has confirmed."""
        peer = self._peers.get(node)
        if peer is not None:
            peer.is_up = False
        self.behind.pop(node, None)

    def update(
        self,
        bits: int,
        boots: list[tuple[NodeId, BootId]],
        unsynced: int = 0,
        epoch: int = 0,
        disk: DiskNews | None = None,
        memory_bytes: int = 0,
        *,
        needs_void: bool = False,
        awaits_rows: bool = False,
        register_votes: int = 0,
    ) -> None:
        """Set this node's state. If it has changed, schedule an announcement to all peers.

        Args:
            bits: a bitmap of this node's recovering partitions.
            boots: the known (node, boot) pairs, sorted.
            unsynced: a bitmap of the target table's partitions that are not yet synced.
            epoch: the ring's epoch during a ring change, otherwise 0. Each new epoch is announced,
                even if all partitions are synced.
            disk: the state of this node's journal, or None if it has none.
            memory_bytes: this node's memory size; see `memory_sizes`.
            needs_void: see `WarmBits`.
            awaits_rows: see `WarmBits`.
            register_votes: see `WarmBits`.
        """
        before = (
            self.bits,
            self._boots,
            self._epoch,
            self._disk,
            self._memory_bytes,
            self._needs_void,
            self._awaits_rows,
        )
        is_same = (bits, boots, epoch, disk, memory_bytes, needs_void, awaits_rows) == before
        is_same &= register_votes == self._register_votes
        if is_same and unsynced == self._unsynced:
            return
        self._version += 1
        if boots != self._boots:
            self._boots_version = self._version
            self._since = {each: self._since.get(each, self._version) for each in boots}
        is_progress = bool(unsynced and self._unsynced)
        if not is_progress or not is_same:
            self._pressing = self._version
        self.bits, self._boots = bits, boots
        self._unsynced, self._epoch, self._disk = unsynced, epoch, disk
        self._memory_bytes, self._needs_void = memory_bytes, needs_void
        self._awaits_rows, self._register_votes = awaits_rows, register_votes
        for node, peer in self._peers.items():
            if peer.is_up:
                self.behind[node] = peer
                peer.repeats = 0
                self._plan(peer)

    def informed(self) -> frozenset[NodeId]:
        """Return the peers that have confirmed all boots."""
        known = self._boots_version
        return frozenset(node for node, peer in self._peers.items() if peer.heard >= known)

    def is_new(self, node: NodeId) -> bool:
        """Return whether a peer has yet to confirm any announcement in its current boot."""
        return not self._peers[node].heard

    def unheard_boots(self, node: NodeId) -> list[tuple[NodeId, BootId]]:
        """Return the boots that an answer to a peer must carry, or [] if it knows them all."""
        peer = self._peers.get(node)
        return [] if peer is not None and peer.heard >= self._boots_version else self._boots

    def due(self, now: float) -> list[tuple[NodeId, WarmBits]]:
        """Return the announcements that are due, as (peer, message) pairs."""
        found: list[tuple[NodeId, WarmBits]] = []
        for node, peer in self.behind.items():
            if peer.due_at > now:
                continue
            if peer.told == self._version:
                peer.repeats += 1
            peer.told, peer.told_at = self._version, now
            self._plan(peer)
            found.append((node, self._message(node, peer.heard)))
        return found

    def _message(self, node: NodeId, heard: int) -> WarmBits:
        """Build the announcement for a peer that has confirmed version `heard`.

        It includes the boots learned since that version, and the peer's own boot.
        """
        boots = [each for each, since in self._since.items() if since > heard or each[0] == node]
        bits, unsynced = bitmap_of(self.bits), bitmap_of(self._unsynced)
        disk = [] if self._disk is None else [self._disk]
        return WarmBits(
            self._version,
            bits,
            boots,
            unsynced,
            self._epoch,
            disk,
            self._memory_bytes,
            needs_void=self._needs_void,
            evicts=self._evicts,
            awaits_rows=self._awaits_rows,
            ordered_caches=[*self._ordered_caches],
            register_votes=bitmap_of(self._register_votes),
        )

    def on_heard(self, node: NodeId, boot: BootId, message: WarmBitsHeard) -> None:
        """Record that a peer has confirmed a version."""
        peer = self._peers.get(node)
        if peer is None or peer.boot != boot or message.version > self._version:
            return
        peer.heard = max(peer.heard, message.version)
        if peer.heard >= self._version:
            self.behind.pop(node, None)

    @property
    def wake_at(self) -> float | None:
        """When to call `due` next, or None if all peers are up to date."""
        return min(map(attrgetter("due_at"), self.behind.values())) if self.behind else None

    def _plan(self, peer: _ToldPeer) -> None:
        """Schedule the next message to a peer, which is either a new version or a resend."""
        is_new = peer.told < self._version
        pause_s = self._pace_for(peer) if is_new else AGAIN.pause_s(peer.repeats)
        peer.due_at = peer.told_at + pause_s

    def _pace_for(self, peer: _ToldPeer) -> float:
        """Return how long to batch changes for a peer.

        Once all replicas are complete, changes are sent immediately.
        """
        if peer.told >= self._pressing:
            return PROGRESS_S
        return PACE_S if self.bits or self._unsynced else 0.0

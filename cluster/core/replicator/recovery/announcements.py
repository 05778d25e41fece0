"""Tells peers which partitions of this node are recovering or not synced, and which boots it knows.

Peers that coordinate route requests by the first, and void acks of older boots by the second
(`voting_replicas` explains why). What a peer has not confirmed is sent again, with growing pauses.
**Until the peer has confirmed it, every answer to it carries the boots** (`unheard_boots`), so that
each ack of this node arrives together with the restarts that this node knew of when it gave the
ack. Nothing is sent while all peers are up to date, and an announcement leaves out the boots of
third nodes that its receiver has confirmed: no node forgets a boot.
"""

from operator import attrgetter
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.messages.replicas import DiskNews
from cluster.core.messages.transfer import WarmBits, WarmBitsHeard, bitmap_of
from cluster.core.types import BootId, NodeId

PACE_S: Final = 0.05
"""Changes within this time are sent together."""

PROGRESS_S: Final = 1.0
"""Changes within this time are sent together if they only say how much is missing for the target
owners: peers do not use that until nothing is missing."""

AGAIN: Final = ExponentialBackoff(0.2, 2.0)
"""Pauses before an unconfirmed message is sent again."""


@attrs.define(eq=False)
class _ToldPeer:
    boot: BootId
    is_up: bool = True
    heard: int = 0
    """The highest version that the peer has confirmed; 0: none."""
    told: int = 0
    """The version that was sent last; 0: none."""
    told_at: float = -AGAIN.max_s
    """When it was sent. The default is so long ago that the next message is due at once."""
    repeats: int = 0
    """How often the same version was sent again."""
    due_at: float = 0.0
    """When to send the latest version, unless the peer has confirmed it."""


class Announcements:
    """The announcements that each peer was sent and has confirmed.

    Their versions count up within one boot of this node.
    """

    def __init__(self) -> None:
        self._version = 1
        self._boots_version = 1
        self._pressing = 1
        """The last version that changed more than the progress of a ring change."""
        self.bits = 0
        """The partitions that are recovering, as a bitmap, in the latest version."""
        self._unsynced = self._epoch = 0
        self._disk: DiskNews | None = None
        self._memory_bytes = 0
        self._needs_void = False
        self._boots: list[tuple[NodeId, BootId]] = []
        self._since: dict[tuple[NodeId, BootId], int] = {}
        """For each of these boots, the version since which it is among them."""
        self._peers: dict[NodeId, _ToldPeer] = {}
        self.behind: Final[dict[NodeId, _ToldPeer]] = {}
        """Peers that are up and have not confirmed the latest version."""

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Note that a peer is reachable. In a boot that is new here it knows nothing yet."""
        peer = self._peers.get(node)
        if peer is None or peer.boot != boot:
            peer = self._peers[node] = _ToldPeer(boot)
        peer.is_up, peer.told_at, peer.repeats = True, -AGAIN.max_s, 0
        if peer.heard < self._version:
            self.behind[node] = peer
            self._plan(peer)

    def peer_down(self, node: NodeId) -> None:
        """Note that a peer is unreachable; what it has confirmed is kept."""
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
    ) -> None:
        """Set the state of this node. If it has changed, it will be sent to all peers.

        Args:
            bits: the partitions of this node that are recovering, as a bitmap.
            boots: the known boots of nodes, sorted.
            unsynced: the partitions of the target that are not synced, as a bitmap.
            epoch: epoch of the ring while it is changing, else 0. Each new epoch is sent, even if
                nothing is missing.
            disk: the state of its journal; None if it has none.
            memory_bytes: its size; see `memory_sizes`.
            needs_void: see `WarmBits`.
        """
        before = (
            self.bits,
            self._boots,
            self._epoch,
            self._disk,
            self._memory_bytes,
            self._needs_void,
        )
        is_same = (bits, boots, epoch, disk, memory_bytes, needs_void) == before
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
        """Whether a peer has confirmed no announcement in its current boot."""
        return not self._peers[node].heard

    def unheard_boots(self, node: NodeId) -> list[tuple[NodeId, BootId]]:
        """Return the boots that an answer to this peer must carry; none if it knows them all."""
        peer = self._peers.get(node)
        return [] if peer is not None and peer.heard >= self._boots_version else self._boots

    def due(self, now: float) -> list[tuple[NodeId, WarmBits]]:
        """Return the messages to send now, each with its peer."""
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
        """Make the announcement for a peer that has confirmed version `heard`.

        It names the boots that were learned since, and the peer's own boot.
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
        )

    def on_heard(self, node: NodeId, boot: BootId, message: WarmBitsHeard) -> None:
        """Note that a peer has confirmed a version."""
        peer = self._peers.get(node)
        if peer is None or peer.boot != boot or message.version > self._version:
            return
        peer.heard = max(peer.heard, message.version)
        if peer.heard >= self._version:
            self.behind.pop(node, None)

    @property
    def wake_at(self) -> float | None:
        """When to call `due` next; None if all peers are up to date."""
        return min(map(attrgetter("due_at"), self.behind.values())) if self.behind else None

    def _plan(self, peer: _ToldPeer) -> None:
        """Set when the next message to a peer is due: a new version, or a resend."""
        is_new = peer.told < self._version
        pause_s = self._pace_for(peer) if is_new else AGAIN.pause_s(peer.repeats)
        peer.due_at = peer.told_at + pause_s

    def _pace_for(self, peer: _ToldPeer) -> float:
        """Return for how long changes for a peer are collected.

        That all replicas are complete is sent at once.
        """
        if peer.told >= self._pressing:
            return PROGRESS_S
        return PACE_S if self.bits or self._unsynced else 0.0

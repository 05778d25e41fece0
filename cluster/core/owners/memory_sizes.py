"""Decides whether a node is *undersized* compared with the other owners.

Invariant: a node is undersized only while far larger nodes form a majority in each of its
partitions, and can therefore serve without it. It then refuses what it cannot hold
(`storage.memory.limit`). Otherwise the smallest node would limit the whole cluster, because an
eviction removes a value at all owners and one full owner stops an ordered database.

Example: n1 and n2 have 4 GiB, and n3 is started with 400 MiB by mistake. n3 evicts nothing, even
while n2 restarts. Once n2 has been unreachable for `GONE_S`, writes need n3, so it starts evicting
and the cache shrinks to its size. The timer restarts whenever n3 cannot reach a ring majority.

A node's *size* is its `--memory-max`, or else the highest value that fits its machine.

* A peer that has not been heard from since startup counts as larger for `GONE_S`, since eviction
  cannot be undone. Meanwhile, replicas that did not fit at loading have no vote and stay whole on
  disk, so a restart with a higher limit can load them.
* A peer whose limit was raised counts as larger once it has recovered its replicas.

Disks are compared in the same way. A node whose disk is *outvoted* by larger ones does not limit
its records by it. If that disk fills up, it fails, and the other owners continue.
"""

from collections.abc import Iterable
from math import inf
from typing import Final

from cluster.core.ring.ring import RingView
from cluster.core.types import NodeId
from cluster.core.values import quorum

LARGER_FACTOR: Final = 2
"""A node is *far larger* if it has more than this many times the size, both in total and per
replica. Limits can thus be halved or doubled one node at a time without making any node undersized.
"""

LARGER_DISK_FACTOR: Final = 1.25
"""A disk is larger if it has more than this many times the usable space."""

GONE_S: Final = 120.0
"""Seconds after which an unreachable peer counts as gone. Eviction cannot be undone, so this leaves
time to reboot a machine and load its journal."""

UNLIMITED_BYTES: Final = 1 << 62
"""The size of a node that has no limit and cannot determine its machine's memory."""


class MemorySizes:
    """The sizes of a node and its peers. An unreachable peer keeps its size until it is gone.

    Attributes:
        caches: the ordered databases that each peer has last declared to be caches.
        look_at: when to call `follow_peers` next, even if no peer connects or disconnects.
        disk_bytes: about the usable space on this node's disk; unlimited while it is plenty.
        peer_disks: the same for its peers.
    """

    def __init__(self, own: NodeId, own_bytes: int) -> None:
        self._own: Final = own
        self.own_bytes = own_bytes or UNLIMITED_BYTES
        self._peers: Final[dict[NodeId, int]] = {}
        self._evicts: Final[dict[NodeId, bool]] = {}
        self.caches: Final[dict[NodeId, tuple[int, ...]]] = {}
        self.disk_bytes = UNLIMITED_BYTES
        self.peer_disks: Final[dict[NodeId, int]] = {}
        self._gone_at: dict[NodeId, float] = {}
        self._gone: set[NodeId] = set()
        self.look_at = inf

    def hear(
        self, node: NodeId, size_bytes: int, *, is_recovering: bool, evicts: bool = False
    ) -> bool:
        """Record a peer's size and whether it evicts, and return whether either has changed.

        A peer that restarted with more memory counts as larger only once it has recovered its
        replicas, because the cluster still needs this node until then.
        """
        known_bytes = self._peers.get(node)
        if known_bytes is not None and is_recovering:
            size_bytes = min(size_bytes, known_bytes)
        has_changed = (size_bytes, evicts) != (known_bytes, self._evicts.get(node))
        self._peers[node], self._evicts[node] = size_bytes, evicts
        return has_changed

    def size_of(self, node: NodeId) -> int | None:
        """Return a node's size, or None if it has not reported one."""
        return self.own_bytes if node == self._own else self._peers.get(node)

    def known(self) -> tuple[tuple[NodeId, int], ...]:
        """Return each node that has a size, with that size."""
        return (self._own, self.own_bytes), *self._peers.items()

    def follow_peers(self, view: RingView, reachable: Iterable[NodeId], now: float) -> None:
        """Track which members are unreachable, and which have been so long enough to be gone."""
        members = {each.id for each in view.members}
        away = members - {self._own, *reachable}
        # Without a majority, this node may be the one that is cut off.
        has_majority = len(members - away) >= quorum(len(members))
        timed = away if has_majority else away & self._gone
        self._gone_at = {node: self._gone_at.get(node, now + GONE_S) for node in timed}
        self._gone = {node for node, at in self._gone_at.items() if at <= now}
        self.look_at = min((at for at in self._gone_at.values() if at > now), default=inf)

    def is_undersized(self, view: RingView) -> bool:
        """Return whether this node is undersized, assuming that unknown peers are far larger."""
        unheard = {each.id for each in view.members} - {self._own, *self._peers, *self._gone}
        return _is_outvoted(view, self._own, self._far_larger(view, self._own) | unheard)

    def is_surely_undersized(self, view: RingView) -> bool:
        """Return whether this node is undersized regardless of the sizes of unknown peers."""
        return _is_outvoted(view, self._own, self._far_larger(view, self._own))

    def is_disk_outvoted(self, view: RingView, *, waits_for_disk: bool) -> bool:
        """Return whether peers with larger or unknown disks can save what this node cannot.

        With an `--fsync-interval`, a node whose disk is exhausted acknowledges writes from memory,
        so one such peer is enough.
        """
        peers = {each.id for each in view.members} - {self._own, *self._gone}
        least_bytes = LARGER_DISK_FACTOR * self.disk_bytes
        larger = {x for x in peers if self.peer_disks.get(x, UNLIMITED_BYTES) > least_bytes}
        needed = None if waits_for_disk or self.disk_bytes else 1
        return _is_outvoted(view, self._own, larger, needed)

    def peers_without_room(self, view: RingView, held_bytes: int) -> frozenset[NodeId]:
        """Return the undersized peers whose replicas cannot fit, given the local `held_bytes`."""
        undersized = [
            node
            for node, size_bytes in self._peers.items()
            if LARGER_FACTOR * size_bytes < self.own_bytes
            and _is_outvoted(view, node, self._far_larger(view, node))
        ]
        replicas = view.table.replicas() if undersized else {}
        return frozenset(
            node
            for node in undersized
            if held_bytes * replicas.get(node, 0) > self._peers[node] * replicas.get(self._own, 0)
        )

    def peer_bytes_max(self, view: RingView) -> int:
        """Return the size of the local replicas at which the first evicting peer is full, or 0.

        An undersized peer does not count, because it does not evict.
        """
        evicting = [node for node, evicts in self._evicts.items() if evicts]
        replicas = view.table.replicas() if evicting else {}
        own = replicas.get(_owner_id(view, self._own), 0)
        limits = (
            self._peers[node] * own // replicas[node]
            for node in evicting
            if replicas.get(node) and not _is_outvoted(view, node, self._far_larger(view, node))
        )
        return min(limits, default=0)

    def _far_larger(self, view: RingView, than: NodeId) -> set[NodeId]:
        """Return the nodes that have far more memory, both in total and per replica."""
        sizes = self._peers | {self._own: self.own_bytes}
        least_bytes = LARGER_FACTOR * sizes[than]
        larger = {node for node, size_bytes in sizes.items() if size_bytes > least_bytes}
        replicas = view.table.replicas() if larger else {}
        owner = _owner_id(view, than)
        return {
            node
            for node in larger - self._gone
            if sizes[node] * replicas.get(owner, 0) > least_bytes * replicas.get(node, 0)
        }


def _owner_id(view: RingView, node: NodeId) -> NodeId:
    """Return a node's id in the table, which is its placeholder's id if the node is void."""
    member = view.member(node)
    return node if member is None else member.owner_id


def _is_outvoted(
    view: RingView, node: NodeId, larger: set[NodeId], needed: int | None = None
) -> bool:
    """Return whether `node` owns partitions, and each has `needed` of `larger`, or a majority."""
    needed = needed or view.quorum_size
    if len(larger) < needed:
        return False
    owner = _owner_id(view, node)
    groups = (owners for owners in view.table.group_sets if owner in owners)
    return min((len(larger.intersection(each)) for each in groups), default=0) >= needed

"""Compares the memory of a node with that of the other owners.

An eviction removes a value at all owners, and one full owner stops an ordered database. So the
smallest node would decide how much the whole cluster holds. That is right while the sizes are
similar. But a node is **undersized** if far larger nodes are a majority of the owners of each of
its partitions. They can do without it, so it only refuses what it cannot hold
(`storage.memory.limit`).

The **size** of a node is its `--memory-max`, or else the highest one that fits its machine.
"""

from collections.abc import Iterable
from typing import Final

from cluster.core.ring.ring import RingView
from cluster.core.values import NodeId

LARGER_FACTOR: Final = 2
"""A far larger node has more than this many times the size. So limits can be halved or doubled node
by node, and no node is undersized meanwhile."""

UNLIMITED_BYTES: Final = 1 << 62
"""The size of a node that has no limit, and does not know its machine."""


class MemorySizes:
    """The sizes of one node and its peers. A peer that is away keeps its last one."""

    def __init__(self, own: NodeId, own_bytes: int) -> None:
        self._own: Final = own
        self.own_bytes = own_bytes or UNLIMITED_BYTES
        self._peers: Final[dict[NodeId, int]] = {}

    def hear(self, node: NodeId, size_bytes: int, *, is_recovering: bool) -> bool:
        """Take the size of a peer, 0 if its release names none. Returns whether that is news.

        A peer that has restarted with more memory counts as larger once it has its copies. Until
        then, the cluster cannot do without this node.
        """
        known_bytes = self._peers.get(node)
        if known_bytes is not None and is_recovering:
            size_bytes = min(size_bytes, known_bytes)
        self._peers[node] = size_bytes
        return size_bytes != known_bytes

    def is_undersized(self, view: RingView) -> bool:
        """Whether this node is undersized, or may be so: no eviction can be undone."""
        unheard = {each.id for each in view.members} - self._peers.keys() - {self._own}
        return _is_outvoted(view, self._own, self._far_larger(view, self._own) | unheard)

    def held_by_larger(self, view: RingView, partitions: Iterable[int]) -> list[int]:
        """Return those of these partitions of which most owners are known to be far larger."""
        larger = self._far_larger(view, self._own)
        rows = view.table.rows
        return [at for at in partitions if len(larger.intersection(rows[at])) >= view.quorum_size]

    def peers_without_room(self, view: RingView, held_bytes: int) -> frozenset[NodeId]:
        """Return the undersized peers whose copies cannot fit, if the local ones take this much."""
        undersized = [
            node
            for node, size_bytes in self._peers.items()
            if 0 < LARGER_FACTOR * size_bytes < self.own_bytes
            and _is_outvoted(view, node, self._far_larger(view, node))
        ]
        copies = view.table.copies() if undersized else {}
        return frozenset(
            node
            for node in undersized
            if held_bytes * copies.get(node, 0) > self._peers[node] * copies.get(self._own, 0)
        )

    def _far_larger(self, view: RingView, than: NodeId) -> set[NodeId]:
        """Return the nodes that have far more memory, both in all and for each of their copies."""
        sizes = self._peers | {self._own: self.own_bytes}
        least_bytes = LARGER_FACTOR * sizes[than]
        larger = {node for node, size_bytes in sizes.items() if size_bytes > least_bytes}
        copies = view.table.copies() if larger else {}
        owner = _owner_id(view, than)
        return {
            node
            for node in larger
            if sizes[node] * copies.get(owner, 0) > least_bytes * copies.get(node, 0)
        }


def _owner_id(view: RingView, node: NodeId) -> NodeId:
    """Return the id of a node in the table. A void one is judged in its placeholder's place."""
    member = view.member(node)
    return node if member is None else member.owner_id


def _is_outvoted(view: RingView, node: NodeId, larger: set[NodeId]) -> bool:
    """Whether a node is an owner, and the larger ones are a majority in each of its partitions."""
    if len(larger) < view.quorum_size:
        return False
    owner = _owner_id(view, node)
    groups = (owners for owners in view.table.group_sets if owner in owners)
    return min((len(larger.intersection(each)) for each in groups), default=0) >= view.quorum_size

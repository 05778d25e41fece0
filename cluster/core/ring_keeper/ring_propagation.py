"""Tracks which nodes have the current ring after a change.

The node that has a ring decided sends it to all reachable nodes. Each of them then reports on its
replicas to all others (`replicator.recovery.announcements`), in frames that name the ring. A node
asks those that have not named it for their ring until they have answered: a message may have been
lost, and in an idle cluster no other message names the ring.
"""

from collections.abc import Iterable
from typing import Final

from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring_keeper.ring_consensus import is_majority
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH
from cluster.core.values import NodeId


class RingPropagation:
    """The epochs that other nodes have reported. A bootstrapped ring need not be spread."""

    def __init__(self, own: NodeId) -> None:
        """Start without a ring."""
        self._own: Final = own
        self._ring: RingSpec | None = None
        self._heard: Final[dict[NodeId, int]] = {}
        """For each reachable node, the epoch of the ring that it reported last."""

    def enter(self, ring: RingSpec) -> None:
        """Adopt a ring."""
        self._ring = ring

    def note_epoch(self, node: NodeId, epoch: int) -> None:
        """Note the epoch that a node has reported."""
        self._heard[node] = epoch

    def down(self, node: NodeId) -> None:
        """Forget an unreachable node: it may come back without memory."""
        self._heard.pop(node, None)

    def lacking(self, reachable: Iterable[NodeId]) -> list[NodeId]:
        """The reachable nodes that have not reported the current ring."""
        ring = self._ring
        if ring is None or not ring.founded:
            return []
        return [node for node in reachable if self._heard.get(node, NO_EPOCH) < ring.epoch]

    @property
    def may_end(self) -> bool:
        """Whether this node may exit for good.

        A ring member may: the others wait for it, and when it comes back it reads the votes that it
        has forgotten. But no node waits for one that has left the ring. So such a node must not
        exit while it has a ring that no majority of the members has yet.
        """
        ring = self._ring
        if ring is None or not ring.founded or ring.member(self._own) is not None:
            return True
        informed = {node for node, epoch in self._heard.items() if epoch >= ring.epoch}
        return is_majority(ring, informed)

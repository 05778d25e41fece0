"""Tracks which nodes have the current ring after a change.

The node that gets a ring decided sends it to all reachable nodes. Each of them then announces its
replicas to all others (`replicator.recovery.announcements`), in frames whose header identifies the
ring. A node keeps querying any peer that has not reported the ring. A message may have been lost,
and an idle cluster sends nothing else that would reveal the loss.
"""

from collections.abc import Iterable
from typing import Final

from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring_keeper.ring_consensus import is_majority
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH
from cluster.core.types import NodeId


class RingPropagation:
    """Tracks the ring epoch that each other node has reported."""

    def __init__(self, own: NodeId) -> None:
        """Start without a ring."""
        self._own: Final = own
        self._ring: RingSpec | None = None
        self._epochs: Final[dict[NodeId, int]] = {}
        """The last epoch that each reachable node reported."""

    def enter(self, ring: RingSpec) -> None:
        """Adopt a ring."""
        self._ring = ring

    def note_epoch(self, node: NodeId, epoch: int) -> None:
        """Note the epoch that a node has reported."""
        self._epochs[node] = epoch

    def down(self, node: NodeId) -> None:
        """Forget the epoch of an unreachable node, which may restart without its ring."""
        self._epochs.pop(node, None)

    def lacking(self, reachable: Iterable[NodeId]) -> list[NodeId]:
        """Return the reachable nodes that have not reported the current ring.

        The list is empty if there is no ring, or the ring is the first one, which is not decided by
        consensus and needs no propagation.
        """
        ring = self._ring
        if ring is None or not ring.founded:
            return []
        return [node for node in reachable if self._epochs.get(node, NO_EPOCH) < ring.epoch]

    @property
    def may_end(self) -> bool:
        """Whether this node may exit without the risk of losing a ring decision.

        A ring member may always exit, because the other members wait for it and it restores its
        vote when it returns. Nobody waits for a node that has left the ring, so such a node must
        keep running until a majority of the members have its ring.
        """
        ring = self._ring
        if ring is None or not ring.founded or ring.member(self._own) is not None:
            return True
        informed = {node for node, epoch in self._epochs.items() if epoch >= ring.epoch}
        return is_majority(ring, informed)

"""Proves that a founder has bootstrapped a cluster that already existed.

Invariant: a founder forwards the records of its dropped replicas only if the cluster is proven to
be older than its current boot. Otherwise it may just have been away, and they may be deleted keys.

Example: n1 founds a cluster in boot 7, and n2 and n3 join. During a network partition, n1 restarts
empty in boot 9, computes the same first ring and accepts writes. When the partition heals, it
adopts the cluster's later ring, which names boot 7 for n1. Its records must therefore be new
writes, and it forwards them. If the ring named boot 9, n1 would merely have missed some changes.

There are two proofs:

1. The later ring names another boot of this founder.
2. Too many members have *skipped* the same ring: they went from the ring before it to one after it.
   Each ring is decided by a majority of the members of the ring before, while they work by that
   ring. So if the others are no majority, the later ring was not decided in this cluster.

The second proof is for rings that name no boots, since 0.4.0 or an earlier release has saved them.
"""

from collections.abc import Mapping
from typing import Final

from cluster.core.ring.ring import RingView
from cluster.core.values import BootId, NodeId, quorum


class EarlierClusterProof:
    """The evidence of a founder that has adopted a ring which may be of an earlier cluster.

    Attributes:
        members: the members of the ring that the founder has left, and of its target.
        is_complete: whether the earlier cluster is proven.
    """

    def __init__(self, left: RingView, founder: NodeId, boot: BootId) -> None:
        """Begin without evidence.

        Args:
            left: the last ring that is known to come from the founder's own bootstrap.
            founder: its id.
            boot: its present boot, in which it has bootstrapped.
        """
        self._founder: Final = founder
        self._boot: Final = boot
        self._next_epoch: Final = left.epoch + 1
        tables = (left.members, left.target) if left.is_changing else (left.members,)
        self._possible_voters: Final = [{member.id for member in table} for table in tables]
        """The members of the next ring are one of these sets."""
        self._skippers: Final[set[NodeId]] = set()
        self.members: Final = sorted(set().union(*self._possible_voters))
        self.is_complete = False

    def add(self, node: NodeId, founding: Mapping[NodeId, BootId], skipped_epoch: int) -> None:
        """Weigh what a node has sent with a ring of the same lineage.

        Args:
            node: the sender, which may be the founder itself.
            founding: the boots of the founders of its ring; empty: unknown.
            skipped_epoch: the first ring that it has skipped as a founder; 0: none.
        """
        if skipped_epoch == self._next_epoch and node in self.members:
            self._skippers.add(node)
        names_other_boot = bool(founding) and founding.get(self._founder) != self._boot
        lacks_majority = all(
            len(voters - self._skippers) < quorum(len(voters)) for voters in self._possible_voters
        )
        if names_other_boot or lacks_majority:
            self.is_complete = True

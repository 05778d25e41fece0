"""Detects that a founder has bootstrapped a cluster that already existed.

Invariant: a founder forwards the records of its dropped replicas only if the cluster is proven to
be older than its current boot. Otherwise the founder may merely have been disconnected, and
forwarding its records could resurrect deleted keys.

Example: n1 bootstraps a cluster in boot 7, and n2 and n3 join. During a network partition, n1
restarts empty in boot 9, computes the same first ring and accepts writes. Once reconnected, it
adopts the cluster's later ring, which names boot 7 for n1. The records on n1 must therefore be new
writes, so n1 forwards them. If the ring named boot 9, n1 would merely have missed some changes.

There are two proofs:

1. The later ring names another boot of this founder.
2. Too many members have *skipped* the same ring: they went from the ring before it to one after it.
   Each ring is decided by a majority of the previous ring's members while they use that previous
   ring. If the remaining members are not a majority, the skipped ring was not decided in this
   cluster.

The second proof covers rings saved by 0.4.0 or earlier, which do not record the founders' boots.
"""

from collections.abc import Mapping
from typing import Final

from cluster.core.ring.ring import RingView
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum


class EarlierClusterProof:
    """Collects evidence that the ring a founder has adopted belongs to an earlier cluster.

    Attributes:
        members: the current and target members of the founder's previous ring.
        is_complete: whether the earlier cluster is proven.
    """

    def __init__(self, left: RingView, founder: NodeId, boot: BootId) -> None:
        """Start without evidence.

        Args:
            left: the last ring that is known to come from the founder's own bootstrap.
            founder: this node's id.
            boot: this node's current boot, in which it bootstrapped the cluster.
        """
        self._founder: Final = founder
        self._boot: Final = boot
        self._next_epoch: Final = left.epoch + 1
        tables = (left.members, left.target) if left.is_changing else (left.members,)
        self._possible_voters: Final = [{member.id for member in table} for table in tables]
        """The possible member sets of the next ring. There are two during a change, because the
        change can be cancelled or finished."""
        self._skippers: Final[set[NodeId]] = set()
        self.members: Final = sorted(set().union(*self._possible_voters))
        self.is_complete = False

    def add(self, node: NodeId, founding: Mapping[NodeId, BootId], skipped_epoch: int) -> None:
        """Add evidence from a node whose ring descends from the same first ring as the founder's.

        Args:
            node: the sender, which may be the founder itself.
            founding: the boot of each founder of the sender's ring; empty if unknown.
            skipped_epoch: the first epoch that the sender skipped as a founder; 0 if none.
        """
        if skipped_epoch == self._next_epoch and node in self.members:
            self._skippers.add(node)
        names_other_boot = bool(founding) and founding.get(self._founder) != self._boot
        lacks_majority = all(
            len(voters - self._skippers) < quorum(len(voters)) for voters in self._possible_voters
        )
        if names_other_boot or lacks_majority:
            self.is_complete = True

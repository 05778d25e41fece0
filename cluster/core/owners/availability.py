"""Counts the partitions that can serve requests at `QUORUM` now, as one node sees it."""

from collections import Counter
from collections.abc import Collection

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.ring.ring import RingView
from cluster.core.types import Level, NodeId


def partitions_without_quorum(
    view: RingView, reachable: Collection[NodeId], recovering: Collection[NodeId]
) -> int:
    """Count the partitions whose reachable owners are no quorum.

    Args:
        view: the current ring.
        reachable: members that can be reached.
        recovering: members that lack replicas. They count as if they lacked all replicas, so that
            the number is too high until their last replica is complete.
    """
    return sum(
        partitions
        for group, partitions in Counter(view.groups).items()
        if not JointQuorum.of(*view.owner_sets[group], Level.QUORUM).is_met(reachable, recovering)
    )


def is_cut_off(without_quorum: int, partitions: int) -> bool:
    """Whether a node lacks a quorum for most partitions, so that clients should use another."""
    return 2 * without_quorum > partitions

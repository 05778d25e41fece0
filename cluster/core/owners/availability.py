"""Counts the partitions that cannot serve `QUORUM` requests, as seen from one node."""

from collections import Counter
from collections.abc import Collection

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.ring.ring import RingView
from cluster.core.types import Level, NodeId


def partitions_without_quorum(
    view: RingView, reachable: Collection[NodeId], recovering: Collection[NodeId]
) -> int:
    """Count the partitions whose reachable owners do not form a quorum.

    Args:
        view: the current ring.
        reachable: the reachable members.
        recovering: members that are recovering any replica. They are treated as having none, so the
            result is an overestimate until their last replica is complete.
    """
    return sum(
        partitions
        for group, partitions in Counter(view.groups).items()
        if not JointQuorum.of(*view.owner_sets[group], Level.QUORUM).is_met(reachable, recovering)
    )


def is_cut_off(without_quorum: int, partitions: int) -> bool:
    """Return whether this node cannot reach a quorum for most partitions."""
    return 2 * without_quorum > partitions

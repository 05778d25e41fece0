"""Decides which partitions can serve `QUORUM` requests, as seen from one node."""

import enum
from collections import Counter
from collections.abc import Collection

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.ring.ring import RingView
from cluster.core.types import Level, NodeId


class Availability(enum.StrEnum):
    """How many owners of a partition are reachable and not recovering."""

    FULL = "full"
    DEGRADED = "degraded"
    """They form a quorum, but some are missing."""
    UNAVAILABLE = "unavailable"


def availability_by_group(
    view: RingView, reachable: Collection[NodeId], recovering: Collection[NodeId]
) -> list[Availability]:
    """Return the availability of each of the ring's `owner_sets`.

    Args:
        view: the current ring.
        reachable: the reachable members.
        recovering: members that are recovering any replica. They are treated as having none, so the
            result is pessimistic until their last replica is complete.
    """

    def availability(current: tuple[NodeId, ...], target: tuple[NodeId, ...]) -> Availability:
        if not JointQuorum.of(current, target, Level.QUORUM).is_met(reachable, recovering):
            return Availability.UNAVAILABLE
        is_full = all(each in reachable and each not in recovering for each in (*current, *target))
        return Availability.FULL if is_full else Availability.DEGRADED

    return [availability(*owners) for owners in view.owner_sets]


def partitions_without_quorum(
    view: RingView, reachable: Collection[NodeId], recovering: Collection[NodeId]
) -> int:
    """Count the partitions that `availability_by_group` finds unavailable."""
    by_group = availability_by_group(view, reachable, recovering)
    sizes = Counter(view.groups)
    return sum(sizes[at] for at, each in enumerate(by_group) if each is Availability.UNAVAILABLE)


def is_cut_off(without_quorum: int, partitions: int) -> bool:
    """Return whether this node cannot reach a quorum for most partitions."""
    return 2 * without_quorum > partitions

"""Decides which partitions can serve `QUORUM` requests, as seen from one node."""

import enum
from collections.abc import Collection, Mapping
from functools import cache

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.voting_replicas import bits_of
from cluster.core.ring.ring import RingView
from cluster.core.types import Level, NodeId


class Availability(enum.StrEnum):
    """How many owners of a partition are reachable and not recovering."""

    FULL = "full"
    DEGRADED = "degraded"
    """They form a quorum, but some are missing."""
    UNAVAILABLE = "unavailable"


def availability_by_partition(
    view: RingView, reachable: Collection[NodeId], recovering: Mapping[NodeId, int]
) -> tuple[Availability, ...]:
    """Return the availability of each partition.

    Args:
        view: the current ring.
        reachable: the reachable members.
        recovering: a bitmap of the partitions that each member is recovering.
    """

    @cache  # many partitions have the same owners
    def availability(group: int, late: tuple[NodeId, ...]) -> Availability:
        current, target = view.owner_sets[group]
        if not JointQuorum.of(current, target, Level.QUORUM).is_met(reachable, late):
            return Availability.UNAVAILABLE
        is_full = all(each in reachable and each not in late for each in (*current, *target))
        return Availability.FULL if is_full else Availability.DEGRADED

    late: list[tuple[NodeId, ...]] = [()] * len(view.groups)
    for node, partitions in recovering.items():
        for partition in bits_of(partitions & ((1 << len(late)) - 1)):
            late[partition] += (node,)
    return tuple(map(availability, view.groups, late, strict=True))


def is_cut_off(without_quorum: int, partitions: int) -> bool:
    """Return whether this node cannot reach a quorum for most partitions."""
    return 2 * without_quorum > partitions

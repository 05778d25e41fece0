"""The decisions about the next ring: begin a change, finish it, cancel it; let a member return.

Each raises the epoch by one. Between begin and finish there are two tables of owners, the current
one and the target. An operation that needs a majority then needs one in both. A table is numbered
by the epoch that began it, and keeps its number if a change is cancelled. So a node that was
suspended can tell by the number alone whether its replicas are still valid.

`ring_consensus` explains which nodes may decide, and why two sides never both do.
"""

from collections.abc import Iterable

import attrs

from cluster.core.ring.ring_spec import InvalidRingError, RingMember, RingSpec
from cluster.core.types import NodeId


def begin(
    ring: RingSpec,
    target: Iterable[RingMember],
    *,
    removed: Iterable[NodeId] = (),
    loss: bool = False,
) -> RingSpec:
    """Begin a change: the ring with these members as its target.

    Args:
        ring: a stable ring.
        target: all members after the change.
        removed: members that are considered dead; the change does not wait for their replicas, nor
            for those of void members.
        loss: whether the loss of records that only they hold is accepted.

    Raises:
        InvalidRingError: a change is under way, or the result is no valid ring.
    """
    if ring.is_changing:
        raise InvalidRingError(f"the ring of epoch {ring.epoch} is changing already")
    void = ring.void
    dead = [each for each in removed if each not in void]
    placeholders = [each.owner_id for each in ring.members if each.is_void]
    return attrs.evolve(
        ring,
        epoch=ring.epoch + 1,
        founded=ring.lineage,
        target=tuple(target),
        removed=(*dead, *placeholders),
        loss=loss,
    )


def finish(ring: RingSpec) -> RingSpec:
    """Finish a change: the ring in which the target members own the partitions.

    Raises:
        InvalidRingError: no change is under way.
    """
    _check_changing(ring)
    return attrs.evolve(
        ring,
        epoch=ring.epoch + 1,
        members=ring.target,
        table_number=ring.epoch,
        target=(),
        removed=(),
        loss=False,
    )


def cancel(ring: RingSpec) -> RingSpec:
    """Cancel a change: the ring with the members from before it.

    Raises:
        InvalidRingError: no change is under way.
    """
    _check_changing(ring)
    return attrs.evolve(ring, epoch=ring.epoch + 1, target=(), removed=(), loss=False)


def reinstate(ring: RingSpec, node: NodeId, wall_ms: int) -> RingSpec:
    """Let a void member return: the ring in which it has the place of its placeholder.

    The table keeps its number, so the other owners keep their replicas and their votes. The member
    has none of that table, and recovers them.

    Raises:
        InvalidRingError: the member is not void, or a change is under way.
    """
    if ring.is_changing or node not in ring.void:
        raise InvalidRingError(f"{node} cannot return to the ring of epoch {ring.epoch}")
    members = [
        attrs.evolve(each, is_void=False, pause_from_ms=wall_ms) if each.id == node else each
        for each in ring.members
    ]
    return attrs.evolve(ring, epoch=ring.epoch + 1, members=members)


def _check_changing(ring: RingSpec) -> None:
    if not ring.is_changing:
        raise InvalidRingError(f"the ring of epoch {ring.epoch} is not changing")

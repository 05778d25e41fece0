"""The four ring transitions: begin, finish or cancel a change, and reinstate a void member.

Each raises the epoch by one. Between begin and finish there are two owner tables, the current one
and the target, and a majority operation needs a majority in both. A table is numbered by the epoch
that introduced it, and keeps its number if a change is cancelled. A node that was suspended can
therefore tell from the number alone whether its replicas are still valid.

`ring_consensus` explains which nodes may decide, and why two decisions never conflict.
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
    """Return the ring that begins a change to the `target` members.

    Args:
        ring: a stable ring.
        target: all members after the change.
        removed: members that are considered dead. The change does not wait for their replicas, or
            for those of void members.
        loss: whether it is acceptable to lose records that only those members hold.

    Raises:
        InvalidRingError: a change is in progress, or the resulting ring is invalid.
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
    """Return the ring that finishes a change, in which the target members own the partitions.

    Raises:
        InvalidRingError: no change is in progress.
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
    """Return the ring that cancels a change, keeping the current members.

    Raises:
        InvalidRingError: no change is in progress.
    """
    _check_changing(ring)
    return attrs.evolve(ring, epoch=ring.epoch + 1, target=(), removed=(), loss=False)


def reinstate(ring: RingSpec, node: NodeId, wall_ms: int) -> RingSpec:
    """Return the ring in which a void member replaces its placeholder.

    The table keeps its number, so the other owners keep their replicas and votes. The member has no
    replicas for that table, and recovers them.

    Raises:
        InvalidRingError: the member is not void, or a change is in progress.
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

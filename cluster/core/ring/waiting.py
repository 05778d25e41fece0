"""What a ring change or a void member waits for, and texts that explain it."""

from collections.abc import Sequence
from typing import Final

from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import NodeId

RETURN_PAUSE_S: Final = 600.0
"""A member that becomes void again within this time of its return stays void for as long. Each ring
makes purging begin again, which takes minutes."""

DISK_ADVICE: Final = "free space on the disk that holds --data-dir, or repair it"


def waiting_text(nodes: Sequence[NodeId], disks: Sequence[NodeId] = ()) -> str:
    """Name the unreachable nodes that the change waits for, or else those with such disks."""
    if nodes:
        return f"waits for {', '.join(nodes)}, which cannot be reached"
    return f"waits for the disk of {', '.join(disks)} to store the replicas"


def waiting_advice(nodes: Sequence[NodeId]) -> str:
    """Say what to do about these unreachable nodes; if there are none, about the disks."""
    if not nodes:
        return f"{DISK_ADVICE}, or cancel the ring change (hypercache cancel)"
    them = "it" if len(nodes) == 1 else "them"
    return (
        f"start {them} again, or cancel the ring change (hypercache cancel) and then replace or "
        f"remove {them}"
    )


def too_small_text(member: NodeId) -> str:
    """Say that a change needs a full undersized member, and what to do."""
    return (
        f"{member} has no room for its replicas, and the change cannot complete without them: "
        "start it with the --memory-max of the other nodes"
    )


def return_text(member: RingMember, wall_ms: int) -> str:
    """Say what a void member is waiting for."""
    if not is_in_pause(member, wall_ms):
        return "it rejoins once it can reach all members without timeouts and its disk keeps up"
    left_s = RETURN_PAUSE_S - (wall_ms - member.pause_from_ms) / 1000
    return (
        f"after repeated failures it waits another {left_s:.0f} s so that the other nodes can "
        "purge tombstones, unless they need it earlier"
    )


def is_in_pause(member: RingMember, wall_ms: int) -> bool:
    """Whether a member is within `RETURN_PAUSE_S` of its last return or relapse."""
    return abs(wall_ms - member.pause_from_ms) < RETURN_PAUSE_S * 1000


def void_text(member: NodeId) -> str:
    """Say for people what it means that a member is void."""
    return (
        f"the replicas of {member} are void, so that tombstones can be purged while it is away: "
        "its memory and disk no longer help if another node is lost, and it pulls all records "
        "again when it returns"
    )

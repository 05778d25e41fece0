"""Messages that explain what a ring change or a void member is waiting for."""

from collections.abc import Sequence
from typing import Final

from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import NodeId

RETURN_PAUSE_S: Final = 600.0
"""A member that becomes void again within this time of its return stays void for this long,
unless the other nodes need it earlier. Every new ring restarts purging, which takes minutes."""

STALLED_S: Final = 30.0
"""A ring change counts as stuck once no member has completed a partition for this long."""

STALLED_ADVICE: Final = (
    "see what the nodes wait for (hypercache status, and their logs), check --no-rebalance and "
    "--rebalance-rate, or cancel the ring change (hypercache cancel)"
)

DISK_ADVICE: Final = "fix the disk error that hypercache doctor reports"


def waiting_text(nodes: Sequence[NodeId], disks: Sequence[NodeId] = ()) -> str:
    """Describe the unreachable nodes that a change waits for or, if none, the slow disks."""
    if nodes:
        return f"waits for {', '.join(nodes)}, which cannot be reached"
    return f"waits for the disk of {', '.join(disks)} to store the replicas"


def rows_text(nodes: Sequence[NodeId]) -> str:
    """Describe the members that a change waits for because they lack rows."""
    return f"waits until the ordered databases of {', '.join(nodes)} have been copied"


def stalled_text(stalled_s: float) -> str:
    """Describe a change that has made no progress for this long; empty if it is not stuck."""
    return f"has made no progress for over {STALLED_S:g} s" if stalled_s >= STALLED_S else ""


def waiting_advice(nodes: Sequence[NodeId]) -> str:
    """Return advice for these unreachable nodes or, if there are none, for slow disks."""
    if not nodes:
        return f"{DISK_ADVICE}, or cancel the ring change (hypercache cancel)"
    them = "it" if len(nodes) == 1 else "them"
    return (
        f"start {them} again, or cancel the ring change (hypercache cancel) and then replace or "
        f"remove {them}"
    )


def too_small_text(member: NodeId) -> str:
    """Explain that a change is blocked by a full, undersized member, and what to do."""
    return (
        f"{member} has no room for its replicas, and the change cannot complete without them: "
        "start it with the --memory-max of the other nodes"
    )


def return_text(member: RingMember, wall_ms: int) -> str:
    """Explain what a void member is waiting for."""
    if not is_in_pause(member, wall_ms):
        return "it rejoins once it can reach all members without timeouts and its disk keeps up"
    left_s = RETURN_PAUSE_S - (wall_ms - member.pause_from_ms) / 1000
    return (
        f"after repeated failures it waits another {left_s:.0f} s so that the other nodes can "
        "purge tombstones, unless they need it earlier"
    )


def is_in_pause(member: RingMember, wall_ms: int) -> bool:
    """Return whether the member returned, or became void again, in the last `RETURN_PAUSE_S`."""
    return abs(wall_ms - member.pause_from_ms) < RETURN_PAUSE_S * 1000


def void_text(member: NodeId) -> str:
    """Explain to the operator what it means that a member is void."""
    return (
        f"the replicas of {member} are void, so that tombstones can be purged while it is away: "
        "its memory and disk no longer help if another node is lost, and it pulls all records "
        "again when it returns"
    )

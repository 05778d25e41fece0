"""Texts for people about a ring change that waits for unreachable nodes, disks or memory."""

from collections.abc import Sequence
from typing import Final

from cluster.core.values import NodeId

DISK_ADVICE: Final = "free space on the disk of --data-dir, or repair it"


def waiting_text(nodes: Sequence[NodeId], disks: Sequence[NodeId] = ()) -> str:
    """Name the unreachable nodes that the change waits for, or else those with such disks."""
    if nodes:
        return f"waits for {', '.join(nodes)}, which cannot be reached"
    return f"waits for the disk of {', '.join(disks)} to take the replicas"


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
        f"{member} has no room for its replicas, and the change could not end without them: start "
        "it with the --memory-max of the other nodes"
    )


def void_text(member: NodeId) -> str:
    """Say for people what it means that a member is void."""
    return (
        f"the replicas of {member} are void, so that markers of deleted keys can be purged while "
        "it is away: its memory and disk no longer help if another node is lost, and it pulls all "
        "records again when it returns"
    )

"""Checks whether a node can safely be restarted now, and lists the reasons if not.

A node without a disk loses all its data when it stops. That is harmless if, for each of its
partitions, a majority of the owners remain reachable and have complete replicas. `QUORUM`
operations then continue, every completed `QUORUM` write survives on one of those owners, and the
node can recover its replicas from them (`owners.voting_replicas`). The node must also have
delivered its hints.

Keys with one replica are lost when their owner stops, or are unavailable until it returns if it has
a disk. Keys with two replicas are unavailable at `QUORUM` while either owner is down.

Stopping a node during a ring change loses no additional data, but the change waits until the node
has returned and recovered its replicas. If possible, restart it after the change.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.waiting import return_text
from cluster.core.types import NodeId

ONLY_REPLICA: Final = "it holds the only copy of keys, which would be lost"
SAVED_REPLICA: Final = "it holds the only copy of keys, which are unavailable until it is back"
TWO_REPLICAS: Final = "keys have two copies, and are unavailable at QUORUM until it is back"
LASTING: Final = (ONLY_REPLICA, SAVED_REPLICA, TWO_REPLICAS)
"""Reasons that waiting cannot resolve. They are listed first."""


def obstacles(
    node: NodeId,
    view: RingView | None,
    reachable: set[NodeId],
    recovering: set[NodeId],
    hints: Mapping[NodeId, int],
    *,
    wall_ms: int = 0,
    without_room: frozenset[NodeId] = frozenset(),
    has_disk: bool = False,
    disk_failure: str = "",
) -> list[str]:
    """Return messages describing what would be unavailable, lost or delayed without this node.

    An empty list means that the node may stop.

    Args:
        node: the node to stop.
        view: the current ring; None if there is none, in which case nothing was ever written.
        reachable: the nodes that this node can reach.
        recovering: the nodes that are recovering any replica. They do not count as available.
        hints: the number of hints that the node holds for each peer.
        wall_ms: the wall clock, used to report how long a void member still has to wait.
        without_room: the undersized nodes that refuse new keys. They do not count either.
        has_disk: whether the node keeps its records on a disk.
        disk_failure: why the disk cannot save changes; empty if it works.
    """
    found = []
    if view is not None and view.member(node) is not None:
        found = _missing(node, view, reachable, recovering, without_room, wall_ms)
        if has_disk and found == [ONLY_REPLICA]:
            found = [SAVED_REPLICA]
        if view.is_changing and node not in view.removed:
            found.append(f"the ring is changing ({change_text(view)}), which would wait for it")
    if disk_failure:
        found.append(f"its last changes are not saved, and would be lost with it: {disk_failure}")
    if kept := [peer for peer, count in hints.items() if count]:
        found.append(f"it keeps hints for {_listed(kept)}")
    return found


def _missing(
    node: NodeId,
    view: RingView,
    reachable: set[NodeId],
    recovering: set[NodeId],
    without_room: frozenset[NodeId],
    wall_ms: int,
) -> list[str]:
    """List the reasons why the node's replicas are needed."""
    replicas = len(view.table.rows[0])
    if replicas == 1:
        return [ONLY_REPLICA]
    found = [TWO_REPLICAS] if replicas - 1 < view.quorum_size else []
    spare = replicas - 1 - view.quorum_size  # how many other owners may be unavailable
    names = {each.owner_id: each.id for each in view.members}
    unfit = {owner for owner in names if owner not in reachable or owner in recovering}
    unfit |= without_room.intersection(names)
    unfit.discard(node)
    if len(unfit) <= spare:
        return found  # fast path for the common case
    needed: set[NodeId] = set()
    for owners in view.table.group_sets:
        lacking = unfit.intersection(owners)
        if len(lacking) > spare and node in owners:
            needed.update(names[owner] for owner in lacking)
    if away := needed - reachable:
        found.append(f"{_listed(away)} cannot be reached")
    if small := needed & reachable & without_room:
        found.append(f"the memory of {_listed(small)} is too small to take its place")
    void = (needed & reachable & view.void) - without_room
    found += [
        f"{each.id} is void: {return_text(each, wall_ms)}"
        for each in view.members
        if each.id in void
    ]
    if awaited := (needed & reachable) - without_room - void:
        found.append(f"replicas are being recovered at {_listed(awaited)}")
    return found


def _listed(nodes: Iterable[NodeId]) -> str:
    return ", ".join(sorted(nodes))

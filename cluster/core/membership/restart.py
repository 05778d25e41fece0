"""Decides whether a node is safe to restart, and lists the reasons if not.

Definition: a node is safe to restart if, without it, a majority of the owners of each of its keys
and ordered databases could commit now. `status`, `drain` and the console all use `obstacles`.

Example: n1, n2 and n3 own a database, and the disk of n3 is full. Clients notice nothing, because
n1 and n2 commit. Neither of these is safe to restart, but n3 is.

A node without a disk loses all its data when it stops. With such a majority that is harmless: every
completed `QUORUM` write survives on one of them, and the node recovers its replicas from them
(`owners.voting_replicas`). The node must also have delivered its hints.

Stopping a node during a ring change loses no additional data, but the change waits until the node
has returned and recovered its replicas. If possible, restart it after the change.
"""

from collections.abc import Collection, Mapping
from itertools import combinations, permutations
from typing import Any, Final

import attrs

from cluster.core.reserved_keys import register_key
from cluster.core.ring.plan import change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_PREFIX, RingMember
from cluster.core.ring.waiting import return_text
from cluster.core.types import NodeId
from cluster.core.values import quorum

ONLY_REPLICA: Final = "it holds the only copy of keys, which would be lost"
SAVED_REPLICA: Final = "it holds the only copy of keys, which are unavailable until it is back"
TWO_REPLICAS: Final = "keys have two copies, and are unavailable at QUORUM until it is back"
LASTING: Final = (ONLY_REPLICA, SAVED_REPLICA, TWO_REPLICAS)
"""Reasons that waiting cannot resolve. They are listed first."""
NOT_ASKED: Final = "the other owners were not asked"
"""The reason in a local status, if the node knows of no obstacle itself; see `with_verdict`."""


@attrs.frozen
class OwnerFitness:
    """What keeps a ring member from committing. The texts name the member.

    Attributes:
        trouble: why it cannot commit anything; empty if it can.
        logs: by ordered database, why it cannot commit there.
        unreached: the nodes that it has no connection to.
        is_full: whether its disk has no room for writes that add data.
    """

    trouble: str = ""
    logs: Mapping[int, str] = attrs.field(factory=dict)
    unreached: frozenset[NodeId] = frozenset()
    is_full: bool = False


_FIT: Final = OwnerFitness()


def known_fitness(
    view: RingView,
    reachable: Collection[NodeId],
    recovering: Collection[NodeId],
    without_room: Collection[NodeId] = (),
    wall_ms: int = 0,
) -> dict[NodeId, OwnerFitness]:
    """Return the troubles of all members that a node knows of without asking them.

    Args:
        view: the current ring.
        reachable: the nodes that it can reach.
        recovering: the nodes that are recovering any replica.
        without_room: the undersized nodes that refuse new keys.
        wall_ms: the wall clock, used to report how long a void member still has to wait.
    """

    def trouble_of(member: RingMember) -> str:
        if member.id not in reachable:
            return f"{member.id} cannot be reached"
        if member.id in without_room:
            return f"the memory of {member.id} is too small to take its place"
        if member.is_void:
            return f"{member.id} is void: {return_text(member, wall_ms)}"
        return f"replicas are being recovered at {member.id}" if member.id in recovering else ""

    return {each.id: OwnerFitness(trouble_of(each)) for each in view.members}


def obstacles(
    node: NodeId,
    view: RingView | None,
    fitness: Mapping[NodeId, OwnerFitness],
    hints: Mapping[NodeId, int],
    *,
    has_disk: bool = False,
    disk_failure: str = "",
) -> list[str]:
    """Return messages describing what would be unavailable, lost or delayed without this node.

    An empty list means that the node may stop.

    Args:
        node: the node to stop.
        view: the current ring; None if there is none, in which case nothing was ever written.
        fitness: of each member of that ring.
        hints: the number of hints that the node holds for each peer.
        has_disk: whether the node keeps its records on a disk.
        disk_failure: why the disk cannot save changes. This matters only if the node is needed.
    """
    found = []
    if view is not None and view.member(node) is not None:
        found = _missing(node, view, fitness)
        if has_disk and found == [ONLY_REPLICA]:
            found = [SAVED_REPLICA]
        if found and disk_failure:
            found.append(
                f"its last changes are not saved, and would be lost with it: {disk_failure}"
            )
        if view.is_changing and node not in view.removed:
            found.append(f"the ring is changing ({change_text(view)}), which would wait for it")
    if kept := sorted(peer for peer, count in hints.items() if count):
        found.append(f"it keeps hints for {', '.join(kept)}")
    return found


def needed_members(view: RingView, fitness: Mapping[NodeId, OwnerFitness]) -> dict[NodeId, str]:
    """Return for each member why the others cannot do without it; empty if they can."""
    return {each.id: "; ".join(_missing(each.id, view, fitness)) for each in view.members}


def with_verdict(
    node: NodeId, status: dict[str, Any], needed: Mapping[NodeId, str]
) -> dict[str, Any]:
    """Complete a node's local status with the result of `needed_members`."""
    if node not in needed or status.get("unsafe_reason") not in ("", NOT_ASKED):
        return status
    return status | {"safe_to_restart": not needed[node], "unsafe_reason": needed[node]}


def _missing(node: NodeId, view: RingView, fitness: Mapping[NodeId, OwnerFitness]) -> list[str]:
    """List the reasons why the node's replicas are needed."""
    replicas = len(view.table.rows[0])
    if replicas == 1:
        return [ONLY_REPLICA]
    found = [TWO_REPLICAS] if replicas - 1 < view.quorum_size else []
    if all(each == _FIT for each in fitness.values()):
        return found  # fast path for the common case
    troubles = {name: each.trouble for name, each in fitness.items()}
    lacking = set[str]()
    for owners in view.table.group_sets:
        if node in owners:
            lacking |= _lacking(
                node, [x.removeprefix(VOID_PREFIX) for x in owners], fitness, troubles
            )
    for database in {number for each in fitness.values() for number in each.logs}:
        row = view.table.rows[view.partition_of(register_key(database))]
        if node in (keepers := [x.removeprefix(VOID_PREFIX) for x in row]):
            of_log = {x: troubles[x] or fitness[x].logs.get(database, "") for x in keepers}
            lacking |= _lacking(node, keepers, fitness, of_log)
    return found + sorted(lacking)


def _lacking(
    node: NodeId,
    owners: Collection[NodeId],
    fitness: Mapping[NodeId, OwnerFitness],
    troubles: Mapping[NodeId, str],
) -> set[str]:
    """Return why no majority of these owners could commit without the node; nothing if one can."""
    needed, others = quorum(len(owners)), [each for each in owners if each != node]
    able = [each for each in others if not troubles[each]]
    cuts = {(one, other) for one, other in permutations(able, 2) if other in fitness[one].unreached}
    if all(cuts.intersection(permutations(some, 2)) for some in combinations(able, needed)):
        unable = {troubles[each] for each in others if troubles[each]}
        return unable | {f"{one} cannot reach {other}" for one, other in cuts}
    full = [each for each in able if fitness[each].is_full]
    if len(able) - len(full) == needed - 1 and not fitness[node].is_full:
        # Only then does the restart make a difference: a full cluster has to restart nodes, too.
        return {f"the disk of {each} has no room for more data" for each in full}
    return set()

"""Computes the target of a requested ring change: the members after the change.

A request lists only node ids. The members are derived from it, the current ring and the node
reports. `plan` then decides whether the change may begin.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import count
from typing import TypeAlias

import attrs

from cluster.core.ring.host_zones import with_host_zones
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.types import NODE_ID_CHARS_MAX, CoreError, NodeId


class ChangeRefusedError(CoreError):
    """Raised for a change that is not possible as requested; the message says what to do."""


class NotNowError(ChangeRefusedError):
    """Raised for a change that cannot begin now, but may be possible later."""


@attrs.frozen(kw_only=True)
class ChangeRequest:
    """The parts of a requested change, which are applied together. Each node may appear once.

    Raises:
        ChangeRefusedError: the request lists no node, or lists one twice.
    """

    join: Collection[NodeId] = ()
    """Nodes that join the ring and get their share of the partitions."""

    leave: Collection[NodeId] = ()
    """Members that leave the ring and hand over their replicas."""

    remove: Collection[NodeId] = ()
    """Members that are permanently dead."""

    replace: Mapping[NodeId, NodeId] = attrs.field(factory=dict)
    """Maps each replaced member to the node that takes over its replicas."""

    weights: Mapping[NodeId, float | None] = attrs.field(factory=dict)
    """Maps members to their new weights. None means the member's configured weight and zone."""

    def __attrs_post_init__(self) -> None:
        named = [*self.join, *self.leave, *self.remove, *self.weights]
        named += [*self.replace, *self.replace.values()]
        if not named:
            raise ChangeRefusedError("nothing to change: name a node to join or leave")
        if twice := {each for each in named if named.count(each) > 1}:
            raise ChangeRefusedError(
                f"{listed(twice)}: named twice; a node can appear only once in a change"
            )


@attrs.frozen(kw_only=True)
class NodeReport:
    """The state of a node that may take part in a change."""

    running: RingMember
    """The node's address, and its configured weight and zone."""

    silent: str = ""
    """Why the node is unreachable; empty if it is reachable."""

    unfit: str = ""
    """Why the node cannot own partitions in this ring; empty if it can."""

    held_bytes: int = 0
    """Total size of the node's keys and records."""

    memory_bytes: int = 0
    """Memory used by those keys and records."""

    database_bytes: Mapping[int, int] = attrs.field(factory=dict)
    """Memory used by each ordered database that the node holds."""

    row_bytes_max: int = 0
    """How large its ordered databases may grow, by its limit or its machine; 0 if unknown."""

    memory_max_bytes: int = 0
    """The node's memory limit; 0 if it has none."""

    is_too_small: bool = False
    """Whether the node is undersized and has recently refused records."""

    is_recovering: bool = False
    """Whether any of the node's replicas cannot vote."""

    founds_alone: bool = False
    """Whether the node would create a one-node cluster if it restarted."""


Reports: TypeAlias = Mapping[NodeId, NodeReport]
"""A report for each known node, including nodes that own nothing."""


@attrs.frozen
class RingTarget:
    """The members after a change, and the nodes that join or leave. All are sorted by id."""

    members: tuple[RingMember, ...]
    joining: tuple[NodeId, ...]
    leaving: tuple[NodeId, ...]
    """Members that are leaving. They serve requests until the change finishes."""
    removed: tuple[NodeId, ...]
    """Dead members, for which the change does not wait."""


def listed(nodes: Iterable[NodeId]) -> str:
    """Format node ids as a sorted, comma-separated list."""
    return ", ".join(sorted(nodes))


def target_of(ring: RingSpec, request: ChangeRequest, reports: Reports) -> RingTarget:
    """Compute the members after a change.

    Raises:
        ChangeRefusedError: the request is invalid for one of the nodes.
        NotNowError: a required node is unreachable or unknown.
    """
    members = {each.id: each for each in ring.members}
    for each in (*request.leave, *request.remove, *request.replace, *request.weights):
        if each not in members:
            raise ChangeRefusedError(
                f"{each:.80} is not a member; the members are: {listed(members)}"
            )
    away = {each for each in members if each not in reports or reports[each].silent}
    if running := set(request.remove) - away:
        raise ChangeRefusedError(
            f"{listed(running)} is reachable, and data that only it holds would be lost: let it "
            f"leave (hypercache plan leave {min(running)}), or stop it first"
        )
    if lost := away.intersection(request.leave):
        raise NotNowError(
            f"{listed(lost)} cannot be reached, and a leaving node must hand over its replicas: "
            f"start it again, or remove it (hypercache plan remove {min(lost)})"
        )
    removed = set(request.remove) | away.intersection(request.replace)
    leaving = set(request.leave) | (set(request.replace) - away)
    kept = {each: members[each] for each in members if each not in removed | leaving}
    for each, weight in request.weights.items():
        kept[each] = _weighed(members[each], weight, reports)
    for old, new in request.replace.items():
        kept[new] = attrs.evolve(
            _joiner(new, members, reports), placement_id=members[old].placement_id
        )
    for new in sorted(request.join):
        joiner = _joiner(new, members, reports)
        kept[new] = attrs.evolve(joiner, placement_id=_free_placement_id(new, kept.values()))
    after = [kept[each] for each in sorted(kept)]
    return RingTarget(
        members=with_host_zones(after, ring.replication_factor, ring.members),
        joining=tuple(sorted({*request.join, *request.replace.values()})),
        leaving=tuple(sorted(leaving)),
        removed=tuple(sorted(removed)),
    )


def _joiner(node: NodeId, members: Collection[NodeId], reports: Reports) -> RingMember:
    """Return the member for a joining node, with its configured address, weight and zone."""
    report = reports.get(node)
    if node in members:
        raise ChangeRefusedError(
            f"{node} is a member already: restart a returning node under the same name, or give a "
            "new machine its own --node-id"
        )
    if report is None:
        raise NotNowError(
            f"{node:.80} is not known here: start it first, with --seed of a node of this cluster; "
            "if it runs, its log says why it was refused"
        )
    return report.running


def _weighed(member: RingMember, weight: float | None, reports: Reports) -> RingMember:
    """Return the member with a new weight, or with its configured weight and zone for None."""
    if weight is not None:
        return attrs.evolve(member, weight=weight)
    report = reports.get(member.id)
    if report is None or report.silent:
        raise NotNowError(f"{member.id} cannot be reached to report its weight: start it again")
    return attrs.evolve(member, weight=report.running.weight, zone=report.running.zone)


def _free_placement_id(node: NodeId, members: Iterable[RingMember]) -> NodeId:
    """Return a joining node's placement id: its own id, with a suffix if that is taken."""
    taken = {each.placement_id for each in members}
    if node not in taken:
        return node
    stem = node[: NODE_ID_CHARS_MAX - len("-999")]
    candidates = (f"{stem}-{number}" for number in count(2))
    return next(each for each in candidates if each not in taken)

"""Turns a requested ring change into its target: the members after the change.

A request names nodes. The members follow from it, the ring, and the reports about the nodes.
Whether the change may begin is decided afterwards, see `plan`.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import count
from typing import TypeAlias

import attrs

from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.types import NODE_ID_CHARS_MAX, CoreError, NodeId


class ChangeRefusedError(CoreError):
    """Raised for a change that is not possible as requested; the message says what to do."""


class NotNowError(ChangeRefusedError):
    """Raised for a change that cannot begin now, but may later."""


@attrs.frozen(kw_only=True)
class ChangeRequest:
    """The parts of a requested change, which happen together. Each node is named once.

    Raises:
        ChangeRefusedError: no node is named, or one is named twice.
    """

    join: Collection[NodeId] = ()
    """Nodes that join the ring and get their share of the partitions."""

    leave: Collection[NodeId] = ()
    """Members that leave the ring and hand over their replicas."""

    remove: Collection[NodeId] = ()
    """Members that are dead for good."""

    replace: Mapping[NodeId, NodeId] = attrs.field(factory=dict)
    """By member, the node that takes over its replicas."""

    weights: Mapping[NodeId, float | None] = attrs.field(factory=dict)
    """By member, its new weight. None stands for the weight and zone that it is configured with."""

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
    """Its address, and the weight and zone that it is configured with."""

    silent: str = ""
    """Why it is unreachable; empty if it is reachable."""

    unfit: str = ""
    """Why it cannot own a part of this ring; empty if it can."""

    held_bytes: int = 0
    """Bytes of the keys and records that it holds."""

    memory_bytes: int = 0
    """Bytes that these take in memory."""

    memory_max_bytes: int = 0
    """Most bytes that they may take in memory; 0 for no limit."""

    is_too_small: bool = False
    """Whether it is undersized, and has lately refused records."""

    is_recovering: bool = False
    """Whether some of its replicas have no vote."""


Reports: TypeAlias = Mapping[NodeId, NodeReport]
"""The report about each known node, including those that own nothing."""


@attrs.frozen
class RingTarget:
    """The members after a change, and those that join or leave by it; ids are sorted."""

    members: tuple[RingMember, ...]
    joining: tuple[NodeId, ...]
    leaving: tuple[NodeId, ...]
    """Members that leave; they serve requests until the change is finished."""
    removed: tuple[NodeId, ...]
    """Dead members, for which the change does not wait."""


def listed(nodes: Iterable[NodeId]) -> str:
    """Join the names of nodes for people, sorted."""
    return ", ".join(sorted(nodes))


def target_of(ring: RingSpec, request: ChangeRequest, reports: Reports) -> RingTarget:
    """Compute the members after a change.

    Raises:
        ChangeRefusedError: this is not possible with one of the nodes.
        NotNowError: a node that is needed is unreachable or unknown.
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
    return RingTarget(
        members=tuple(kept[each] for each in sorted(kept)),
        joining=tuple(sorted({*request.join, *request.replace.values()})),
        leaving=tuple(sorted(leaving)),
        removed=tuple(sorted(removed)),
    )


def _joiner(node: NodeId, members: Collection[NodeId], reports: Reports) -> RingMember:
    """Make a member of a joining node, with its configured address, weight and zone."""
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
    """Give a member a new weight; with None, the weight and zone that it is configured with."""
    if weight is not None:
        return attrs.evolve(member, weight=weight)
    report = reports.get(member.id)
    if report is None or report.silent:
        raise NotNowError(f"{member.id} cannot be reached to report its weight: start it again")
    return attrs.evolve(member, weight=report.running.weight, zone=report.running.zone)


def _free_placement_id(node: NodeId, members: Iterable[RingMember]) -> NodeId:
    """The placement id of a joining node: its id, unless another member has that one."""
    taken = {each.placement_id for each in members}
    if node not in taken:
        return node
    stem = node[: NODE_ID_CHARS_MAX - len("-999")]
    candidates = (f"{stem}-{number}" for number in count(2))
    return next(each for each in candidates if each not in taken)

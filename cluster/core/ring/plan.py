"""Plans a ring change before it begins, and decides whether it may begin.

A change that cannot finish, or that would lose acknowledged writes, is refused here. The error is
one line that says what to do, and nothing has changed. Two of these refusals only say that the
change has a price, and can be overruled.

Numbers of replicas are exact, since they follow from the two tables. Numbers of bytes are
estimates, since bytes are not counted by partition. But partitions are random samples of the keys,
so all have about the same size.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence

import attrs

from cluster.core.ring.change_request import (
    ChangeRefusedError,
    ChangeRequest,
    NodeReport,
    NotNowError,
    Reports,
    RingTarget,
    listed,
    target_of,
)
from cluster.core.ring.decisions import begin
from cluster.core.ring.placement.assign import moves
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import InvalidRingError, RingMember, RingSpec
from cluster.core.ring.waiting import too_small_text, waiting_advice, waiting_text
from cluster.core.slices import Steps
from cluster.core.types import NodeId
from cluster.core.values import quorum


@attrs.frozen(kw_only=True)
class NodeLoad:
    """The load of one node before and after the change."""

    node: NodeId
    replicas: int
    replicas_after: int
    primaries: int
    primaries_after: int
    receives: int
    """Replicas that it has to pull."""
    held_bytes: int
    """Bytes of the keys and records that it holds now."""
    held_bytes_after: int
    """About how many bytes it will hold."""


@attrs.frozen(kw_only=True)
class RingPlan:
    """A change that may begin as long as the ring has this `epoch`."""

    epoch: int
    text: str
    """A description of the change, for people."""
    target: RingTarget
    loss: bool
    """Whether writes may be lost in `lost_partitions`, which was accepted."""
    lost_partitions: int
    """Number of partitions with too few remaining owners to know all acknowledged writes."""
    moves: int
    """Number of replicas that have to be pulled by another node."""
    moves_least: int
    """Fewest replicas that would have to move for these loads, with any placement."""
    moved_bytes: int
    """About how many bytes these replicas have."""
    loads: tuple[NodeLoad, ...]
    """The load of each current or target member, sorted by id."""
    costs: tuple[str, ...]
    """The disadvantages that were accepted with `force`."""


def check_ready(ring: RingSpec, epoch: int | None = None, waits_for: Sequence[NodeId] = ()) -> None:
    """Refuse a plan for another ring, and any change while one is under way.

    Args:
        ring: the current ring.
        epoch: epoch of the ring that the plan was made for; None if it is being made now.
        waits_for: unreachable nodes that the change under way waits for.

    Raises:
        NotNowError: the change is refused.
    """
    if ring.is_changing and waits_for:
        raise NotNowError(
            f"another change is under way ({change_text(ring)}) and {waiting_text(waits_for)}: "
            f"{waiting_advice(waits_for)}"
        )
    if ring.is_changing:
        raise NotNowError(
            f"another change is under way ({change_text(ring)}): wait until it is finished "
            "(--wait), or end it: hypercache cancel"
        )
    if epoch not in (None, ring.epoch):
        raise NotNowError(
            f"the ring has changed since this was planned (epoch {epoch}, now {ring.epoch}): plan "
            "it again"
        )


def change_text(ring: RingSpec) -> str:
    """Describe for people what a changing ring changes: `n4 joins, n2 leaves`."""
    before = {node.id: node for node in ring.members}
    after = {node.id: node for node in ring.target}
    gone = sorted(before.keys() - after.keys())
    phrases = [f"{node} joins" for node in sorted(after.keys() - before.keys())]
    staying = sorted(after.keys() & before.keys())
    phrases += [
        f"{node} {'is removed' if before[node].owner_id in ring.removed else 'leaves'}"
        for node in gone
    ]
    phrases += [
        f"the replicas of {node} become void"
        if after[node].is_void
        else f"{node} gets replicas again"
        for node in staying
        if after[node].is_void != before[node].is_void
    ]
    phrases += [
        f"{node} gets weight {after[node].weight:g}"
        for node in staying
        if after[node].weight != before[node].weight
    ]
    return ", ".join(phrases) or "members stay, and own other parts"


def ring_spec_of(
    ring: RingSpec, request: ChangeRequest, reports: Reports
) -> tuple[RingSpec, RingTarget]:
    """The ring that this request would begin, and its target. `RingView` computes its tables.

    Raises:
        ChangeRefusedError: the request makes no sense; `NotNowError` if it is only too early.
    """
    check_ready(ring)
    try:
        target = target_of(ring, request, reports)
        _check_target(ring, request, target, reports)
        return begin(ring, target.members, removed=target.removed), target
    except InvalidRingError as error:
        raise ChangeRefusedError(str(error)) from None


def planning(
    changing: RingView,
    target: RingTarget,
    reports: Reports,
    *,
    accept_data_loss: bool = False,
    force: bool = False,
) -> Steps[RingPlan]:
    """Compute in slices what a change would do; refuse one whose price was not accepted.

    Args:
        changing: the ring that the change would begin, from `ring_spec_of`.
        target: the target that `ring_spec_of` returned.
        reports: reports about the nodes.
        accept_data_loss: whether acknowledged writes may be lost.
        force: whether fewer replicas, and evictions for lack of memory, are acceptable.

    Raises:
        ChangeRefusedError: the change has a price that was not accepted.
        NotNowError: it needs replicas for which a member has no room.
    """
    _check_room(changing, target, reports)
    lost = _lost_partitions(changing)
    if lost and not accept_data_loss:
        raise ChangeRefusedError(
            f"writes that only {listed(target.removed)} had may be lost in {lost} of "
            f"{changing.virtual_nodes} partitions: restart the dead nodes under the same names "
            "(then remove them one by one), or continue with the remaining data: "
            "--accept-data-loss"
        )
    yield
    loads = yield from _loads(changing, reports)
    yield
    costs = _costs(changing, loads, reports)
    if costs and not force:
        raise ChangeRefusedError(f"{'; '.join(costs)}; to proceed anyway, use --force")
    moved = sum(each.receives for each in loads)
    return RingPlan(
        epoch=changing.epoch - 1,
        text=change_text(changing),
        target=target,
        loss=bool(lost),
        lost_partitions=lost,
        moves=moved,
        moves_least=sum(max(0, each.replicas_after - each.replicas) for each in loads),
        moved_bytes=round(moved * _per_replica(changing, reports, _held_bytes)),
        loads=loads,
        costs=costs,
    )


def _check_target(
    ring: RingSpec, request: ChangeRequest, target: RingTarget, reports: Reports
) -> None:
    """Refuse a change that changes nothing, cannot be decided, or could not finish."""
    if not target.members:
        raise ChangeRefusedError(
            "no members would be left and all data would be lost; to shut down a cluster, stop "
            "its nodes"
        )
    if target.members == ring.members:
        raise ChangeRefusedError("nothing would change: the ring is already in that state")
    away = {member.id for member in ring.members if _silence(member, reports)}
    reachable = len(ring.members) - len(away)
    if reachable < quorum(len(ring.members)):
        raise NotNowError(
            f"a majority of the members has to agree, and of {len(ring.members)} only {reachable} "
            f"can be reached: start {listed(away)} again, on any machine, under the same name"
        )
    for member in target.members:
        if silence := _silence(member, reports):
            other_way = f"; {_giving_up(away, request)}" if member.id in away else ""
            raise NotNowError(
                f"{member.id} cannot be reached ({silence}), and the change cannot complete "
                f"without it: start it again{other_way}"
            )
        if member.is_void:
            raise NotNowError(
                f"{member.id} is void, and returns within ten minutes once its disk works and it "
                f"reaches all running members: wait for that, or let it leave: hypercache plan "
                f"leave {member.id} --commit"
            )
        if unfit := reports[member.id].unfit:
            raise ChangeRefusedError(f"{member.id} cannot own a part of this ring: {unfit}")


def _check_room(changing: RingView, target: RingTarget, reports: Reports) -> None:
    """Refuse a change for which a full undersized member would have to complete replicas."""
    for each in changing.members:
        report = reports.get(each.id)
        if report is None or not report.is_too_small or each.is_void:
            continue
        if report.is_recovering or _has_to_pull(changing, each.id):
            command = f"remove {each.id}"
            if target.joining:
                command = f"replace {each.id} --with {min(target.joining)}"
            raise NotNowError(
                f"{too_small_text(each.id)}; or stop it and remove it: hypercache plan {command} "
                "--commit"
            )


def _has_to_pull(changing: RingView, node: NodeId) -> bool:
    """Whether a node is a target owner of a partition whose owners change."""
    assert changing.target_table is not None, "a change has a target"
    rows = zip(changing.table.rows, changing.target_table.rows, strict=True)
    return any(node in after and set(before) != set(after) for before, after in rows)


def _giving_up(away: Collection[NodeId], request: ChangeRequest) -> str:
    """Name the command that gives up all absent members, since no change can keep one of them."""
    lost = sorted(away)
    subject, them = (f"{listed(away)} are", "them") if len(away) > 1 else ("it is", "it")
    if len(request.join) < len(away) and request.replace.keys().isdisjoint(away):
        removing = f"hypercache plan remove {' '.join(lost)} --commit"
        return f"if {subject} permanently lost, remove {them} first: {removing}"
    joining = iter(sorted(request.join))
    successors = [request.replace.get(each) or next(joining, "NEW_NODE") for each in lost]
    replacing = f"hypercache plan replace {' '.join(lost)} --with {' --with '.join(successors)}"
    return f"if {subject} permanently lost, replace {them}: {replacing} --commit"


def _silence(member: RingMember, reports: Reports) -> str:
    """Why a member is unreachable; empty if it is reachable."""
    report = reports.get(member.id)
    return "it is not known here" if report is None else report.silent


def _lost_partitions(changing: RingView) -> int:
    """Number of partitions whose remaining owners may lack writes that a majority has stored."""
    removed = set(changing.removed)
    if not removed:
        return 0
    return sum(
        partitions
        for holders, partitions in Counter(changing.holders).items()
        if len(removed.intersection(holders)) >= changing.quorum_size
    )


def _per_replica(
    changing: RingView, reports: Reports, amount_of: Callable[[NodeReport], int]
) -> float:
    """The amount for one replica, on average over the replicas of all reachable nodes."""
    replicas = changing.table.replicas()
    known = [each for each in replicas if each in reports and not reports[each].silent]
    amount = sum(amount_of(reports[each]) for each in known)
    return amount / max(1, sum(replicas[each] for each in known))


def _held_bytes(report: NodeReport) -> int:
    return report.held_bytes


def _memory_bytes(report: NodeReport) -> int:
    return report.memory_bytes


def _loads(changing: RingView, reports: Reports) -> Steps[tuple[NodeLoad, ...]]:
    before = changing.table
    after = changing.target_table
    assert after is not None, "a change has a target"
    replicas = before.replicas()
    replicas_after = after.replicas()
    yield
    primaries = before.primaries()
    primaries_after = after.primaries()
    yield
    received = Counter(move.to for move in moves(before, after))
    yield
    bytes_per_replica = _per_replica(changing, reports, _held_bytes)
    return tuple(
        NodeLoad(
            node=member.id,
            replicas=replicas.get(member.id, 0),
            replicas_after=replicas_after.get(member.id, 0),
            primaries=primaries.get(member.id, 0),
            primaries_after=primaries_after.get(member.id, 0),
            receives=received[member.id],
            held_bytes=reports[member.id].held_bytes if member.id in reports else 0,
            held_bytes_after=round(replicas_after.get(member.id, 0) * bytes_per_replica),
        )
        for member in changing.everyone()
    )


def _costs(changing: RingView, loads: tuple[NodeLoad, ...], reports: Reports) -> tuple[str, ...]:
    """The disadvantages of a change that is possible."""
    warnings = []
    replicas = min(changing.replication_factor, len(changing.members))
    replicas_after = min(changing.replication_factor, len(changing.target))
    if replicas_after < replicas:
        warnings.append(
            f"every key would have {replicas_after} instead of {replicas} replicas, as only "
            f"{replicas_after} members stay: let another node join first"
        )
    replica_bytes = _per_replica(changing, reports, _memory_bytes)
    for load in loads:
        limit = reports[load.node].memory_max_bytes if load.node in reports else 0
        needed = round(load.replicas_after * replica_bytes)
        if 0 < limit < needed and load.receives:
            warnings.append(
                f"{load.node} would need about {needed} bytes of memory, above its --memory-max of "
                f"{limit}, so that keys would be evicted: raise it first"
            )
    return tuple(warnings)

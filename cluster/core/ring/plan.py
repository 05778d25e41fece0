"""Plans a ring change, and decides whether it may begin.

A change that cannot finish, or that would lose acknowledged writes, is refused before anything
happens, with a one-line error that says what to do. Refusals that only warn about a cost can be
overridden: data loss with `accept_data_loss`, and fewer replicas or evictions with `force`.

Replica counts are exact, because they follow from the two tables. Byte counts are estimates,
because sizes are not tracked per partition. However, partitions are random samples of the keys, so
they all have about the same size. Ordered databases are not divided, so they are counted whole.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

import attrs

from cluster.core.reserved_keys import DATABASES, register_key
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
    """Number of replicas that the node has to pull."""
    held_bytes: int
    """Current size of the node's keys, records and ordered databases."""
    held_bytes_after: int
    """Estimated size after the change."""


@attrs.frozen(kw_only=True)
class RingPlan:
    """A change that may begin as long as the ring has this `epoch`."""

    epoch: int
    text: str
    """A human-readable description of the change."""
    target: RingTarget
    loss: bool
    """Whether the caller has accepted the loss of writes that only removed members have. This
    also covers owners that restart during the change."""
    lost_partitions: int
    """Number of partitions whose remaining owners may not have all acknowledged writes."""
    moves: int
    """Number of replicas that new owners have to pull."""
    moves_least: int
    """Minimum number of moves with which any placement could reach these loads."""
    moved_bytes: int
    """Estimated total size of the moved replicas and ordered databases."""
    loads: tuple[NodeLoad, ...]
    """The load of each current or target member, sorted by id."""
    costs: tuple[str, ...]
    """The warnings that were overridden with `force`."""


def check_ready(ring: RingSpec, epoch: int | None = None, waits_for: Sequence[NodeId] = ()) -> None:
    """Refuse a plan made for another ring, or any change while one is in progress.

    Args:
        ring: the current ring.
        epoch: the epoch that the plan was made for; None if it is being made now.
        waits_for: the unreachable nodes that the change in progress is waiting for.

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
    """Describe a ring's change in progress, such as `n4 joins, n2 leaves`."""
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
    """Return the ring that would begin this change, and its target, without computing tables.

    Raises:
        ChangeRefusedError: the request is invalid, or merely too early (`NotNowError`).
    """
    check_ready(ring)
    try:
        target = target_of(ring, request, reports)
        _check_target(ring, request, target, reports)
        _check_founders(ring, target, reports)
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
    """Compute a change's effects in slices, and refuse it unless its costs were accepted.

    Args:
        changing: the ring that would begin the change, from `ring_spec_of`.
        target: the target that `ring_spec_of` returned.
        reports: the node reports.
        accept_data_loss: whether acknowledged writes may be lost.
        force: whether fewer replicas, and evictions for lack of memory, are acceptable.

    Raises:
        ChangeRefusedError: the change has a cost that was not accepted.
        NotNowError: a member has no room for replicas that the change needs.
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
    recovering = [node for node, report in reports.items() if report.is_recovering]
    lost = _lost_partitions(changing, recovering)
    if lost and not accept_data_loss:
        raise NotNowError(
            f"{listed(recovering)} is recovering, and may need writes that only "
            f"{listed(target.removed)} had, in up to {lost} of {changing.virtual_nodes} "
            "partitions: wait for the recovery (--wait), restart the dead nodes under the same "
            "names, or continue with the remaining data: --accept-data-loss"
        )
    yield
    loads = yield from _loads(changing, reports)
    yield
    costs = _costs(changing, loads, reports)
    if costs and not force:
        raise ChangeRefusedError(f"{'; '.join(costs)}; to proceed anyway, use --force")
    moved = sum(each.receives for each in loads)
    moved_rows = sum(_rows_after(changing, each.node, reports).gained for each in loads)
    return RingPlan(
        epoch=changing.epoch - 1,
        text=change_text(changing),
        target=target,
        loss=accept_data_loss and bool(target.removed),
        lost_partitions=lost,
        moves=moved,
        moves_least=sum(max(0, each.replicas_after - each.replicas) for each in loads),
        moved_bytes=round(moved * _per_replica(changing, reports, _held_bytes)) + moved_rows,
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


def _check_founders(ring: RingSpec, target: RingTarget, reports: Reports) -> None:
    """Refuse to give peers to a node that would forget them in a restart, and then serve alone."""
    for node in (each.id for each in target.members if reports[each.id].founds_alone):
        problem = f"{node} has no --data-dir, and would serve alone after a restart"
        if node in target.joining:
            raise ChangeRefusedError(f"the join is refused, because {problem}: {_rejoin(node)}")
        if len(ring.members) == 1 and target.joining:
            advice = lone_founder_advice(node, min(target.joining))
            raise ChangeRefusedError(f"the join is refused, because {problem}: {advice}")


def lone_founder_advice(founder: NodeId, other: NodeId) -> str:
    """Return how to grow a one-node cluster that refuses joins."""
    return (
        f"run hypercache plan replace {founder} --with {other} --commit; then {_rejoin(founder)}; "
        "if you do not need the data, start all N nodes with --bootstrap-expect N instead"
    )


def _rejoin(founder: NodeId) -> str:
    return f"restart {founder} with --seed and --join, and without --bootstrap-expect 1"


def _check_room(changing: RingView, target: RingTarget, reports: Reports) -> None:
    """Refuse a change that needs a full, undersized member to pull replicas."""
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
    """Return whether a node is a target owner of any partition whose owners change."""
    assert changing.target_table is not None, "a change has a target"
    rows = zip(changing.table.rows, changing.target_table.rows, strict=True)
    return any(node in after and set(before) != set(after) for before, after in rows)


def _giving_up(away: Collection[NodeId], request: ChangeRequest) -> str:
    """Suggest a command to remove or replace all unreachable members, as none of them can stay."""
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
    """Return why a member is unreachable, or "" if it is reachable."""
    report = reports.get(member.id)
    return "it is not known here" if report is None else report.silent


def _lost_partitions(changing: RingView, recovering: Collection[NodeId] = ()) -> int:
    """Count the partitions in which only removed members may have a write that a majority stored.

    A `recovering` owner may have forgotten such a write.
    """
    removed = set(changing.removed)
    lacking = removed.union(recovering)
    return sum(
        partitions
        for holders, partitions in Counter(changing.holders).items()
        if not removed.isdisjoint(holders)
        and len(lacking.intersection(holders)) >= changing.quorum_size
    )


def _per_replica(
    changing: RingView, reports: Reports, amount_of: Callable[[NodeReport], int]
) -> float:
    """Return the average of `amount_of` per replica, across all reachable nodes."""
    replicas = changing.table.replicas()
    known = [each for each in replicas if each in reports and not reports[each].silent]
    amount = sum(amount_of(reports[each]) for each in known)
    return amount / max(1, sum(replicas[each] for each in known))


def _held_bytes(report: NodeReport) -> int:
    return report.held_bytes


def _bytes_with_rows(report: NodeReport) -> int:
    return report.held_bytes + sum(report.database_bytes.values())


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
            held_bytes=_bytes_with_rows(reports[member.id]) if member.id in reports else 0,
            held_bytes_after=round(replicas_after.get(member.id, 0) * bytes_per_replica)
            + _rows_after(changing, member.id, reports).total,
        )
        for member in changing.everyone()
    )


def _costs(changing: RingView, loads: tuple[NodeLoad, ...], reports: Reports) -> tuple[str, ...]:
    """Return warnings about a change that is possible but has drawbacks."""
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
        if load.node not in reports:
            continue
        report = reports[load.node]
        row_bytes, gained_bytes = _rows_after(changing, load.node, reports)
        needed = round(load.replicas_after * replica_bytes) + row_bytes
        if gained_bytes and 0 < report.row_bytes_max < row_bytes:
            warnings.append(
                f"{load.node} would need about {row_bytes} bytes of memory for ordered databases, "
                f"which each owner holds whole, but has room for {report.row_bytes_max}: give "
                "it more memory first"
            )
        elif 0 < report.memory_max_bytes < needed and load.receives:
            warnings.append(
                f"{load.node} would need about {needed} bytes of memory, above its --memory-max of "
                f"{report.memory_max_bytes}, so that keys would be evicted: raise it first"
            )
    return tuple(warnings)


class _RowBytes(NamedTuple):
    """The size of a node's ordered databases after a change, and of those that are new to it."""

    total: int
    gained: int


def _rows_after(changing: RingView, node: NodeId, reports: Reports) -> _RowBytes:
    assert changing.target_table is not None, "a change has a target"
    total = gained = 0
    for database in DATABASES:
        partition = changing.partition_of(register_key(database))
        if node in changing.target_table.rows[partition]:
            size_bytes = max(each.database_bytes.get(database, 0) for each in reports.values())
            total += size_bytes
            gained += size_bytes * (node not in changing.table.rows[partition])
    return _RowBytes(total, gained)

"""Formats the ring, its changes and plans as JSON-like bodies."""

from collections import Counter
from typing import Any, Final

from cattrs import Converter
from cattrs.gen import make_dict_unstructure_fn, override

from cluster.core.reserved_keys import DATABASES, register_key
from cluster.core.ring.placement.assign import Table
from cluster.core.ring.plan import NodeLoad, RingPlan, change_text
from cluster.core.ring.ring import RingView
from cluster.core.ring_keeper.change_driver import EndedChange
from cluster.services.messages.ring_keeper import RingStatus

ENDED_SHOWN_S: Final = 600.0

_load_body: Final = make_dict_unstructure_fn(
    NodeLoad,
    Converter(),
    node=override(rename="id"),
    replicas=override(rename="copies"),
    replicas_after=override(rename="copies_after"),
    held_bytes=override(rename="bytes"),
    held_bytes_after=override(rename="bytes_after"),
)


def ring_head(view: RingView | None) -> dict[str, Any]:
    """Epoch, digest and phase of the ring; epoch 0 if there is no ring."""
    if view is None:
        return {"epoch": 0, "digest": "", "phase": "none"}
    return {"epoch": view.epoch, "digest": f"{view.digest:016x}", "phase": view.phase}


def ring_body(status: RingStatus, key: bytes | None) -> dict[str, Any]:
    """The body of `ring`. With a key, it also has its partition and owners, the primary first.

    `lineage` is the digest of the bootstrapped ring from which this one came.
    """
    view = status.view
    change = _change_body(view, status) if view is not None and view.is_changing else None
    body = {**ring_head(view), "nodes": _shares(view), "change": change}
    if view is not None:
        body["lineage"] = f"{view.spec.lineage:016x}"
    if status.conflict:
        body["conflict"] = status.conflict
    if key is not None:
        body["partition"] = None if view is None else view.partition_of(key)
        body["owners"] = [] if view is None else [_names(view)[e] for e in view.owners_of(key)]
    return body


def partitions_body(status: RingStatus) -> dict[str, Any]:
    """The body of `partitions`: that of `ring`, and the owners of each partition.

    Owners are positions in `members`, the primary first. `target` has the owners after the change
    that is under way, or is None. `ordered` has the partition of each ordered database.
    """
    view = status.view
    body = ring_body(status, None)
    if view is None:
        return {**body, "members": [], "owners": [], "target": None}
    zones = {each.id: each.zone for each in (*view.members, *view.target)}
    position_by_id = {name: at for at, name in enumerate(zones)}
    position_by_owner = {owner: position_by_id[name] for owner, name in _names(view).items()}

    def numbered(table: Table) -> list[list[int]]:
        rows = {row: [position_by_owner[name] for name in row] for row in dict.fromkeys(table.rows)}
        return [rows[row] for row in table.rows]

    return {
        **body,
        "members": [{"id": name, "zone": zone} for name, zone in zones.items()],
        "owners": numbered(view.table),
        "ordered": {str(each): view.partition_of(register_key(each)) for each in DATABASES},
        "target": None if view.target_table is None else numbered(view.target_table),
    }


def _names(view: RingView) -> dict[str, str]:
    """The id of the member behind each owner: users see void members, not their placeholders."""
    return {each.owner_id: each.id for each in (*view.members, *view.target)}


def _change_body(view: RingView, status: RingStatus) -> dict[str, Any]:
    """The ring change and its progress: `change` in the body of `ring`.

    `partitions` includes replicas that stay and are only compared, and `moves` does not. A node
    reports one number for both kinds, so `moves_to_go` assumes that it compares first.
    """
    moving: Counter[str] = Counter()
    moves: Counter[str] = Counter()
    for group, partitions in Counter(view.groups).items():
        current, target = view.owner_sets[group]
        if current != target:
            owners = [each for each in target if each not in view.placeholders]
            moving.update(dict.fromkeys(owners, partitions))
            moves.update({each: partitions for each in owners if each not in current})
    left = {}
    for member in view.target:
        unsynced = status.unsynced.get(member.id)
        if unsynced is None or unsynced < 0:  # its progress is not known yet
            unsynced = moving[member.id]
        left[member.id] = unsynced
    moves_left = {each: min(to_go, moves[each]) for each, to_go in left.items()}
    before = {each.id for each in view.members}
    after = {each.id for each in view.target}
    removed = {_names(view)[each] for each in view.removed} - after
    return {
        "text": change_text(view),
        "join": sorted(after - before),
        "leave": sorted(before - after - removed),
        "remove": sorted(removed),
        "driver": status.driver,
        "waits_for": list(status.waits_for),
        "waits_for_disks": list(status.waits_for_disks),
        "waits_for_rows": list(status.waits_for_rows),
        "stalled_s": int(status.stalled_s),
        "partitions": moving.total(),
        "to_go": sum(left.values()),
        "moves": moves.total(),
        "moves_to_go": sum(moves_left.values()),
        "nodes": [
            {"id": each, "partitions": moving[each], "to_go": to_go}
            | {"moves": moves[each], "moves_to_go": moves_left[each]}
            for each, to_go in left.items()
        ],
    }


def ended_body(ended: EndedChange | None, now: float) -> dict[str, Any] | None:
    """The outcome of the last change; None if none has ended in the last ten minutes."""
    if ended is None or now - ended.at_s > ENDED_SHOWN_S:
        return None
    body = {"epoch": ended.ring.epoch, "text": change_text(ended.ring), "reason": ended.reason}
    return body | {"cancelled": ended.is_cancelled, "age_s": int(now - ended.at_s)}


def plan_body(plan: RingPlan, *, committed: bool) -> dict[str, Any]:
    """The body of `plan` and `change`."""
    return {
        "epoch": plan.epoch,
        "text": plan.text,
        "join": list(plan.target.joining),
        "leave": list(plan.target.leaving),
        "remove": list(plan.target.removed),
        "moves": plan.moves,
        "moves_least": plan.moves_least,
        "bytes": plan.moved_bytes,
        "lost_partitions": plan.lost_partitions,
        "costs": list(plan.costs),
        "nodes": list(map(_load_body, plan.loads)),
        "committed": committed,
    }


def _shares(view: RingView | None) -> list[dict[str, Any]]:
    if view is None:
        return []
    replicas = {member.owner_id: 0 for member in view.members}
    primaries = dict(replicas)
    for owners, partitions in Counter(view.table.rows).items():  # many partitions share owners
        primaries[owners[0]] += partitions
        for owner in owners:
            replicas[owner] += partitions
    return [
        {
            "id": each.id,
            "copies": replicas[each.owner_id],
            "primaries": primaries[each.owner_id],
            "weight": each.weight,
            "void": each.is_void,
        }
        for each in view.members
    ]

"""Finds out from the reports of the ring members which of them could commit; see `restart`."""

from collections.abc import Mapping
from typing import Any, Final

import trio

from cluster.client.control.answers import ask_any_release
from cluster.core.membership.restart import OwnerFitness
from cluster.core.reserved_keys import database_label
from cluster.core.ring.ring import RingView
from cluster.core.types import NodeId
from cluster.errors import ClusterError
from cluster.gateway.topics import NUMBER_MAX
from cluster.management.control.forwarding import ask_member
from cluster.management.control.node_reports import silence_text
from cluster.services.messages.peers import STATE_ALIVE, Members
from cluster.services.node_context import NodeContext

LAG_S_MAX: Final = 1.0
"""An owner that is further behind its leader could not take part in the next commit."""

type _Body = Mapping[str, Any]


async def ask_fitness(
    node: NodeContext,
    view: RingView,
    members: Members,
    known: Mapping[NodeId, OwnerFitness],
    own_status: _Body,
    timeout_s: float,
) -> dict[NodeId, OwnerFitness]:
    """Ask the members without a `known` trouble to write to their disks, and for their reports."""
    reports: dict[NodeId, _Body] = {node.node_id: {"status": own_status}}
    failed = dict[NodeId, OwnerFitness]()

    async def ask(member: NodeId, address: str) -> None:
        def report(**more: int) -> Any:
            arguments = {"after": NUMBER_MAX, **more}
            return ask_member(node, member, address, "report", arguments, timeout_s)

        try:
            reports[member] = await ask_any_release(report, sync=1)
        except ClusterError as error:
            failed[member] = OwnerFitness(f"{member}: {silence_text(error)}")

    async with trio.open_nursery() as nursery:
        for each in members:
            if each.id != node.node_id and each.id in known and not known[each.id].trouble:
                nursery.start_soon(ask, each.id, each.address)
    troubled = {name: each for name, each in known.items() if each.trouble and name not in reports}
    return reported_fitness(view, reports) | troubled | failed


def reported_fitness(view: RingView, reports: Mapping[NodeId, _Body]) -> dict[NodeId, OwnerFitness]:
    """Return the fitness of all members, given the answers of some nodes to `report`."""
    logs = {
        name: {x["database"]: x for x in each["status"].get("logs", ())}
        for name, each in reports.items()
    }
    databases = {number for held in logs.values() for number, log in held.items() if log["commits"]}
    by_database = {
        n: {name: held[n] for name, held in logs.items() if n in held} for n in databases
    }
    found = {each.id: OwnerFitness(f"{each.id} does not answer") for each in view.members}
    for name in found.keys() & reports.keys():
        status, members = reports[name]["status"], reports[name].get("members", {})
        found[name] = OwnerFitness(
            trouble=_trouble(name, status, view.epoch),
            logs={
                database: f"database {database_label(database)} {why} at {name}"
                for database, held in by_database.items()
                if (why := _log_trouble(name, held))
            },
            unreached=frozenset(
                x["id"] for x in members.get("members", ()) if x["state"] != STATE_ALIVE
            ),
            is_full=bool((status.get("disk") or {}).get("is_full")),
        )
    return found


def _trouble(name: NodeId, status: _Body, epoch: int) -> str:
    """Why a node cannot commit anything; empty if it can."""
    if status["ending"]:
        return f"{name} is shutting down, too"
    if stalled := status.get("unanswered"):
        return f"{name}: no answer from its actor {', '.join(stalled)}"
    if not status["ready"]:
        return f"{name} is not ready: {status['reason']}"
    if status["ring"]["epoch"] != epoch:
        return f"{name} uses another ring"
    if status["too_small"]:
        return f"the memory of {name} is too small to take its place"
    if (disk := status["disk"]) and (disk["trouble"] or disk["failure"]):
        return f"{name} cannot save writes: {disk['failure'] or disk['trouble']}"
    return ""


def _log_trouble(name: NodeId, logs: Mapping[NodeId, _Body]) -> str:
    """Why a node cannot commit in a database, given what each node reports about that."""
    running = {
        node: log for node, log in logs.items() if log["commits"] and not log.get("is_halted")
    }
    if name not in running:
        return "is incomplete or stopped"
    if failure := logs[name]["disk_failure"]:
        return f"cannot be saved ({failure})"
    latest = max(
        running, key=lambda x: (logs[x]["term"], logs[x]["leader"] == x, logs[x]["commits"])
    )
    # The reports are from slightly different moments. Reaching the earliest of them is enough.
    complete = running.keys() & {latest, *logs[latest]["in_sync"]}
    if logs[name]["commits"] >= min(logs[each]["commits"] for each in complete):
        return ""
    lags = (x for x in logs[latest]["lags"] if x["node"] == name and x["entries"] is not None)
    return "" if any(each["seconds"] <= LAG_S_MAX for each in lags) else "is behind"

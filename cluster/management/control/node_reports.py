"""Gathers reports about the nodes that take part in a ring change.

This node knows itself which of them are reachable. Their status tells how much data they hold, and
whether their release can own partitions of this ring.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Any, Final

import attrs
import trio

from cluster.core.ring.change_request import NodeReport
from cluster.core.ring.placement.limits import PLACEMENT_VERSION
from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import NodeId
from cluster.errors import ClusterError, Timeout
from cluster.management.control.forwarding import local_status
from cluster.services.asking import ask
from cluster.services.messages.peers import STATE_ALIVE, GetMembers, GetUnreachable
from cluster.services.node_context import NodeContext

ANSWER_SHARE: Final = 0.75
"""The share of a request's timeout that other nodes get. The rest is for naming a silent one."""
SLOW_ADVICE: Final = " (if it is busy or distant, raise --timeout)"


async def reports_of(
    node: NodeContext,
    wanted: Collection[NodeId],
    own_status: Callable[[float], Awaitable[Mapping[str, Any]]],
    timeout_s: float,
) -> dict[NodeId, NodeReport]:
    """Gather a report about each of these nodes. Nodes that were never connected are left out.

    Args:
        node: this node.
        wanted: ids of the nodes.
        own_status: returns this node's `status` body within the given seconds.
        timeout_s: longest time for everything.
    """
    members = await ask(node.refs.peers, GetMembers(), timeout_s)
    reasons = {
        each.address: each.reason
        for each in await ask(node.refs.peers, GetUnreachable(), timeout_s)
    }
    reports: dict[NodeId, NodeReport] = {}
    for member in members:
        if member.id not in wanted:
            continue
        why_silent = ""
        if member.state != STATE_ALIVE:
            why_silent = reasons.get(member.address, f"{node.node_id} sees it as {member.state}")
        running = RingMember(member.id, member.address, member.weight, member.zone)
        reports[member.id] = NodeReport(running=running, silent=why_silent)
    reachable = [node_id for node_id, report in reports.items() if not report.silent]
    limit_s = ANSWER_SHARE * timeout_s

    async def ask_one(each: NodeId) -> None:
        address = reports[each].running.address
        try:
            if each == node.node_id:
                status = await own_status(timeout_s)
            else:
                status = await local_status(node, each, address, limit_s)
        except ClusterError as error:
            reports[each] = attrs.evolve(reports[each], silent=silence_text(error))
        else:
            reports[each] = _with_status(reports[each], status)

    async with trio.open_nursery() as nursery:
        for each in reachable:
            nursery.start_soon(ask_one, each)
    return reports


def silence_text(error: ClusterError) -> str:
    """Explain why a member that counts as alive has not answered."""
    return f"{error}{SLOW_ADVICE}" if isinstance(error, Timeout) else str(error)


def _with_status(report: NodeReport, status: Mapping[str, Any]) -> NodeReport:
    """Add the node's own status to a report."""
    unfit = ""
    if status["placement"] != PLACEMENT_VERSION:
        unfit = f"release {status['release']} places keys differently; use one release everywhere"
    return attrs.evolve(
        report,
        unfit=unfit,
        held_bytes=status["bytes"],
        memory_bytes=status["memory_bytes"] - status["row_bytes"],
        database_bytes={x["database"]: x["row_bytes"] for x in status["logs"]},
        row_bytes_max=status["row_bytes_max"] or status["memory_size"],
        memory_max_bytes=status["memory_max"],
        is_too_small=status["too_small"],
        is_recovering=bool(status["warming"]),
        founds_alone=status["founds_alone"],
    )

"""The queues of the ordered databases, as a control topic and as metrics.

Each database is reported by one node: its leader or, while it has none, an owner of its register.
"""

from typing import Any, Final

import trio

from cluster.core.identity.identity import Identity, Scope
from cluster.core.reserved_keys import database_label
from cluster.core.telemetry.metrics import AnyFamily, Gauge, MetricFamily, Registry
from cluster.core.telemetry.prometheus_text import render_prometheus
from cluster.errors import ClusterError
from cluster.gateway.arguments import Arguments
from cluster.gateway.bodies import text_or_b64
from cluster.gateway.topics import ROWS_DEFAULT, ROWS_MAX
from cluster.redis.core.ordered.leading.queues import DatabaseQueues
from cluster.redis.core.ordered.pieces import name_of
from cluster.redis.messages import GetQueues, ordered_ref
from cluster.redis.topics.reading import seen_by
from cluster.services.asking import ask
from cluster.services.messages.replicator import GetReplicatorStatistics
from cluster.services.node_context import NodeContext

NAMED_MAX: Final = 20
"""Queues of a database that have series of their own."""
SCRAPE_S: Final = 1.0
"""How long the other metrics wait for those of queues."""


async def reported_by(node: NodeContext, timeout_s: float) -> list[DatabaseQueues]:
    """The databases that a node reports; raises `ClusterError`."""
    until = trio.current_time() + timeout_s
    held = await ask(node.refs.replicator, GetReplicatorStatistics(), timeout_s)
    request = GetQueues(has_records=bool(held["records_reserved"]))
    return await ask(ordered_ref(node), request, until - trio.current_time())


async def queues_topic(node: NodeContext, given: Arguments, timeout_s: float) -> Any:
    """The longest `queues` of the databases that this node reports. `gaps`: why some may lack."""
    limit = given.whole("limit", ROWS_DEFAULT, 1, ROWS_MAX)
    found = await reported_by(node, timeout_s)
    rows = list[dict[str, Any]]()
    for report in found:
        is_visible = seen_by(given.asker, report.database, b"")
        visible = [queue for queue in report.queues if is_visible(queue.key)]
        rows += [
            {
                "key": text_or_b64(name_of(report.database, queue.key)),
                "type": queue.type,
                "length": queue.length,
                "growth_per_s": round(queue.growth_per_s, 2),
                "waiting": queue.waiting,
                "leader": node.node_id if report.has_leader else None,
            }
            for queue in visible[:limit]
        ]
    rows.sort(key=lambda row: -row["length"])
    gaps = [f"database {database_label(each.database)}: {each.gap}" for each in found if each.gap]
    return {"node": node.node_id, "queues": rows[:limit], "gaps": gaps}


def queue_families(registry: Registry) -> list[MetricFamily[Gauge]]:
    """Register the metrics of queues. They get series only for a scrape, since labels name keys."""
    labels = "database", "queue"
    return [
        registry.gauge(f"hypercache_dist_queue_{name}", f"{text}. Only at /metrics.", names)
        for name, text, names in (
            ("length", "Members of a list, sorted set or stream of an ordered database", labels),
            ("waiting", "Clients on all nodes that are blocked waiting for this queue", labels),
            ("leader", "1: this node leads the database; 0: it cannot reach a leader", labels[:1]),
        )
    ]


async def scrape(node: NodeContext, asker: Identity, *instead: AnyFamily) -> str:
    """All metrics as text. Queues without a series of their own add up under an empty name.

    The families of `instead` replace those of the node that have their names.
    """
    lengths, waiting, leader = families = queue_families(Registry())
    try:
        found = await reported_by(node, SCRAPE_S)
    except ClusterError as error:
        return f"{render_prometheus(node.registry, instead)}# no queues: {type(error).__name__}\n"
    for each in found:
        database, sees = str(each.database), seen_by(asker, each.database, b"")
        # Sorted sets that nobody waits for are mostly rankings or indexes, and come last.
        queues = sorted(each.queues, key=lambda it: it.type == "sorted-set" and not it.waiting)
        seen = [queue.key for queue in queues if Scope.READ in asker.scopes and sees(queue.key)]
        names = {key: key.decode(errors="backslashreplace") for key in seen[:NAMED_MAX]}
        if each.queues or each.has_leader or not each.gap:  # else it may never have been used
            leader.labels(database).set(int(each.has_leader))
        for queue in each.queues:
            lengths.labels(database, names.get(queue.key, "")).add(queue.length)
            waiting.labels(database, names.get(queue.key, "")).add(queue.waiting)
    return render_prometheus(node.registry, (*families, *instead))

"""The metrics of nodes, to check the names that alerts, dashboards and pages use."""

from functools import cache

from actors.testing import run_virtual
from cluster.management.http.server.server import CONNECTIONS_TOTAL
from cluster.net.tls.certificates import EXPIRY
from cluster.net.tls.plain_connections import PLAIN_HOSTS
from cluster.process.cpu_time import BUSY_SECONDS, CPU_SECONDS
from cluster.process.descriptors import CONNECTIONS_MAX
from cluster.process.gc_pauses import PAUSE_MAX
from cluster.process.loop_steps import STEP_CPU, STEP_CPU_MAX, STEP_MAX
from cluster.process.memory import CONTAINER_BYTES, RESIDENT_BYTES
from cluster.process.output import DROPPED
from cluster.process.trace_recording import TRACE_FAILURES
from cluster.redis.port.actor import ENDED_TOTAL
from cluster.redis.port.records.local_requests import SLOW_TOTAL
from cluster.redis.port.records.own_replica import OWN_READS_TOTAL
from cluster.redis.port.reports.activity import COMMANDS_TOTAL
from cluster.redis.port.transactions.execution import TRANSACTIONS_TOTAL
from tests.cluster.kit.memory_cluster import memory_cluster

OF_PROCESSES = {
    **dict.fromkeys((PAUSE_MAX, STEP_CPU_MAX, STEP_MAX, EXPIRY, PLAIN_HOSTS), ("gauge", ())),
    **dict.fromkeys((CONNECTIONS_TOTAL, ENDED_TOTAL, OWN_READS_TOTAL), ("counter", ("outcome",))),
    **dict.fromkeys((TRACE_FAILURES, SLOW_TOTAL, CPU_SECONDS, BUSY_SECONDS), ("counter", ())),
    **dict.fromkeys((RESIDENT_BYTES, CONTAINER_BYTES), ("gauge", ())),
    COMMANDS_TOTAL: ("counter", ()),
    STEP_CPU: ("histogram", ()),
    CONNECTIONS_MAX: ("gauge", ("kind",)),
    DROPPED: ("counter", ("stream",)),
    TRANSACTIONS_TOTAL: ("counter", ("scope", "outcome")),
}
"""Simulated nodes lack these: they share a process, and have no ports for HTTP and Redis."""


@cache
def metrics_of_nodes():
    """Return the type and the label names of each metric, by name."""

    async def families():
        async with memory_cluster(1, data_dir="disk") as cluster:
            return cluster[cluster.names[0]].node.registry.families()

    found = run_virtual(families)
    return {each.name: (each.kind, each.label_names) for each in found} | OF_PROCESSES

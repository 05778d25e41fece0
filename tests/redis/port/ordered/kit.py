"""Connections to database 16 of a simulated cluster."""

from contextlib import asynccontextmanager, contextmanager, nullcontext
from unittest.mock import patch

from chaos.simulated.watch import behaviour_of
from cluster.redis.core.ordered.databases import OrderedDatabases
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.ordered.actor import OrderedActor
from cluster.redis.ordered.log_reports import LogReports
from tests.core.log.kit.wake_ups import run_and_check
from tests.redis.port.ports import ports, say


@asynccontextmanager
async def ordered(nodes=3, *, may_halt=False, **options):
    """Yield a cluster, and a function that connects to database 16 at a node."""
    async with ports(nodes, **options) as (cluster, connect):

        async def selected(node, database=16):
            link = await connect(node)
            assert await say(link, f"SELECT {database}") == "OK"
            return link

        with no_lost_wake_ups(), nullcontext() if may_halt else no_halts():
            yield cluster, selected


@contextmanager
def no_halts():
    """Check that no log fails an assertion. The other owners would hide that from clients."""
    with patch.object(
        LogReports, "record_halt", autospec=True, side_effect=LogReports.record_halt
    ) as halts:
        yield
    assert not halts.called, halts.call_args_list


@contextmanager
def no_lost_wake_ups():
    """Check each run of the databases. A failure there would only restart their actor."""
    failures = []

    def run(core, real=OrderedDatabases.run):
        try:
            return run_and_check(core, real)
        except AssertionError as failure:
            failures.append(failure)
            raise

    with patch.object(OrderedDatabases, "run", run):
        yield
    assert not failures, failures


async def ask(link, *words):
    """Send one command whose words may have blanks."""
    return (await link.ask([words], 60))[0]


def counted(cluster, name, *labels, nodes=()):
    """The sum of a metric of ordered databases."""
    registries = [cluster[node].node.registry for node in nodes or cluster.names]
    return sum(
        each.find(f"hypercache_dist_ordered_{name}").labels(*labels).value for each in registries
    )


def actor_of(cluster, name):
    return behaviour_of(cluster[name], "ordered", OrderedActor)


def log_at(cluster, name):
    """A node's copy of database 16."""
    return actor_of(cluster, name)._logs[16]


def leaders(cluster, *nodes):
    return [name for name in nodes or cluster.names if counted(cluster, "led", nodes=[name])]


def members(cluster):
    """The in-sync owners of database 16."""
    (leader,) = leaders(cluster)
    return actor_of(cluster, leader)._core.replicas[16].members


def roles(cluster):
    """The owners of database 16, and the other nodes."""
    owners = actor_of(cluster, "n1")._owners_of(16).current
    return owners, [name for name in cluster.names if name not in owners]


def rows_at(cluster, name):
    return [*Rows(log_at(cluster, name).table).scan(b"", b"\xff")]

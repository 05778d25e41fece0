"""The real Redis ports of a simulated cluster."""

from contextlib import AsyncExitStack, asynccontextmanager

from chaos.clients.redis.link import RedisLink
from cluster.services.asking import ask
from cluster.services.messages.replicator import GetReplicatorStatistics
from tests.cluster.kit.memory_cluster import generator, memory_cluster


@asynccontextmanager
async def ports(nodes=3, **options):
    """Yield a cluster, and a function that connects a host to a node."""
    async with (
        memory_cluster(nodes, resp="0.0.0.0:6379", **options) as cluster,
        AsyncExitStack() as stack,
    ):
        hosts = {}

        async def connect(node, host="c1"):
            hosts[host] = hosts.get(host) or cluster.network.transport(host)
            link = RedisLink(hosts[host], tuple, generator(1))
            await link.open(node)
            stack.push_async_callback(link.close)
            return link

        yield cluster, connect


async def say(link, *lines):
    """Send commands as a pipeline, and return the last answer."""
    return (await link.ask([line.split() for line in lines], 60))[-1]


async def requests_at(cluster, *names):
    """Return how many requests these nodes have coordinated; by default, all nodes."""
    total = 0
    for name in names or cluster.names:
        node = cluster[name].node._wiring.node
        total += (await ask(node.refs.replicator, GetReplicatorStatistics(), 5.0))["requests"]
    return total


async def key_with(cluster, is_wanted):
    """Return a key for whose list of owners a function holds."""
    for number in range(1000):
        if is_wanted((await cluster.ask("n1", "ring", key=f"k{number}"))["owners"]):
            return f"k{number}"
    raise AssertionError("there is no such key")

"""Copies of a client's memory. Two simulated clients are such while they draw the same numbers."""

import random
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PORT
from cluster.client import connect
from cluster.errors import Contended, Timeout
from tests.cluster.kit.memory_cluster import memory_cluster

HOSTS = ("a", "b")


@asynccontextmanager
async def copies(cluster, **options):
    """Provide two clients in the same state, whose machines have different entropy from now on."""
    async with AsyncExitStack() as stack:
        caches = []
        for host in HOSTS:
            source = random.Random(0)
            environment = cluster._environment("snapshot", host)
            environment.entropy = source.randbytes
            client = connect(f"n1:{PORT}", environment=environment, required=False, **options)
            caches.append(await stack.enter_async_context(client))
            source.seed(host)
        assert len({cache._driver.core.session_id for cache in caches}) == 1
        yield caches


@virtual()
@pytest.mark.parametrize("direct", [False, True])
async def test_copies_without_connections_have_their_own_sessions_and_locks(direct):
    async with memory_cluster(3) as cluster:
        faults = cluster.network.faults.partition(HOSTS, cluster.names)
        async with copies(cluster, direct=direct) as (one, other):
            for fault in faults:
                fault.stop()
            await trio.sleep(5)
            for value, cache in enumerate((one, other, one, other)):
                await cache.set("key", value)
                assert await cache.get("key") == value
            assert one.statistics().handed_over == 0
            async with one.lock("lock"):
                with pytest.raises(Contended):
                    async with other.lock("lock", timeout=0.5):
                        pass


@virtual()
async def test_a_copy_whose_connection_seemed_open_never_gets_the_outcome_of_another():
    async def write_into_dead_connection(cache, value):
        connections = cache._driver._connections
        cluster.clock.call_later(0.0001, lambda: connections._end(f"n1:{PORT}", "reset"))
        cluster.clock.call_later(0.0002, cache._driver._wake)
        lost = cluster.network.faults.drop(HOSTS, ["n1"], 1.0, message="Write")
        cluster.clock.call_later(0.0003, lost.stop)
        await cache.set("key", value)

    async with memory_cluster(1) as cluster, copies(cluster) as (one, other):
        await write_into_dead_connection(one, "one")
        with pytest.raises(Timeout, match="a copy of this process"):
            await write_into_dead_connection(other, "other")
        await other.set("key", "again")
        assert await one.get("key") == "again"
        assert one._driver.core.session_id != other._driver.core.session_id

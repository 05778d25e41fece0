"""Copies of a client's memory. Two simulated clients with the same random seed stand for them."""

import asyncio
import random
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PORT
from cluster import local
from cluster.client import asyncio as on_asyncio
from cluster.client import connect
from cluster.core.membership import tickets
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


@pytest.mark.slow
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


def kill_connection(cluster, cache):
    """Let a connection seem open, and be reset by the next frame."""
    connections = cache._driver._connections
    cluster.clock.call_later(0.0001, lambda: connections._end(f"n1:{PORT}", "reset"))
    cluster.clock.call_later(0.0002, cache._driver._wake)
    lost = cluster.network.faults.drop(HOSTS, ["n1"], 1.0)
    cluster.clock.call_later(0.00005, lost.stop)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("codec", ["msgpack", "json"])
@pytest.mark.parametrize("dead", ["first", "second", "first and second"])
async def test_a_copy_with_a_connection_never_gets_the_outcome_of_an_equal_write(dead, codec):
    async with memory_cluster(1) as cluster, copies(cluster, codec=codec) as (first, second):
        if "first" in dead:
            kill_connection(cluster, first)
        assert await first.incr("count") == 1
        if "second" in dead:
            kill_connection(cluster, second)
        with pytest.raises(Timeout, match="a copy of this process"):
            await second.incr("count")
        assert await second.incr("count") == 2
        assert await first.incr("count") == 3
        assert first.statistics().resent_writes == ("first" in dead)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("direct", [False, True])
async def test_a_copy_repeats_its_reads_in_a_new_session(direct):
    async with memory_cluster(1) as cluster, copies(cluster, direct=direct) as (original, copy):
        await original.set("key", 1)
        kill_connection(cluster, copy)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail_to_count, copy)
            assert await copy.get("key") == 1


async def fail_to_count(cache):
    with pytest.raises(Timeout, match="a copy of this process"):
        await cache.incr("count")


@pytest.mark.slow
@virtual()
async def test_a_copy_is_noticed_after_a_crash_of_the_front_door():
    async with memory_cluster(1) as cluster, copies(cluster) as (original, copy):
        assert await original.incr("count") == 1
        kill_connection(cluster, copy)
        cluster.clock.call_later(0.001, lambda: cluster["n1"].crash("front_door"))
        await fail_to_count(copy)


@virtual()
async def test_a_client_whose_frames_were_lost_does_not_take_itself_for_a_copy(monkeypatch):
    monkeypatch.setattr(tickets, "UNREAD_MAX", 2)
    async with memory_cluster(1) as cluster, copies(cluster) as (cache, _):
        await cache.set("before", 1)
        lost = cluster.network.faults.drop(HOSTS, ["n1"], 1.0)
        async with trio.open_nursery() as nursery:
            for number in range(10):
                nursery.start_soon(cache.set, f"key{number}", number)
                await trio.sleep(0.001)
            lost.stop()
            kill_connection(cluster, cache)
        assert cache.statistics().resent_writes == 10


@pytest.mark.slow
def test_copies_on_asyncio_never_get_the_outcome_of_each_other(monkeypatch):
    # After a slow handshake the original would send a probe, which reveals the copy too early.
    monkeypatch.setattr("cluster.client.machine.probing.NEAR_S", 60.0)

    async def main(address):
        with monkeypatch.context() as same_memory:
            same_memory.setattr(
                "cluster.client.drivers.host.UniqueRandom.getrandbits", lambda *_: 7
            )
            original = await on_asyncio.connect(address, timeout=60)
            copy = await on_asyncio.connect(address, timeout=60)
        try:
            assert await original.incr("count") == 1
            await fail_to_count(copy)
            assert await copy.incr("count") == 2
            assert await original.incr("count") == 3
        finally:
            await original.close()
            await copy.close()

    with local.node() as node:
        asyncio.run(main(node.address))

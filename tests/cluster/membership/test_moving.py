"""Nodes restart at other addresses, one after the other, while a client works."""

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

CALLERS = 20
CALL_S = 10.0


async def call(cache, number):
    """Write, increment and read in a loop; any error ends the test."""
    turn = 0
    while True:
        turn += 1
        await cache.set(f"key-{number}", turn)
        assert await cache.incr(f"count-{number}") == turn
        assert await cache.get(f"key-{number}") == turn
        await trio.sleep(0.02)


async def wait_connected(cache, addresses):
    with trio.fail_after(30):
        while True:
            links = cache.statistics().links
            if {link.address for link in links if link.state == "up"} == addresses:
                return
            await trio.sleep(0.05)


@pytest.mark.swarm
@virtual()
async def test_a_client_follows_nodes_that_move():
    async with memory_cluster(3) as cluster, cluster.client(timeout=CALL_S) as cache:
        async with trio.open_nursery() as nursery:
            for number in range(CALLERS):
                nursery.start_soon(call, cache, number)
            for name in ("n3", "n2", "n1"):
                await trio.sleep(0.2)
                await cluster.stop(name)
                seeds = tuple(life.host for life in cluster.lives.values())
                await cluster.start(name, host=f"{name}-new", seeds=seeds, bootstrap_expect=3)
                await cluster.serving(name)
                await wait_connected(cache, {life.address for life in cluster.lives.values()})
            nursery.cancel_scope.cancel()
        assert {life.host for life in cluster.lives.values()} == {"n1-new", "n2-new", "n3-new"}


@pytest.mark.slow
@virtual()
async def test_an_idle_client_follows_them_too():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", "before", consistency=ALL)
        for name in ("n1", "n2", "n3"):
            cluster.kill(name)
            seeds = tuple(life.host for life in cluster.lives.values())
            await cluster.start(name, host=f"{name}-new", seeds=seeds, bootstrap_expect=3)
            await cluster.serving(name)
            await trio.sleep(30)
        await wait_connected(cache, {life.address for life in cluster.lives.values()})
        assert await cache.get("key") == "before"

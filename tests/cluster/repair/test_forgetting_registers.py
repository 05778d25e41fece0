"""Expired registers are purged at all nodes, which compare their replicas by themselves."""

from contextlib import AsyncExitStack
from itertools import count

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.core.types import partition_of, partition_shift
from tests.cluster.kit.memory_cluster import ALL, ONE, QUORUM, memory_cluster

LINEARIZABLE = Consistency.LINEARIZABLE
KEYS = [f"lock-{number}" for number in range(50)]


async def held(cluster):
    """Return the numbers of records and of retired registers at each node."""
    stats = [(await cluster.ask(name, "stats"))["replicator"] for name in cluster.names]
    return [(each["records"], each["registers_given_up"]) for each in stats]


async def add_expiring_registers(cache):
    for key in KEYS:
        assert await cache.add(key, 1, ttl=5)


@pytest.mark.slow
@virtual()
async def test_expired_registers_are_given_up_and_then_forgotten():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await add_expiring_registers(cache)
        seen = set()
        for _ in range(40):
            await trio.sleep(10)
            seen.update(await held(cluster))
        assert await held(cluster) == [(0, 0)] * 3
        assert (0, len(KEYS)) in seen, "all given up, none forgotten"
        for name in cluster.names:
            assert cluster[name].counter("hypercache_dist_expired_purged_total") == len(KEYS)


@pytest.mark.slow
@virtual()
async def test_retired_registers_of_a_busy_partition_go_though_its_owners_started_apart():
    shift, options = partition_shift(256), {"membership": "static"}
    keys = (str(number) for number in count() if partition_of(b"%d" % number, shift) == 0)
    async with memory_cluster(3, **options) as cluster, cluster.client() as cache:
        for step in range(140):
            if name := {7: "n2", 14: "n3"}.get(step):
                await cluster.stop(name)
                await cluster.start(name, seeds=("n1",), bootstrap_expect=3, **options)
                await cluster.serving()
            await cache.set_many(
                {next(keys): 1 for _ in range(50)}, ttl=1, consistency=LINEARIZABLE
            )
            await trio.sleep(5)
        assert max(map(sum, await held(cluster))) < 3500, "the keys of 350 s, of 700 s in all"


async def set_apart(cluster):
    """Let nodes purge at different times: every 30 s from their first record that expires."""
    for name, wait_s in (("n1", 11), ("n2", 9), ("n3", 0)):
        others = [each for each in cluster.names if each != name]
        faults = cluster.network.faults.partition(name, others)
        async with cluster.only(name) as cache:
            await cache.set(f"first of {name}", 1, ttl=10, consistency=ONE)
        await trio.sleep(wait_s)
        for fault in faults:
            fault.stop()
    await trio.sleep(10)


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("level", [QUORUM, ALL, LINEARIZABLE])
@pytest.mark.parametrize("are_registers", [False, True], ids=["ordinary", "registers"])
@virtual()
async def test_readers_do_not_keep_what_is_over(level, are_registers):
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await set_apart(cluster)
        if are_registers:
            await add_expiring_registers(cache)
        else:
            await cache.set_many(dict.fromkeys(KEYS, 1), ttl=5)
        await trio.sleep(5)
        seen = set()
        for _ in range(400):
            await trio.sleep(1)
            assert await cache.get_many(KEYS, consistency=level) == {}
            seen.add(tuple(await held(cluster)))
        assert len(seen) > 3, "the nodes forget them at different times"
        assert await held(cluster) == [(0, 0)] * 3


@pytest.mark.slow
@virtual()
async def test_an_owner_that_was_started_again_recovers_what_was_given_up_and_forgets_it():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await add_expiring_registers(cache)
        for _ in range(400):
            if (0, len(KEYS)) in await held(cluster):
                break
            await trio.sleep(1)
        cluster.kill("n2")
        await cluster.start("n2", seeds=("n1", "n3"))
        await trio.sleep(5)
        _, retired_at_n2 = (await held(cluster))[cluster.names.index("n2")]
        assert retired_at_n2 > 0
        await trio.sleep(400)
        assert await held(cluster) == [(0, 0)] * 3


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_ordinary_writes_are_done_at_every_moment_until_a_register_is_forgotten():
    """Every second a node writes one of the keys; then all nodes must read the new value."""
    async with memory_cluster(3) as cluster, AsyncExitStack() as stack:
        caches = [await stack.enter_async_context(cluster.only(name)) for name in cluster.names]
        keys = [f"lock-{number}" for number in range(300)]
        for key in keys:
            assert await caches[0].add(key, 0, ttl=5)
        await trio.sleep(5)
        seconds_with_retired = 0
        for second, key in enumerate(keys, 1):
            await trio.sleep(1)
            seconds_with_retired += any(count for _, count in await held(cluster))
            await caches[second % 3].set(key, second, consistency=QUORUM)
            for cache in caches:
                assert await cache.get(key, consistency=QUORUM) == second
        assert seconds_with_retired > 60
        await trio.sleep(300)
        for cache in caches:
            found = await cache.get_many(keys, consistency=QUORUM)
            assert found == {key: second for second, key in enumerate(keys, 1)}
        assert await held(cluster) == [(len(keys), 0)] * 3

"""Clients on the direct path, with whole nodes: the messages sent, and the cases left to a node."""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

NAMES = ("n1", "n2", "n3")


async def total_of(cluster, name):
    """Return the sum of a counter over all nodes."""
    return sum([(await cluster.ask(each, "stats"))["replicator"][name] for each in NAMES])


async def replicas(cluster, key):
    return [await cluster.ask(each, "record", key=key) for each in NAMES]


@pytest.mark.slow
@virtual()
async def test_owners_are_asked_and_nobody_coordinates():
    async with memory_cluster(3) as cluster, cluster.client(direct=True) as cache:
        await cache.set("first", 0)  # so that it has heard the clock of a node
        before = await total_of(cluster, "requests")
        for number in range(20):
            stamp = await cache.set(f"k{number}", number, ttl=60)
            entry = await cache.get_entry(f"k{number}")
            assert (entry.value, entry.stamp, entry.answered) == (number, stamp, 2)
            assert 59 < entry.expires_at - stamp.wall_ms / 1000 < 61
        await cache.delete("k0")
        assert await cache.get("k0", consistency=ALL) is None
        assert await total_of(cluster, "requests") == before
        assert await total_of(cluster, "direct_writes") == 3 * 21, "20 sets and a delete"
        assert await total_of(cluster, "direct_reads") == 2 * 20 + 3, "20 at QUORUM, one at ALL"
        assert (cache.statistics().direct, cache.statistics().handed_over) == (42, 0)


@pytest.mark.slow
@virtual()
async def test_a_direct_client_handles_atomic_keys_large_values_and_reads_at_one():
    async with memory_cluster(3) as cluster, cluster.client(direct=True) as cache:
        await cache.set("k", 0)
        assert await cache.incr("n") == 1
        stamp = await cache.set("n", 5)  # the key is a register: the write becomes a step of it
        assert (await cache.get_entry("n", consistency=ALL)).stamp == stamp
        assert await cache.incr("n") == 6
        assert await cache.get("n") == 6
        await cache.set("large", bytes(300_000))
        assert await cache.get("large") == bytes(300_000)
        assert await cache.get("k", consistency=Consistency.ONE) == 0


@pytest.mark.slow
@virtual()
async def test_reads_have_a_level_of_their_own_and_ask_one_owner():
    async with (
        memory_cluster(3) as cluster,
        cluster.client(direct=True, read_consistency="ONE") as cache,
    ):
        await cache.set("first", 0)
        await cache.set("k", 1, ttl=60)
        assert await total_of(cluster, "direct_writes") == 3
        entry = await cache.get_entry("k")
        assert (entry.value, entry.level, entry.asked) == (1, Consistency.ONE, 1)
        assert await cache.get_many(["k", "absent"]) == {"k": await cache.get("k")}
        assert await total_of(cluster, "direct_reads_at_one") == 3
        assert (await cache.get_entry("k", consistency=ALL)).asked == 3
        assert (await anext(cache.watch("k"))).level == Consistency.QUORUM


@pytest.mark.slow
@virtual()
async def test_an_owner_that_a_client_does_not_reach_gets_what_it_has_missed():
    async with memory_cluster(3) as cluster, cluster.client(direct=True, host="far") as cache:
        await cache.set("k", 0)
        await trio.sleep(1.0)
        faults = cluster.network.faults.partition("far", [cluster["n3"].host])
        began = trio.current_time()
        await cache.set("k", 1)
        assert trio.current_time() - began < 0.04, "two owners are enough"
        await trio.sleep(1.0)
        held = await replicas(cluster, "k")
        assert len({str(each["stamp"]) for each in held}) == 1, "without a comparison, nor a read"
        for number in range(50):
            await cache.set("k", number)
            assert await cache.get("k") == number
        for each in faults:
            each.stop()


@pytest.mark.slow
@virtual()
async def test_a_node_that_ends_is_not_noticed():
    async with memory_cluster(3) as cluster, cluster.client(direct=True) as cache:
        for number in range(300):
            await cache.set("k", number)
            assert await cache.get("k") == number
            if number == 100:
                cluster.kill("n2")
            await trio.sleep(0.01)


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_a_node_that_says_nothing_is_given_no_write_that_would_wait_for_it():
    async with memory_cluster(3) as cluster, cluster.client(host="far") as cache:
        await cache.set_many({f"key-{number}": 0 for number in range(1000)})
        cluster.network.faults.partition("n3", ["n1", "n2", "far"])
        longest_s = 0.0

        async def call(number):
            nonlocal longest_s
            began = trio.current_time()
            if number % 3:
                await cache.get(f"key-{number % 1000}", timeout=30)
            else:
                await cache.set_many(
                    {f"key-{each}": number for each in range(50)}, ttl=None, timeout=30
                )
            if began > measured_from:
                longest_s = max(longest_s, trio.current_time() - began)

        measured_from = trio.current_time() + 3  # until the others know that it is away
        async with trio.open_nursery() as nursery:
            for number in range(1500):
                nursery.start_soon(call, number)
                await trio.sleep(0.01)
        assert longest_s < 1

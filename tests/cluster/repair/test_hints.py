"""A node gets the writes that it missed while it was cut off, without a read."""

import pytest
import trio

from actors.testing import run_virtual, virtual
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

OUTAGE_S = 300.0
DRAINED_S = 20.0


def cut_off(cluster, name):
    others = [cluster[each].host for each in cluster.names if each != name]
    others += [f"client-{number}" for number in range(1, 9)]
    return cluster.network.faults.partition(cluster[name].host, others)


async def write(cache, key, value):
    """Write until it is acknowledged: the client needs a while to notice that a node is
    unreachable.
    """
    while True:
        try:
            return await cache.set(key, value)
        except ClusterError:
            await trio.sleep(0.1)


async def hint_counts(cluster):
    return [(await cluster.ask(each, "hints"))["total"] for each in cluster.names]


async def drained(cluster, timeout_s=DRAINED_S):
    """Wait until no node keeps hints; return the seconds."""
    began = trio.current_time()
    with trio.fail_after(timeout_s):
        while any(await hint_counts(cluster)):  # noqa: ASYNC110 - of several nodes
            await trio.sleep(0.1)
    return trio.current_time() - began


async def replicas(cluster, key):
    return {each: await cluster.ask(each, "record", key=key) for each in cluster.names}


@pytest.mark.slow
@virtual()
async def test_a_node_that_was_cut_off_gets_what_it_missed():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        for number in range(50):
            await cache.set(f"key-{number}", "old")
        faults = cut_off(cluster, "n3")
        await trio.sleep(10.0)
        for number in range(200):
            await write(cache, f"key-{number % 50}", number)
            await trio.sleep(OUTAGE_S / 200)
        await cache.delete("key-7")
        held = [await cluster.ask(each, "hints") for each in ("n1", "n2")]
        assert 50 <= sum(each["total"] for each in held) <= 100
        assert all(set(each["targets"]) <= {"n3"} for each in held)
        for each in faults:
            each.stop()
        await cluster.wait_reachable("n3", "n1", "n2")
        assert await drained(cluster) < DRAINED_S
        for number in range(50):
            found = await replicas(cluster, f"key-{number}")
            assert len({str(each) for each in found.values()}) == 1
        assert (await replicas(cluster, "key-7"))["n3"] is None


async def missed_by(cluster, cache, node, keys, value):
    """Cut a node off, and write keys that it misses."""
    faults = cut_off(cluster, node)
    await trio.sleep(1.0)
    for key in keys:
        await write(cache, key, value)
    await trio.sleep(3.0)
    return faults


async def let_back(cluster, faults, node="n3"):
    """End the faults, and wait until the node is reachable and no hints are left."""
    for each in faults:
        each.stop()
    others = [each for each in cluster.names if each != node]
    await cluster.wait_reachable(node, *others)
    await drained(cluster)


def counted(cluster, name, **labels):
    return sum(cluster[each].counter(f"hypercache_dist_{name}", **labels) for each in cluster.names)


@pytest.mark.slow
@virtual()
async def test_owners_keep_the_hints_of_a_coordinator_that_owns_no_replica():
    """It cannot reach one owner, but the others can: they replay the hints."""
    async with memory_cluster(5, no_anti_entropy=True) as cluster, cluster.only("n1") as far:
        keys = []
        for number in range(100):
            owners = (await cluster.ask("n1", "ring", key=f"key-{number}"))["owners"]
            if "n1" not in owners and "n3" in owners:
                keys.append(f"key-{number}")
        cluster.network.faults.partition(cluster["n1"].host, [cluster["n3"].host])
        await trio.sleep(5.0)
        for key in keys[:10]:
            await far.set(key, "value")
        await trio.sleep(5.0)
        assert await hint_counts(cluster) == [0] * 5
        assert counted(cluster, "hints_replayed_total", node="n3") >= 10
        for key in keys[:10]:
            held = {each for each in (await cluster.held(key)).values() if each is not None}
            assert (await cluster.held(key))["n3"] in held
            assert len(held) == 1


@pytest.mark.slow
@virtual()
async def test_deletes_that_were_missed_are_hinted():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        await cache.set("key", "value", consistency=ALL)
        faults = cut_off(cluster, "n3")
        await trio.sleep(1.0)
        while await cluster.note("read", cache, "get", "key") is not None:
            await cluster.note("delete", cache, "delete", "key")
        await trio.sleep(3.0)
        assert (await cluster.held("key"))["n3"] is not None
        await let_back(cluster, faults)
        assert (await cluster.held("key"))["n3"] is None


@pytest.mark.slow
@virtual()
async def test_a_hint_queue_that_crashes_marks_what_it_held_and_goes_on():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        keys = [f"key-{number}" for number in range(20)]
        faults = await missed_by(cluster, cache, "n3", keys, "lost")
        held = sum(await hint_counts(cluster))
        assert held == len(keys)
        for name in ("n1", "n2"):
            cluster[name].crash("hint_queue")
        await trio.sleep(1.0)
        assert await hint_counts(cluster) == [0, 0, 0]
        assert counted(cluster, "hints_dropped_total", reason="crashed") == held
        assert counted(cluster, "hint_partitions_marked_total") > 0
        await write(cache, "key-0", "kept")
        await trio.sleep(3.0)
        assert sum(await hint_counts(cluster)) == 1
        await let_back(cluster, faults)
        assert len(set((await cluster.held("key-0")).values())) == 1
        assert (await cluster.held("key-1"))["n3"] is None  # left to anti-entropy


@pytest.mark.slow
@virtual()
async def test_hints_beyond_the_limit_are_counted_and_the_cluster_goes_on():
    async with memory_cluster(3, hint_count_max=3) as cluster, cluster.client("n1", "n2") as cache:
        keys = [f"key-{number}" for number in range(20)]
        faults = await missed_by(cluster, cache, "n3", keys, "new")
        assert all(each <= 3 for each in await hint_counts(cluster))
        assert counted(cluster, "hints_dropped_total", reason="count") == 20 - sum(
            await hint_counts(cluster)
        )
        await let_back(cluster, faults)
        assert [await cache.get(key, consistency=ALL) for key in keys] == ["new"] * 20


@pytest.mark.slow
@virtual()
async def test_hints_are_let_go_of_after_their_time():
    async with memory_cluster(3, hint_ttl_s=60.0) as cluster, cluster.client("n1", "n2") as cache:
        await missed_by(cluster, cache, "n3", ["key"], "new")
        assert sum(await hint_counts(cluster)) == 1
        await trio.sleep(61.0)
        assert sum(await hint_counts(cluster)) == 0
        assert counted(cluster, "hints_dropped_total", reason="expired") == 1


@pytest.mark.slow
@virtual()
async def test_without_hints_a_read_brings_back_what_was_missed():
    alone = memory_cluster(3, no_hints=True, no_anti_entropy=True)
    async with alone as cluster, cluster.client("n1", "n2") as cache:
        faults = await missed_by(cluster, cache, "n3", ["key"], "new")
        assert await hint_counts(cluster) == [0, 0, 0]
        assert await cluster.ask("n1", "hints_drained")
        await let_back(cluster, faults)
        await trio.sleep(5.0)
        assert (await cluster.held("key"))["n3"] is None
        assert await cache.get("key", consistency=ALL) == "new"
        await trio.sleep(1.0)
        assert len(set((await cluster.held("key")).values())) == 1


@pytest.mark.slow
def test_the_same_seed_replays_the_same_hints():
    async def traced():
        async with memory_cluster(3, seed=5) as cluster, cluster.client("n1", "n2") as cache:
            faults = await missed_by(cluster, cache, "n3", ["a", "b", "c"], "new")
            await let_back(cluster, faults)
            assert counted(cluster, "hints_replayed_total") == 3
            return cluster.trace()

    assert run_virtual(traced, seed=5) == run_virtual(traced, seed=5)

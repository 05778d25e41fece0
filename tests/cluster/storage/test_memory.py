"""Clusters whose nodes have a memory limit: refusals, evictions, and that evicted keys stay
absent.
"""

import itertools

import pytest
import trio

from actors.testing import virtual
from cluster.errors import BatchError, StoreFull
from tests.cluster.kit.memory_cluster import ALL, empty_cluster, generator, memory_cluster

LIMIT = 1_000_000
HARD_LIMIT = LIMIT * 11 // 10
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 60_000, "virtual_nodes": 256}
DROPPING = OPTIONS | {"tombstone_max_bytes": 0}
"""All markers count, so a full node replaces them by watermarks."""
VALUE = "." * 1000


async def metric(cluster, name):
    """Return the value of a metric at each node."""
    found = []
    for node in cluster.names:
        metrics = (await cluster.ask(node, "stats"))["metrics"]
        found.append(metrics[f"hypercache_dist_{name}"]["series"][0]["value"])
    return found


async def counters(cluster, name):
    """Return a counter of the replicator at each node."""
    return [(await cluster.ask(node, "stats"))["replicator"][name] for node in cluster.names]


@pytest.mark.nightly
@virtual(horizon_s=1500)
@pytest.mark.swarm
async def test_churn_stays_within_the_limit_and_what_is_popular_stays():
    """The sizes of new values change all the time; see also test_full_cache.py."""
    async with memory_cluster(3, **DROPPING) as cluster, cluster.client() as cache:
        rng = generator(1)
        hot = [f"hot-{number}" for number in range(30)]
        await cache.set_many(dict.fromkeys(hot, VALUE))
        most_bytes = hits = most_markers = 0
        for turn in range(120):
            # Four kinds of values alternate, each for three turns.
            # The short ones are spared, so there must be more of them than their share holds.
            kinds = (1_000, 20, None), (50, 120, None), (100, 60, 5), (40_000, 1, None)
            size, count, ttl = kinds[turn // 3 % 4]
            keys = [f"key-{rng.randrange(1_000_000)}" for _ in range(count)]
            await cache.set_many(dict.fromkeys(keys, "." * size), ttl=ttl)
            assert len(await cache.get_many(keys)) == len(set(keys))
            for _ in range(3):
                hits += len(await cache.get_many(hot))
            most_bytes = max(most_bytes, *await metric(cluster, "memory_bytes"))
            most_markers = max(most_markers, *await counters(cluster, "records_gone"))
            await trio.sleep(10)
        assert sum(await metric(cluster, "evicted_total")) > 1000
        assert 0.9 * LIMIT < most_bytes <= LIMIT
        assert most_markers < 1_000
        assert hits > 0.99 * 120 * 3 * len(hot)
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]
        assert await counters(cluster, "writes_waiting") == [0, 0, 0]
        assert cluster.logged("warning", "--memory-max", "evicted")


SMALL, LARGE = 50, 59_000


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize(
    ("before", "after", "ttl"),
    [(SMALL, SMALL, None), (SMALL, LARGE, None), (LARGE, SMALL, None), (SMALL, SMALL, 3600)],
)
@pytest.mark.parametrize("away", ["", "n3"])
@virtual()
async def test_a_full_cache_takes_new_values_whatever_their_sizes(before, after, ttl, away):
    """Also while an owner is cut off, so that no purge is possible.

    Evicted keys are drawn at random: if few values fit, one of them may be the newest.
    """
    options = DROPPING | {"memory_max_bytes": LIMIT // 2, "value_max_bytes": LIMIT // 32}
    before, after = (min(size, LIMIT // 32) for size in (before, after))
    async with memory_cluster(3, **options) as cluster, cluster.only("n1") as cache:
        if away:
            cluster.network.faults.partition(away, [n for n in cluster.names if n != away])
        for size, times in ((before, 1.2), (after, 1.5)):
            per_batch = max(1, min(50, 15_000 // (size + 150)))
            batches = int(LIMIT // 2 * times) // (per_batch * (size + 150))
            missed = 0
            for batch in range(batches):
                keys = [f"{size}-{times}-{batch}-{number}" for number in range(per_batch)]
                await cache.set_many(dict.fromkeys(keys, "." * size), ttl=ttl)
                missed += per_batch - len(await cache.get_many(keys))
                await trio.sleep(0.1)
            assert missed <= batches * per_batch // 10
        held = await metric(cluster, "memory_bytes")
        assert all(each <= LIMIT // 2 for each in held), held
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_a_node_comes_back_into_a_full_cache_that_is_written_to():
    async with memory_cluster(3, **DROPPING) as cluster, cluster.client() as cache:
        numbers = itertools.count()

        async def write():
            while True:
                await cache.set_many(
                    {f"key-{next(numbers)}": VALUE for _ in range(10)}, ttl=None, timeout=10
                )
                await trio.sleep(0.02)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            await trio.sleep(4)
            cluster.kill("n3")
            await trio.sleep(2)
            await cluster.start("n3", seeds=("n1", "n2"), bootstrap_expect=3, **DROPPING)
            await cluster.serving("n3")
            await trio.sleep(2)
            nursery.cancel_scope.cancel("it is back")
        await trio.sleep(30)
        assert next(numbers) > 3_000
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]
        held = await counters(cluster, "records_bytes")
        assert 0.7 * LIMIT < min(held) <= max(held) < LIMIT
        records, markers = [await counters(cluster, name) for name in ("records", "records_gone")]
        # All nodes hold the same number of values.
        assert len({each - gone for each, gone in zip(records, markers, strict=True)}) == 1


async def restart(cluster, name, **options):
    cluster.kill(name)
    await trio.sleep(0.1)
    seeds = [each for each in cluster.names if each != name]
    await cluster.start(name, seeds=seeds, bootstrap_expect=3, **options)
    await cluster.serving(name)


@pytest.mark.slow
@virtual()
async def test_evicted_keys_stay_absent_after_the_evicting_owners_restart():
    """A third owner was cut off meanwhile, and still has older values."""
    async with memory_cluster(3, **DROPPING) as cluster:
        keys = [f"key-{number}" for number in range(100)]
        async with cluster.only("n1") as cache:
            await cache.set_many(dict.fromkeys(keys, "old"), consistency=ALL)
            cut = cluster.network.faults.partition("n3", ["n1", "n2"])
            await trio.sleep(3)
            await cache.set_many(dict.fromkeys(keys, VALUE))
            for batch in range(60):
                other = [f"other-{batch}-{number}" for number in range(30)]
                await cache.set_many(dict.fromkeys(other, VALUE), ttl=None, timeout=20)
                await trio.sleep(0.1)
            left = await cache.get_many(keys)
        assert len(left) < 50, "most are evicted"
        await trio.sleep(10)
        for fault in cut:
            fault.stop()
        for name in ("n1", "n2"):
            await restart(cluster, name, **DROPPING)
        for name in cluster.names:
            async with cluster.only(name) as cache:
                assert await cache.get_many(keys) == left


@pytest.mark.swarm
@virtual()
async def test_popular_keys_survive_eviction_when_their_first_owner_restarts():
    """The restarted owner learns from the others what is popular, and takes no missing key for
    evicted.

    Recovering its replicas takes so long that much is evicted meanwhile.
    """
    options = DROPPING | {"memory_max_bytes": LIMIT // 3, "value_max_bytes": LIMIT // 50}
    options |= {"frame_max_bytes": 1 << 16}
    # n2 evicts its own partitions down to half of its share. The hot keys have to be few in that.
    hot = [f"hot-{number}" for number in range(60)]
    numbers = itertools.count()
    async with memory_cluster(3, **options) as cluster, cluster.only("n2", timeout=20) as cache:

        async def work():
            while True:
                await cache.set_many({f"key-{next(numbers)}": VALUE for _ in range(10)})
                for _ in range(reads):
                    await cache.get_many(hot)
                await trio.sleep(0.1)

        reads = 3
        await cache.set_many(dict.fromkeys(hot, VALUE))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(work)
            await trio.sleep(5)
            cluster.network.faults.delay(["n2", "n3"], ["n1"], 0.4, 0.4, message="TransferReply")
            before, popular = next(numbers), await cache.get_many(hot)
            assert len(popular) > 0.9 * len(hot)
            await restart(cluster, "n1", **options)
            reads = 0
            assert next(numbers) - before > LIMIT // 3 // len(VALUE), "all others were evicted"
            await trio.sleep(5)
            nursery.cancel_scope.cancel("it is back")
        assert await cache.get_many(hot) == popular


@pytest.mark.slow
@virtual()
async def test_deletes_in_a_full_cache_are_kept_and_what_was_deleted_stays_so():
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client() as cache:
        deleted = [f"deleted-{number}" for number in range(300)]
        await cache.set_many(dict.fromkeys(deleted, VALUE))
        await cache.delete_many(deleted)
        for number in range(1200):
            await cache.set(f"key-{number}", VALUE)
        assert await cache.get_many(deleted) == {}
        await trio.sleep(20)
        assert await counters(cluster, "records_tombstones") == [300, 300, 300]
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]


@virtual()
@pytest.mark.swarm
async def test_nothing_is_evicted_below_the_limit_and_nobody_wakes_up_for_it():
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client() as cache:
        keys = [f"key-{number}" for number in range(800)]
        await cache.set_many(dict.fromkeys(keys, VALUE), consistency=ALL)
        held = await metric(cluster, "memory_bytes")
        assert all(0.9 * LIMIT < each <= LIMIT for each in held)
        await trio.sleep(600)
        assert len(await cache.get_many(keys)) == 800
        assert await metric(cluster, "evicted_total") == [0, 0, 0]
        slices = [
            cluster[name].node.system.trace.where(kind="timer", type="Evict")
            for name in cluster.names
        ]
        assert slices == [[], [], []]


@pytest.mark.slow
@virtual()
async def test_a_nearly_empty_cache_keeps_the_writes_that_a_cut_off_node_has_missed():
    """The node gets the markers of later pages first, and the sessions only after a while."""
    sessions = {f"session:{number}": "s" for number in range(200)}
    pages = dict.fromkeys((f"page:{number}" for number in range(1_000)), "p")
    options = OPTIONS | {"memory_max_bytes": 2 * LIMIT, "no_hints": True, "no_anti_entropy": True}
    async with memory_cluster(3, **options) as cluster, cluster.only("n1") as cache:
        cut = cluster.network.faults.partition("n3", ["n1", "n2"])
        await cache.set_many(sessions)
        await cache.set_many(pages, ttl=1)
        await trio.sleep(10)
        for fault in cut:
            fault.stop()
        await cluster.wait_reachable("n1", "n2", "n3")
        assert await cache.get_many(pages, consistency=ALL) == {}
        await trio.sleep(12)
        assert (await cache.get_many(sessions, consistency=ALL)).keys() == sessions.keys()
        assert await metric(cluster, "markers_dropped_total") == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_owners_agree_on_what_was_evicted():
    async with memory_cluster(3, **OPTIONS) as cluster, cluster.client() as cache:
        keys = [f"key-{number}" for number in range(1000)]
        for start in range(0, 1000, 50):
            await cache.set_many(dict.fromkeys(keys[start : start + 50], VALUE))
            await trio.sleep(0.2)
        await trio.sleep(5)
        found = await cache.get_many(keys)
        assert 700 < len(found) < 950
        counters = [(await cluster.ask(name, "stats"))["replicator"] for name in cluster.names]
        assert {each["records"] - each["records_gone"] for each in counters} == {len(found)}
        assert len({each["records_bytes"] for each in counters}) == 1
        told = set()
        for name in cluster.names:
            told |= {each["key"] for each in (await cluster.ask(name, "evictions"))["evictions"]}
        assert told == set(keys) - set(found)


@pytest.mark.slow
@virtual()
async def test_a_full_store_that_may_not_evict_says_so_and_takes_deletes():
    async with memory_cluster(3, eviction="none", **OPTIONS) as cluster, cluster.client() as cache:
        keys = [f"key-{number}" for number in range(800)]
        await cache.set_many(dict.fromkeys(keys, VALUE))
        await cache.set_many({f"key-{number}": VALUE for number in range(800, 850)})
        keys += [f"key-{number}" for number in range(800, 850)]
        with pytest.raises(StoreFull, match=r"--memory-max") as caught:
            await cache.set("large", VALUE * 50)
        assert caught.value.executed is False
        await trio.sleep(3)
        assert all(
            0.9 * LIMIT < each <= HARD_LIMIT for each in await metric(cluster, "memory_bytes")
        )
        assert len(await cache.get_many(keys)) == len(keys)
        await cache.delete_many(keys[:100])
        for number in range(50):
            await cache.set(f"new-{number}", VALUE)
        assert len(await cache.get_many(keys)) == len(keys) - 100
        assert await metric(cluster, "evicted_total") == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_a_full_store_refuses_only_the_values_that_have_no_room():
    """Whether values come in one call or at the same moment, each is judged by itself."""
    large = VALUE * 40
    async with (
        memory_cluster(3, eviction="none", **OPTIONS) as cluster,
        cluster.only("n1") as cache,
    ):
        await cache.set_many({f"key-{number}": VALUE for number in range(800)})
        with pytest.raises(BatchError) as caught:
            await cache.set_many({f"large-{number}": large for number in range(40)} | {"a": "1"})
        assert 5 < len(caught.value.errors) < 40
        assert {type(error) for error in caught.value.errors.values()} == {StoreFull}
        assert await cache.get("a") == "1"
        failed = []

        async def store(name, value):
            try:
                await cache.set(name, value)
            except StoreFull:
                failed.append(name)

        await cache.delete("large-0")
        async with trio.open_nursery() as nursery:
            for number in range(20):
                nursery.start_soon(store, f"more-{number}", large)
                nursery.start_soon(store, f"small-{number}", "1")
        assert len(failed) == 19, "the delete has made room for one large value"
        assert all(name.startswith("more-") for name in failed)


@pytest.mark.slow
@virtual()
async def test_a_cluster_of_one_evicts_too():
    async with memory_cluster(1, **OPTIONS) as cluster, cluster.client() as cache:
        for number in range(1200):
            await cache.set(f"key-{number}", VALUE)
        await trio.sleep(1)
        (held,) = await metric(cluster, "memory_bytes")
        assert held <= 1.05 * LIMIT
        assert (await metric(cluster, "evicted_total"))[0] > 200


@pytest.mark.slow
@virtual()
async def test_writers_that_are_too_fast_are_slowed_and_the_limit_holds():
    options = OPTIONS | {"memory_max_bytes": 100_000, "value_max_bytes": 6_000}
    async with memory_cluster(3, **options) as cluster, cluster.client() as cache:

        async def write(writer):
            for number in range(20):
                keys = [f"key-{writer}-{number}-{index}" for index in range(20)]
                await cache.set_many(dict.fromkeys(keys, VALUE), ttl=None, timeout=20)

        async with trio.open_nursery() as nursery:
            for writer in range(4):
                nursery.start_soon(write, writer)
        assert sum(await metric(cluster, "writes_delayed_total")) > 20
        assert all(held <= 110_000 for held in await metric(cluster, "memory_bytes"))


@pytest.mark.swarm
@virtual(horizon_s=1000)
async def test_comparing_replicas_does_not_fill_a_node_beyond_its_limit():
    """The third node has half the memory of the others, and does not evict."""
    limit = LIMIT // 5
    async with empty_cluster() as cluster:
        options = {"value_max_bytes": 60_000, "virtual_nodes": 256, "eviction": "none"}
        options |= {"bootstrap_expect": 3}
        await cluster.start("n1", memory_max_bytes=2 * limit, **options)
        await cluster.start("n2", seeds=("n1",), memory_max_bytes=2 * limit, **options)
        await cluster.start("n3", seeds=("n1",), memory_max_bytes=limit, **options)
        await cluster.serving("n1", "n2", "n3")
        async with cluster.only("n1") as cache:
            for number in range(300):
                await cache.set(f"key-{number}", VALUE)
        await trio.sleep(60)
        first, second, third = await metric(cluster, "memory_bytes")
        assert first == second > 1.5 * limit
        assert 0.9 * limit < third <= 1.1 * limit
        body = await cluster.ask("n3", "sync")
        assert [each["outcome"] for each in body["peers"]] == ["full", "full"]
        assert all("n3 is full" in each["reason"] for each in body["peers"])
        async with cluster.only("n1") as cache:
            await cache.delete_many([f"key-{number}" for number in range(200)])
        await trio.sleep(40)
        body = await cluster.ask("n3", "sync")
        assert {each["outcome"] for each in body["peers"]} <= {"clean", "settled", "repaired"}
        assert len(set(await metric(cluster, "memory_bytes"))) == 1

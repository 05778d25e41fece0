"""Atomic operations, locks and loaders on whole clusters, while nodes and clients fail."""

from functools import partial
from math import inf

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency
from cluster.errors import Contended, LockLost, Timeout, WrongValue
from tests.cluster.kit.memory_cluster import LEVELS, memory_cluster

LINEARIZABLE = Consistency.LINEARIZABLE


@pytest.mark.slow
@virtual()
async def test_conditions():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        stamp = await cache.add("k", {"n": 1})
        assert await cache.add("k", 2) is None
        assert (await cache.get_entry("k", consistency=LINEARIZABLE)).stamp == stamp
        newer = await cache.replace("k", {"n": 2}, expected=stamp)
        assert newer > stamp
        assert await cache.replace("k", 3, expected=stamp) is None
        assert await cache.replace("k", 3, expected_value={"n": 1}) is None
        last = await cache.replace("k", 3, expected_value={"n": 2})
        assert await cache.delete("k", expected=newer) is None
        assert await cache.delete("k", expected=last) > last
        assert await cache.get("k", consistency=LINEARIZABLE) is None
        assert await cache.replace("k", 4) is None


@pytest.mark.slow
@virtual()
async def test_ordinary_and_atomic_operations_mix_on_a_key():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        stamp = await cache.set("n", 41)
        assert await cache.replace("n", 42, expected=stamp) > stamp
        assert await cache.incr("n") == 43
        for number, level in enumerate(LEVELS):
            newer = await cache.set("n", number, consistency=level)
            assert newer > stamp
            assert await cache.get("n", consistency=level) == number
            assert await cache.incr("n") == number + 1
            await cache.delete("n", consistency=level)
            assert await cache.get("n", consistency=level) is None
            assert await cache.add("n", 10)
        assert await cache.replace("n", 0, expected_value=10), "a counter is a value like others"


@pytest.mark.slow
@virtual()
async def test_a_counter_that_was_set_as_text_counts_on_and_is_an_integer_then():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        for level in LEVELS:
            for digits in ("7", b"7\n"):
                await cache.set("n", digits, ttl=60, consistency=level)
                assert await cache.incr("n") == 8
                assert await cache.get("n", consistency=level) == 8
                assert (await cache.get_entry("n")).expires_at is not None
                assert await cache.incr_many({"n": -10}) == {"n": -2}


@pytest.mark.slow
@virtual()
async def test_counters():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        assert await cache.incr_many({f"n{number}": number for number in range(100)}) == {
            f"n{number}": number for number in range(100)
        }
        assert set(await cache.add_many({"n1": 0, "new": 0})) == {"new"}
        await cache.set("text", "one")
        with pytest.raises(WrongValue, match="string"):
            await cache.incr("text")
        await cache.incr("n1", 2**63 - 2)
        with pytest.raises(WrongValue):
            await cache.incr("n1")
        assert await cache.get("n1") == 2**63 - 1


@pytest.mark.slow
@virtual()
async def test_64_increments_at_once_are_counted_once_each():
    async with memory_cluster(3) as cluster:
        sums = []

        async def count(name):
            async with cluster.client(name, timeout=10) as cache:
                await trio.sleep(1)  # it has found the first owner of the key
                sums.append(await cache.incr("n"))

        async with trio.open_nursery() as nursery:
            for number in range(64):
                nursery.start_soon(count, cluster.names[number % 3])
        assert sorted(sums) == list(range(1, 65))


@pytest.mark.slow
@virtual()
async def test_increments_by_way_of_all_nodes_are_counted_once_or_in_doubt():
    """Each client can reach one node only, so all nodes coordinate the same key."""
    async with memory_cluster(3) as cluster:
        sums, unknown = [], 0

        async def count(name):
            nonlocal unknown
            async with cluster.only(name, timeout=10) as cache:
                for _ in range(20):
                    try:
                        sums.append(await cache.incr("n"))
                    except Timeout:
                        unknown += 1

        async with trio.open_nursery() as nursery:
            for name in cluster.names:
                nursery.start_soon(count, name)
        assert len(sums) > 20
        assert len(set(sums)) == len(sums)
        async with cluster.client() as cache:
            total = await cache.get("n", consistency=LINEARIZABLE)
        assert max(sums) <= total <= len(sums) + unknown


@pytest.mark.slow
@virtual()
async def test_two_clients_and_one_lock():
    async with memory_cluster(3) as cluster:
        tokens, inside = [], 0

        async def work(cache):
            nonlocal inside
            for _ in range(5):
                async with cache.lock("job", ttl=5) as lock:
                    inside += 1
                    assert inside == 1
                    tokens.append(lock.token)
                    await trio.sleep(0.5)
                    inside -= 1

        async with cluster.client() as one, cluster.client() as other, trio.open_nursery() as both:
            both.start_soon(work, one)
            both.start_soon(work, other)
        assert len(tokens) == 10
        assert tokens == sorted(set(tokens))


@pytest.mark.slow
@virtual()
async def test_a_lock_outlives_the_crash_of_a_node():
    async with memory_cluster(3) as cluster, cluster.client() as one, cluster.client() as other:
        for name in cluster.names:
            async with one.lock("job", ttl=15) as lock:
                cluster.kill(name)
                await trio.sleep(20)
                with pytest.raises(Contended):
                    await _lock_once(other, 1)
            await cluster.start(name, seeds=[each for each in ("n1", "n2", "n3") if each != name])
            await cluster.serving()
            assert await _lock_once(other, 5) > lock.token


async def _lock_once(cache, timeout_s):
    async with cache.lock("job", ttl=15, timeout=timeout_s) as lock:
        return lock.token


@pytest.mark.slow
@virtual()
async def test_the_lock_of_a_client_that_is_cut_off_goes_to_another():
    async with memory_cluster(3) as cluster, cluster.client() as other:
        lost_at = []

        async def hold(cache):
            try:
                async with cache.lock("job", ttl=5):
                    cluster.network.faults.partition("cut", [each.host for each in hosts])
                    await trio.sleep_forever()
            except LockLost:
                lost_at.append(trio.current_time())

        hosts = list(cluster.lives.values())
        async with cluster.client(host="cut") as cut, trio.open_nursery() as nursery:
            nursery.start_soon(hold, cut)
            await trio.sleep(1)
            async with other.lock("job", ttl=5):
                assert lost_at
                assert lost_at[0] <= trio.current_time()


@pytest.mark.slow
@virtual()
async def test_a_loader_that_dies_is_followed_by_one_other():
    async with memory_cluster(3) as cluster, cluster.client() as one, cluster.client() as other:
        loads, results = [], []

        async def load():
            loads.append(trio.current_time())
            await trio.sleep(1)
            return "loaded"

        async def get(cache):
            results.append(await cache.get_or_load("report", load, ttl=60))

        async with cluster.client(host="doomed") as doomed, trio.open_nursery() as nursery:
            nursery.start_soon(doomed.get_or_load, "report", trio.sleep_forever)
            await trio.sleep(1)
            cluster.network.kill("doomed")
            async with trio.open_nursery() as callers:
                for number in range(20):
                    callers.start_soon(get, (one, other)[number % 2])
            assert results == ["loaded"] * 20
            assert len(loads) == 1
            nursery.cancel_scope.cancel()


@pytest.mark.slow
@virtual()
async def test_update_can_keep_the_expiry_exactly():
    async with memory_cluster(3) as cluster, cluster.client(near=60) as cache:
        ends = set()
        for _ in range(3):
            await cache.update("k", lambda held: (held or 0) + 1, ttl=2, keep_ttl=True)
            ends.add((await cache.get_entry("k")).expires_at)
        assert len(ends) == 1
        assert await cache.update("k", str, keep_ttl=True) == await cache.get("k") == "3"
        await trio.sleep(2)
        assert await cache.get("k") is None


@pytest.mark.slow
@virtual()
async def test_replace_and_update_keep_the_expiry_unless_a_ttl_is_passed():
    async with memory_cluster(3) as cluster, cluster.client(near=600) as cache:
        for write in (partial(cache.replace, "k", 2), partial(cache.update, "k", lambda _: 2)):
            for options, ttl in (
                ({}, 2),
                ({"keep_ttl": True, "timeout": 5}, 2),
                ({"ttl": 1}, 1),
                ({"ttl": None}, inf),
                ({"keep_ttl": False}, inf),
            ):
                await cache.set("k", 1, ttl=2)
                assert await write(**options)
                assert await cache.ttl("k") == pytest.approx(ttl, abs=0.3)
                assert await cache.get("k") == 2
                await trio.sleep(2.5)
                assert await cache.get("k") == (2 if ttl == inf else None)


@pytest.mark.slow
@virtual()
async def test_one_of_several_callers_pops_each_value():
    async def pop(cache):
        popped.append(await cache.pop("code", "absent"))

    async with (
        memory_cluster(3) as cluster,
        cluster.client(near=600) as one,
        cluster.client() as other,
    ):
        for value in (0, None, "valid"):
            popped = []
            await one.set("code", value)
            assert await other.touch("code", 60)
            async with trio.open_nursery() as nursery:
                for cache in (one, other) * 3:
                    nursery.start_soon(pop, cache)
            assert (popped.count(value), popped.count("absent")) == (1, 5)
            assert await one.get("code", "absent") == "absent"


@pytest.mark.slow
@virtual()
async def test_clear_leaves_a_held_lock_to_its_holder():
    async with (
        memory_cluster(3) as cluster,
        cluster.client() as one,
        cluster.client() as other,
        one.lock("shop:import", ttl=3),
    ):
        await one.set_many({"shop:cart": 1, "shop:door:lock": "a value"})
        await other.clear("shop:")
        assert [key async for key in other.keys("shop:")] == ["shop:import:lock"]
        with pytest.raises(Contended):
            async with other.lock("shop:import", timeout=5):
                pytest.fail("the lock has two holders")

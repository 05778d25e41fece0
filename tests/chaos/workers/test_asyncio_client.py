"""The asyncio client works in simulated workers, with all its features."""

import asyncio
import gc
import time
import weakref
from contextlib import suppress
from types import SimpleNamespace

import pytest

from chaos.simulated.workers.points import AFTER_REQUEST, BEFORE_REQUEST, IN_SLEEP
from cluster.client import Near, blocking
from cluster.client.asyncio import connect
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit
from cluster.errors import LockLost, TransientError, Unavailable, WrongContext
from tests.chaos.kit.applications import holds
from tests.chaos.workers.test_asyncio import in_worker, result_of, run

pytestmark = pytest.mark.slow


def test_a_lock_is_renewed_until_its_holder_is_paused():
    async def hold():
        async with connect() as cache, cache.lock("job", ttl=2):
            await asyncio.sleep(60)
            log.append("continued")

    def is_locked():
        return blocking.connect().exists("job:lock")

    async def scenario(world):
        worker = world.start_worker(run, hold)
        await world.sleep(5)
        assert await world.run_worker(is_locked)
        pause = world.pause(worker.name)
        await world.sleep(5)
        assert not await world.run_worker(is_locked)
        pause.stop()
        with pytest.raises(LockLost):
            await worker.wait()

    log = []
    holds(scenario)
    assert log == []


def test_a_cancelled_holder_releases_its_lock():
    async def main():
        async with connect() as cache:
            with suppress(TimeoutError):
                async with asyncio.timeout(5), cache.lock("job", ttl=60):
                    await asyncio.sleep(10)
            return await cache.exists("job:lock")

    assert result_of(main) is False


@pytest.mark.parametrize("near", [5, Near(shared=True)])
def test_a_polled_near_cache_and_a_watch_see_the_write_of_another_worker(near):
    async def poll():
        async with connect(near=near) as cache:
            while await cache.get("flag") is None:
                pass
            return cache.statistics().near.hits > 0

    async def watch():
        async with connect() as cache:
            async for entry in cache.watch("flag"):
                if entry is not None:
                    return entry.value
        return None

    async def scenario(world):
        workers = [world.start_worker(run, each) for each in (poll, watch)]
        await world.sleep(0.2)
        await world.run_worker(lambda: blocking.connect().set("flag", 7))
        assert [await each.wait() for each in workers] == [True, 7]

    holds(scenario)


def test_workers_that_share_a_variable_have_their_own_clients():
    state, loads = SimpleNamespace(), []
    limit = RateLimit(lambda: state.cache, "logins", 3, per=60)

    @cached(lambda: state.cache, ttl=60, name="price")
    async def price():
        loads.append(await asyncio.sleep(1))
        return 5

    async def serve(seconds):
        state.cache = await connect(prefix="shop:")
        await asyncio.sleep(seconds)
        hits = await asyncio.gather(*(limit.hit() for _ in range(3)))
        prices = await asyncio.gather(price(), price())
        await state.cache.incr("served")
        await state.cache.close()
        return sum(map(bool, hits)), prices

    async def scenario(world):
        workers = [world.start_worker(run, serve, seconds) for seconds in (1, 1, 5)]
        hits, prices = zip(*[await each.wait() for each in workers], strict=True)
        assert (sum(hits), prices, len(loads)) == (3, ([5, 5],) * 3, 1)
        assert await world.run_worker(lambda: blocking.connect().get("shop:served")) == 3

    holds(scenario)


def test_a_client_fails_in_another_loop_and_after_closing():
    async def connected():
        return await connect()

    def work():
        cache = run(connected)
        with pytest.raises(WrongContext):
            run(cache.get, "k")
        run(cache.close)

    async def closed():
        async with connect() as cache:
            pass
        with pytest.raises(Unavailable):
            await cache.get("k")

    holds(in_worker(work))
    result_of(closed)


def test_points_name_the_line_that_waits():
    to_thread = pytest.importorskip("anyio.to_thread")

    def hand_over(cache, loop):
        asyncio.run_coroutine_threadsafe(cache.get("handed"), loop).result()

    async def main(other):
        async with connect() as cache:
            await cache.get("direct")
            await asyncio.gather(cache.get("gathered"))
            await asyncio.to_thread(other.get, "threaded")
            await to_thread.run_sync(other.get, "anyio")
            await asyncio.to_thread(hand_over, cache, asyncio.get_running_loop())
            await asyncio.wait_for(asyncio.sleep(1), 2)

    points = [
        point for _, point in holds(in_worker(lambda: run(main, blocking.connect()))).points[1:]
    ]
    assert [each.moment for each in points] == [*(BEFORE_REQUEST, AFTER_REQUEST) * 5, IN_SLEEP]
    words = ["direct", "gathered", "threaded", "anyio", "handed", "wait_for"]
    assert [word for each in points[::2] for word in words if word in each.source] == words


def test_a_seed_with_faults_replays():
    async def count(log):
        with suppress(TransientError, LockLost):
            async with connect() as cache, cache.lock("job", ttl=1):
                log.append((time.time(), await asyncio.gather(cache.incr("a"), cache.incr("a"))))
                await asyncio.sleep(0.5)

    async def scenario(world, log):
        async with world.random_faults():
            await world.run_workers(run, count, log)

    for seed in (1, 2):
        one, other = [], []
        first, second = holds(scenario, seed, log=one), holds(scenario, seed, log=other)
        assert first.faults
        assert (one, first.faults, first.points) == (other, second.faults, second.points)


@pytest.mark.parametrize("near", [None, 5])
def test_a_client_that_outlives_its_run_does_not_keep_it_in_memory(near):
    async def use():
        kept.append(kept[0] if kept else await connect(near=near))
        await kept[0].set("a", 1)
        assert await kept[0].get("a") == 1

    async def scenario(world):
        clusters.append(weakref.ref(world.cluster))
        await world.run_worker(run, use)

    kept, clusters = [], []
    holds(scenario)
    holds(scenario)
    gc.collect()
    assert [each() for each in clusters] == [None, None]
    assert kept[0].statistics().completed
    asyncio.run(kept[0].close())
    with pytest.raises(WrongContext):
        asyncio.run(kept[0].get("a"))

"""Redis tests that are useless by mistake, and similar valid ones; `test_doubts.py` runs them.

A useless test's docstring is a part of the advice that it must fail with.
"""

import asyncio
import logging
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

import flask
import pytest
import redis
import redis.asyncio
import trio

import chaos

URL = "redis://127.0.0.1:1"
store = redis.from_url(URL)
settings = {"redis": True, "seeds": 3, "systematic_runs": None}
quick = chaos.test(**settings)


def redeem(code="coupon:7", client=store):
    with suppress(redis.RedisError):
        return bool(client.get(code) and client.delete(code))


def count():
    with suppress(redis.RedisError):
        store.incr("views")


async def race(world, function, *arguments, count=2):
    await world.run_worker(store.set, "coupon:7", 1)
    async with world.random_faults():
        return await world.run_workers(function, *arguments, count=count)


# Useless by mistake.


@quick
async def test_key_is_misspelt(world):
    """wrote nothing in any run. They only made calls such as `GET coupon-7 -> nil`"""
    await race(world, redeem, "coupon-7")


@quick
async def test_deleted_key_is_misspelt(world):
    """wrote nothing"""

    def delete():
        with suppress(redis.RedisError):
            store.delete("coupon-7")

    await race(world, delete)


@quick
async def test_key_is_misspelt_under_a_lock(world):
    """it writes 'coupon:7', but they get `GET coupon-7 -> nil`"""

    def work():
        with suppress(redis.RedisError), store.lock("coupons", timeout=5):
            redeem("coupon-7")

    await race(world, work)


@quick
async def test_key_is_misspelt_and_the_setup_is_in_the_faults(world):
    """wrote nothing"""
    async with world.random_faults("pause"):
        await world.run_worker(store.set, "coupon:7", 1)
        await world.run_workers(redeem, "coupon-7")


@quick
async def test_one_of_two_keys_is_misspelt(world):
    """the workers miss a key of the setup: it writes 'coupon:7'"""
    await world.run_worker(store.set, "views", 0)
    await race(world, lambda: (count(), redeem("coupon-7")))


@quick
async def test_checked_key_is_misspelt(world):
    """but the workers use 'views'"""
    await race(world, count)
    assert int(await world.run_worker(store.get, "view") or 0) < 1


@quick
async def test_database_differs(world):
    """same keys and database"""
    await race(world, redeem, "coupon:7", redis.from_url(f"{URL}/1"))


@quick
async def test_client_is_mocked(world):
    """is not a mock"""
    await race(world, lambda: (time.sleep(0.1), redeem(client=mock.Mock())))


@quick
async def test_workers_run_in_turn(world):
    """c1 and c2 ran in turn"""
    async with world.random_faults():
        await world.run_worker(count)
        await world.run_worker(count)


@quick
async def test_the_assertion_precedes_the_workers(world):
    """ran before the workers"""
    results = []
    async with world.random_faults():
        workers = [world.start_worker(lambda: results.append(count())) for _ in range(2)]
        assert len({*results}) == len(results)
        for worker in workers:
            await worker.wait()


@quick
async def test_an_assertion_after_an_early_one_is_enough(world):
    async with world.random_faults():
        workers = [world.start_worker(count) for _ in range(2)]
        assert len(workers) == 2
        results = [await worker.wait() for worker in workers]
    assert len(results) == 2


@quick
async def test_one_worker_has_no_rival(world):
    """nothing could race with `GET coupon:7"""
    await race(world, redeem, count=1)


@quick
async def test_workers_have_their_own_keys(world):
    """no two workers overlapped on a key"""
    await world.run_worker(store.mset, {"a": 1, "b": 1})
    async with world.random_faults():
        for worker in [world.start_worker(redeem, code) for code in "ab"]:
            await worker.wait()


@quick
async def test_second_worker_comes_too_late(world):
    """no two workers overlapped on a key"""
    await world.run_worker(store.set, "coupon:7", 1)
    async with world.random_faults("pause"):
        late = world.start_worker(lambda: (time.sleep(30), redeem()))
        await world.run_worker(redeem)
        await late.wait()


@quick
async def test_only_the_setup_is_in_the_faults(world):
    """no fault reached the code under test"""
    async with world.random_faults("pause"):
        await world.run_worker(store.set, "coupon:7", 1)
    await world.run_workers(redeem)


seen = set()


@chaos.test(**settings | {"seeds": 10})
async def test_a_global_remains(world):
    """reset it in a fixture"""

    def work():
        with suppress(redis.RedisError):
            if store.get("coupon:7") and not seen:
                seen.add(store.incr("views"))

    await race(world, work)


@quick
async def test_await_is_forgotten(world):
    """`await` is missing"""

    async def work():
        redis.asyncio.from_url(URL).delete("coupon:7")

    await race(world, lambda: (count(), asyncio.run(work())))


@quick
async def test_assertion_is_swallowed(world):
    """raised AssertionError at test_app.py:"""

    def work():
        try:
            assert store.incr("views") < 2
        except Exception:
            logging.getLogger().exception("failed")

    await race(world, work)


@quick
async def test_argument_is_wrong(world):
    """unexpected keyword argument 'ttl'"""

    def work():
        count()
        with suppress(Exception):
            store.set("done", 1, ttl=5)

    await race(world, work)


@quick
async def test_framework_swallows_an_error(world):
    """was swallowed at flask/app.py:"""
    site = flask.Flask(__name__)
    site.get("/")(lambda: (count(), {}["user"]))
    await race(world, lambda: site.test_client().get("/"))


@quick
async def test_pool_swallows_an_error(world):
    """a pool job's TypeError"""

    def work():
        count()
        with ThreadPoolExecutor() as pool:
            pool.submit(redeem, 1, 2, 3)

    await race(world, work)


@quick
async def test_gather_swallows_an_error(world):
    """raised AttributeError"""

    async def job():
        with suppress(redis.RedisError):
            store.increment("views")

    async def work():
        await asyncio.gather(job(), return_exceptions=True)

    await race(world, lambda: (count(), asyncio.run(work())))


@chaos.test(**settings, intended="no_writes")
async def test_trio_worker_swallows_an_error(world):
    """intended=["no_writes", "swallowed_errors"]"""

    async def work():
        await trio.sleep(1)
        with suppress(Exception):
            len(None)

    await race(world, work)


@quick
async def test_subtest_fails(world, subtests):
    """--hypercache-seed=2"""
    await race(world, redeem)
    with subtests.test("seed"):
        assert world.seed != 2


class TestCase(unittest.TestCase):
    @quick
    async def test_unittest_subtest_fails(self, world):
        """--hypercache-seed=2"""
        await race(world, redeem)
        with self.subTest(seed=world.seed):
            assert world.seed != 2


@chaos.test(redis=True, seeds=1)
async def test_scripted_fault_is_too_late(world):
    """no fault reached the application"""
    await world.run_workers(count)
    await world.sleep(1)
    world.pause("redis1")


# Valid.


@chaos.test(redis=True, seeds=1)
async def test_scripted_run_needs_no_faults(world):
    assert not await world.run_worker(redeem)


@quick
async def test_race(world):
    assert (await race(world, redeem)).count(True) <= 1
    assert await world.run_worker(store.llen, "errors") == 0


@quick
async def test_a_key_with_another_id_is_missed(world):
    await world.run_worker(store.set, "views", 0)
    await race(world, lambda: (count(), redeem("coupon:8")))


@quick
async def test_one_worker_is_repeated(world):
    async with world.random_faults():
        await world.run_worker(count)


@quick
async def test_one_worker_crashes(world):
    await world.run_worker(store.set, "coupon:7", 1)
    async with world.random_faults("crash"):
        await world.run_worker(redeem)


@quick
async def test_threads_race(world):
    def work():
        with ThreadPoolExecutor() as pool:
            return [*pool.map(redeem, ["coupon:7"] * 2)]

    await race(world, work, count=1)


@quick
async def test_tasks_race(world):
    async def work():
        async with redis.asyncio.from_url(URL) as client:
            calls = client.get("coupon:7"), client.delete("coupon:7")
            await asyncio.gather(*calls, return_exceptions=True)

    await race(world, lambda: asyncio.run(work()), count=1)


@quick
async def test_errors_are_expected(world, subtests):
    class Lazy:
        def __getattr__(self, name):
            return getattr(object(), name)

    def refuse():
        raise TypeError

    def work():
        count()
        assert not hasattr(Lazy(), "size")
        with suppress(Exception):
            with suppress(LookupError):
                _ = {}["user"]
            refuse()
        with suppress(Exception):
            mock.Mock(side_effect=KeyError)()

    await race(world, work)
    with pytest.raises(TypeError):
        await world.run_worker(lambda: len(None))
    with subtests.test():
        pytest.skip()


@chaos.test(**settings, intended=["no_faults", "no_writes", "unused_keys"])
async def test_doubts_are_declared(world):
    await race(world, redeem, "unknown")

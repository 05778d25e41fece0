"""Redis tests that are useless by mistake, and similar valid ones; `test_doubts.py` runs them.

A useless test's docstring is a part of the advice that it must fail with.
"""

import asyncio
import json
import logging
import multiprocessing
import queue
import time
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from logging.handlers import QueueHandler, QueueListener
from unittest import mock

import flask
import pytest
import redis
import redis.asyncio
import trio
from limits import RateLimitItemPerMinute
from limits.storage import RedisStorage
from limits.strategies import FixedWindowRateLimiter
from loguru import logger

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


def hit_limit(user):
    with suppress(redis.RedisError):
        limiter = FixedWindowRateLimiter(RedisStorage(URL))
        return limiter.hit(RateLimitItemPerMinute(1), user)


async def race(world, function, *arguments, count=2):
    await world.run_worker(store.mset, {"coupon:7": 1, "views": 0})
    async with world.random_faults():
        return await world.run_workers(function, *arguments, count=count)


# Useless by mistake.


@quick
async def test_key_is_misspelt(world):
    """wrote nothing in any run, as in `GET coupon-7 -> nil`"""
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


@pytest.fixture
def coupon():
    store.set("coupon:7", 1)


@quick
async def test_key_of_a_fixture_is_misspelt(world, coupon):
    """found nothing and wrote nothing"""
    async with world.random_faults():
        await world.run_workers(redeem, "coupon-7")


@quick
async def test_key_of_a_fixture_is_misspelt_and_another_is_written(world, coupon):
    """it writes 'coupon:7', but they get `GET coupon-7 -> nil`"""
    async with world.random_faults():
        await world.run_workers(lambda: (count(), redeem("coupon-7")))


@quick
async def test_counter_is_misspelt(world):
    """but they get `DECRBY view 1 -> -1`"""

    def work():
        with suppress(redis.RedisError):
            store.decr("view")

    await race(world, work)


@quick
async def test_queue_is_misspelt(world):
    """it writes 'jobs', but they get `LPOP job -> nil`"""

    def work():
        with suppress(redis.RedisError):
            store.set("heartbeat", 1)
            store.lpop("job")

    await world.run_worker(store.rpush, "jobs", 1)
    async with world.random_faults():
        await world.run_workers(work)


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
async def test_different_workers_run_in_turn(world):
    """c1 and c2 ran in turn"""
    async with world.random_faults():
        for function in (count, redeem):
            await world.start_worker(function).wait()


@quick
async def test_second_worker_comes_too_late(world):
    """c1 and c2 ran in turn"""
    async with world.random_faults():
        for worker in [world.start_worker(lambda s=s: (time.sleep(s), count())) for s in (0, 120)]:
            await worker.wait()


@quick
async def test_requests_run_in_turn(world):
    """c1 and c2 ran in turn"""
    async with world.random_faults():
        for _ in range(2):
            await world.run_worker(hit_limit, "ada")


@quick
async def test_only_the_setup_of_a_lone_worker_is_in_the_faults(world):
    """no fault reached the code under test"""
    async with world.random_faults("pause"):
        await world.run_worker(store.set, "coupon:7", 1)
    await world.run_worker(redeem)


@quick
async def test_only_the_setup_is_in_the_faults(world):
    """no fault reached the code under test"""
    async with world.random_faults("pause"):
        await world.run_worker(store.set, "coupon:7", 1)
    await world.run_workers(redeem)


@quick
async def test_only_the_check_is_in_the_faults(world):
    """no fault reached the code under test"""
    await world.run_workers(count)
    async with world.random_faults("pause"):
        assert await world.run_worker(lambda: store.get("views")) == b"2"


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
async def test_fallback_hides_an_error(world):
    """raised TypeError"""

    def price():
        try:
            return store.get("views") + 1
        except Exception:  # noqa: BLE001
            logging.getLogger().debug("a miss")
        logging.getLogger().warning("the price is %s", 0)
        return 0

    await race(world, price)


@quick
async def test_framework_swallows_an_error(world):
    """was swallowed at flask/app.py:"""
    site = flask.Flask(__name__)
    site.get("/")(lambda: (count(), len(None)))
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


@chaos.test(**settings, intended="early_check")
async def test_trio_worker_swallows_an_error(world):
    """intended=["early_check", "swallowed_errors"]"""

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
    await race(world, lambda: (count(), redeem("coupon:8")))


@pytest.mark.parametrize("state", ["cold", "warm", "expired", "deleted", "evicted"])
@chaos.test(**settings | {"systematic_runs": 6})  # the seeds rarely hit a read
async def test_reads_fall_back_to_the_database(world, state):
    def price():
        with suppress(redis.RedisError):
            return int(store.get("price") or 3)
        return 3

    if state != "cold":
        await world.run_worker(store.set, "price", 3, 1 if state == "expired" else None)
    if state == "deleted":
        await world.run_worker(store.delete, "price")
    if state == "evicted":
        world.evict()
    await world.sleep(2)
    async with world.random_faults():
        assert await world.run_workers(price) == [3, 3]


@quick
async def test_users_have_their_own_keys(world):
    await world.run_worker(store.mset, {"coupon:a": 1, "coupon:b": 1})
    async with world.random_faults("pause"):
        workers = [world.start_worker(redeem, f"coupon:{user}") for user in "ab"]
        assert [await worker.wait() for worker in workers] == [True, True]
    assert await world.run_worker(store.get, "coupon:c") is None


@quick
async def test_one_worker_has_no_rival(world):
    await race(world, redeem, count=1)


@quick
async def test_one_worker_calls_the_client_itself(world):
    async with world.random_faults("pause"):
        assert await world.run_worker(store.incr, "views") == 1


@quick
async def test_setup_and_check_are_in_the_faults(world):
    async with world.random_faults("pause"):
        await world.run_worker(store.set, "coupon:7", 1)
        assert await world.run_worker(redeem)
        assert not await world.run_worker(store.exists, "coupon:7")


@quick
async def test_a_library_limits_two_requests(world):
    async with world.random_faults():
        assert (await world.run_workers(hit_limit, "ada")).count(True) <= 1


@pytest.mark.parametrize(
    "log",
    [logging.getLogger().exception, logger.warning, lambda _: traceback.print_exc()],
    ids=["logging", "loguru", "traceback"],
)
@quick
async def test_a_bad_event_is_logged_and_set_aside(world, log):
    def consume():
        while event := store.lpop("events"):
            try:
                store.incrby("total", json.loads(event)["amount"] + 0)
            except Exception:  # noqa: BLE001
                log("a bad event")
                store.rpush("events:dead", event)

    await world.run_worker(store.rpush, "events", '{"amount": 1}', '{"amount": null}', "{}")
    async with world.random_faults("pause"):
        await world.run_workers(consume)
    assert await world.run_worker(store.llen, "events:dead") == 2


@pytest.mark.parametrize(
    "log",
    [
        lambda error: logging.getLogger().error("failed", exc_info=error),
        lambda error: logging.getLogger().error("failed: %s", [error]),
        lambda error: logger.warning(f"failed: {error}"),
        lambda error: traceback.print_exception(error),  # noqa: PLW0108 - the application calls it
    ],
    ids=["exc_info", "argument", "text", "traceback"],
)
@quick
async def test_an_error_is_logged_after_it_was_caught(world, log):
    async def job():
        len(None)

    async def work():
        log(*await asyncio.gather(job(), return_exceptions=True))

    await race(world, lambda: (count(), asyncio.run(work())))


@pytest.mark.usefixtures("coupon")
@quick
async def test_a_fixture_stores_a_key_for_other_tests(world):
    async with world.random_faults():
        await world.run_workers(lambda: (count(), redeem("coupon:8")))


@quick
async def test_a_version_that_the_setup_has_read_is_deleted(world):
    await world.run_worker(lambda: store.set(f"page:{store.get('version')}", 1))
    async with world.random_faults("pause"):
        await world.run_workers(lambda: (count(), store.delete("version")))


@pytest.mark.parametrize("fault", ["crash", "lose_replies"])
@chaos.test(**settings | {"systematic_runs": 8})
async def test_a_fault_strikes_before_the_handler_logs(world, fault):
    def consume():
        with suppress(redis.RedisError):
            try:
                store.incrby("total", (store.getdel("coupon:7") or 0) + 0)
            except Exception:
                store.rpush("events:dead", 1)
                logging.getLogger().exception("a bad event")

    await world.run_worker(store.set, "coupon:7", 1)
    async with world.random_faults(fault):
        await world.run_worker(consume)


@quick
async def test_an_error_handler_logs(world):
    site = flask.Flask(__name__)
    site.get("/")(lambda: (count(), len(None)))
    site.errorhandler(Exception)(lambda error: site.logger.error(error) or ("failed", 500))
    await race(world, lambda: site.test_client().get("/"))


@quick
async def test_an_error_is_translated(world):
    def parse():
        try:
            len(None)
        except Exception as error:
            raise LookupError from error

    def work():
        count()
        with suppress(LookupError):
            parse()

    await race(world, work)


@pytest.fixture(scope="module", params=[queue.Queue, multiprocessing.Queue])
def queued_log(request):
    log, records = logging.Logger("shop"), request.param()  # noqa: LOG001 - it gets no other handler
    log.addHandler(QueueHandler(records))
    listener = QueueListener(records, logging.NullHandler())
    listener.start()
    yield log
    thread = listener._thread
    listener.enqueue_sentinel()
    thread.join(60)
    assert not thread.is_alive()


@quick
async def test_logging_is_queued(world, queued_log):
    def work():
        try:
            count()
            time.sleep(1)
        finally:  # in a killed worker, this runs after the test
            queued_log.warning("a request")

    await race(world, work)
    worker = world.start_worker(work)
    await world.sleep(0.5)
    await world.crash(worker.name)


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
        raise ValueError

    def work():
        count()
        assert not hasattr(Lazy(), "size")
        with suppress(Exception):
            with suppress(TypeError):
                len(None)
            refuse()

    await race(world, work)
    with pytest.raises(TypeError):
        await world.run_worker(lambda: len(None))
    with subtests.test():
        pytest.skip()


@chaos.test(**settings, intended=["no_faults", "no_writes", "unused_keys"])
async def test_doubts_are_declared(world):
    await race(world, redeem, "unknown")

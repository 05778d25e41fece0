"""Calls that users of redis-py, `limits` and Django would guess are correct, or raise."""

import asyncio
import copy
import inspect
import pickle

import attrs
import pytest
import trio

from cluster.client import Cache, Stamp, limiting
from cluster.client.caching import cached
from cluster.client.limiting import Hit, RateLimit
from cluster.client.methods import error_log
from cluster.client.methods.awaitables import must_be_awaited
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.errors import InvalidKey, InvalidValue
from tests.client.kit.fake_cluster import in_time

LOGGED = []


@pytest.fixture(autouse=True)
def unthrottled_log(monkeypatch):
    LOGGED.clear()
    limiting._warn_once_of_both_uses.cache_clear()
    monkeypatch.setattr(LogThrottle, "suffix", lambda *_: "")
    monkeypatch.setattr(error_log._logger, "warning", lambda *line, **_: LOGGED.append(line))


def warnings():
    """Return the number of warnings since the last call."""
    count = len(LOGGED)
    LOGGED.clear()
    return count


@in_time
async def test_results_are_true_if_the_call_succeeded(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "logins", 2, per=60)
        assert [bool(await limit.hit()) for _ in range(3)] == [True, True, False]
        for exists in (False, True):
            assert bool(await cache.get_entry("k")) is exists
            assert bool(await cache.ttl("k")) is exists
            assert bool(await cache.replace("k", 0)) is exists
            assert bool(await cache.add("k", 0)) is not exists
        stamp = await cache.set("k", 1)
        assert await cache.delete("k", expected=stamp)
        assert not await cache.delete("k", expected=stamp)
        assert await cache.delete("k") > stamp


@in_time
async def test_the_result_of_a_delete_is_a_stamp_without_a_truth_value(town):
    async with town.client("a") as cache:
        stamp, stamps = await cache.delete("k"), await cache.delete_many(["k"])
    for result in (stamp, stamps, stamps["k"]):
        with pytest.raises(TypeError, match=r"use `pop\(key\)`"):
            bool(result)
    assert stamps["k"] > stamp == Stamp.parse(str(stamp))
    assert pickle.dumps(stamp).count(b"Stamp") == 1
    assert type(pickle.loads(pickle.dumps(stamp))) is Stamp


@in_time
async def test_a_call_without_await_has_no_truth_value_and_no_effect(town):
    async with town.client("a") as cache:
        of_a_key = (cache.get, cache.get_entry, cache.exists, cache.ttl, cache.delete, cache.pop)
        of_a_pair = (cache.add, cache.replace, cache.touch, cache.expire, cache.incr, cache.decr)
        for call in (
            *(method("k") for method in of_a_key),
            *(method("k", 1) for method in of_a_pair),
            *(method({"k": 1}) for method in (cache.get_many, cache.add_many, cache.delete_many)),
            cache.update("k", bool),
            cache.get_or_load("k", trio.lowlevel.checkpoint),
            RateLimit(cache, "logins", 5, per=60).hit(),
            cached(cache, 60)(trio.sleep)(0),
        ):
            with pytest.raises(TypeError, match="add `await`"):
                bool(call)
        with pytest.raises(TypeError, match="async for"):
            bool(cache.keys())
        assert not any(node.table for node in town.nodes)


@must_be_awaited
async def double(number, sleep):
    await sleep(0)
    return 2 * number


def test_frameworks_recognize_the_methods_and_their_calls():
    assert inspect.iscoroutinefunction(Cache.delete)
    assert inspect.iscoroutinefunction(Cache.__new__(Cache).add)
    call = double(1, asyncio.sleep)
    assert inspect.iscoroutine(call)
    assert inspect.getcoroutinestate(call) == inspect.CORO_CREATED
    assert asyncio.run(call) == trio.run(double, 1, trio.sleep) == 2


def test_a_call_can_be_a_task_and_be_cancelled():
    async def main():
        slow = asyncio.create_task(double(1, lambda _: asyncio.sleep(60)))
        assert "double()" in repr(slow)
        results = await asyncio.gather(double(1, asyncio.sleep), double(2, asyncio.sleep))
        slow.cancel()
        await asyncio.wait([slow])
        return results, slow.cancelled()

    assert asyncio.run(main()) == ([2, 4], True)


@pytest.mark.parametrize(
    ("is_allowed", "check"),
    [
        (True, lambda hit: hit and not hit.is_allowed),
        (False, lambda hit: hit.is_allowed or bool(hit)),
    ],
)
def test_a_hit_that_is_truth_tested_and_asked_is_reported_once(is_allowed, check):
    for expected in (1, 0):
        check(Hit(is_allowed, left=0))
        assert warnings() == expected


def test_a_hit_that_is_used_in_one_way_is_a_plain_value():
    tested, asked = Hit(is_allowed=False, left=0), Hit(is_allowed=False, left=0)
    for _ in range(2):
        assert not tested
        assert not asked.is_allowed
    assert tested == asked == copy.copy(tested) == pickle.loads(pickle.dumps(tested))
    assert hash(tested) == hash(asked)
    assert repr(tested) == "Hit(is_allowed=False, left=0, retry_after_s=0.0)"
    assert attrs.asdict(asked) == {"is_allowed": False, "left": 0, "retry_after_s": 0.0}
    assert warnings() == 0


@in_time
async def test_storing_with_a_timeout_needs_a_ttl(town):
    async def load():
        return 1

    async with town.client("a") as cache:
        for write, args in (
            (cache.set, ("k", 1)),
            (cache.add, ("k", 1)),
            (cache.replace, ("k", 1)),
            (cache.incr, ("k",)),
            (cache.decr, ("k",)),
            (cache.update, ("k", bool)),
            (cache.get_or_load, ("k", load)),
            *((each, [{"k": 1}]) for each in (cache.set_many, cache.add_many, cache.incr_many)),
        ):
            with pytest.raises(InvalidValue, match="pass `ttl=SECONDS`"):
                await write(*args, timeout=30)
            assert not await cache.exists("k")
            await write(*args, ttl=None, timeout=5)
            assert await cache.exists("k") is (write != cache.replace)
            await cache.delete("k")


@in_time
async def test_other_guesses_raise(town):
    async with town.client("a") as cache:
        for guess in (
            lambda: cache.set("k", 1, ex=60),
            lambda: cache.set("k", 1, nx=True),
            lambda: cache.set("k", 1, 0),
            lambda: cache.expire("k", -1),
            lambda: cache.delete("a", "b"),
            lambda: cache.delete("a", expected=None),
            lambda: cache.replace("a", 1, expected=None),
            lambda: cache.delete(["a", "b"]),
            lambda: cache.exists("a", "b"),
            lambda: cache.get_many("ab"),
            lambda: cache.incr("k", 1.5),
            lambda: cache.clear("user:*"),
            lambda: cache.clear("user:*:"),
            lambda: cache.lock("k", blocking=False).__aenter__(),
            lambda: cache.lock("k", timeout=None).__aenter__(),
            lambda: cache.lock("k").acquire(),
            lambda: RateLimit(cache, "api", "5/minute", 60).hit(),
            lambda: RateLimit(cache, "api", 5, "minute").hit(),
            lambda: RateLimit(cache, "api", 5, 60).hit("login", "ada"),
            lambda: RateLimit(cache, "api", 5, 60).hit(None),
            lambda: RateLimit(cache, "api", 5, 60).hit("ada", cost=0),
        ):
            with pytest.raises((AttributeError, TypeError, InvalidKey, InvalidValue)):
                await guess()


@in_time
async def test_a_value_in_the_wrong_position_stays_out_of_the_error(town):
    async with town.client("a") as cache:
        for guess in (
            lambda: cache.set("k", 60, "secret"),
            lambda: cache.incr("k", "secret"),
            lambda: cache.delete("k", expected={"value": "secret"}),
        ):
            with pytest.raises(InvalidValue) as raised:
                await guess()
            assert "secret" not in str(raised.value)


@pytest.mark.slow
def test_a_listing_is_false_without_keys(hypercache):
    hypercache.set_many({"a1": 1, "a2": 2})
    assert not hypercache.keys("b")
    keys = hypercache.keys("a")
    assert [bool(keys), bool(keys), sorted(keys)] == [True, True, ["a1", "a2"]]

"""Calls that users of redis-py, `limits` and Django would guess are correct, raise or warn."""

import copy
import pickle

import attrs
import pytest

from cluster.client import Stamp, limiting
from cluster.client.limiting import Hit, RateLimit
from cluster.client.methods import error_log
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
        assert warnings() == 0
        assert await cache.delete("k")
        assert warnings() == 1


@in_time
async def test_delete_returns_a_plain_stamp(town):
    async with town.client("a") as cache:
        stamp = await cache.delete("k")
    assert type(stamp) is Stamp
    assert pickle.dumps(stamp) == pickle.dumps(Stamp(stamp))
    assert Stamp(stamp)
    assert not Stamp()
    assert warnings() == 0


def test_a_result_of_delete_that_0_8_0_pickled_loads_as_a_stamp():
    stamp = pickle.loads(
        b"\x80\x04\x95J\x00\x00\x00\x00\x00\x00\x00\x8c\x1bcluster.client.methods.data\x94\x8c\x0f"
        b"_TombstoneStamp\x94\x93\x94C\x100123456789abcdef\x94\x85\x94\x81\x94."
    )
    assert (type(stamp), stamp) == (Stamp, b"0123456789abcdef")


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
async def test_two_windows_on_one_counter_are_reported(town):
    async with town.client("a") as one, town.client("b") as other:
        burst, hourly = RateLimit(one, "api", 10, per=1), RateLimit(one, "api", 12, per=3600)
        await burst.hit("ada")
        await hourly.hit("grace")
        await RateLimit(one, "api", 99, per=3600).hit("grace")
        assert warnings() == 0
        await hourly.hit("ada")
        assert warnings() == 1
        await RateLimit(other, "api", 10, per=1).hit("grace")
        assert warnings() == 1


@in_time
async def test_a_timeout_in_place_of_a_ttl_is_reported(town):
    async with town.client("a") as cache:
        for write, args in ((cache.set, "kv"), (cache.add, "kv"), (cache.set_many, [{"k": 1}])):
            await write(*args, timeout=5)
            await write(*args, ttl=60, timeout=300)
            await write(*args, ttl=None, timeout=300)
            assert warnings() == 0
            await write(*args, timeout=300)
            assert warnings() == 1


@in_time
async def test_other_guesses_raise(town):
    async with town.client("a") as cache:
        for guess in (
            lambda: cache.set("k", 1, ex=60),
            lambda: cache.set("k", 1, nx=True),
            lambda: cache.set("k", 1, 0),
            lambda: cache.expire("k", -1),
            lambda: cache.delete("a", "b"),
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


@pytest.mark.slow
def test_a_listing_is_false_without_keys(hypercache):
    hypercache.set_many({"a1": 1, "a2": 2})
    assert not hypercache.keys("b")
    keys = hypercache.keys("a")
    assert [bool(keys), bool(keys), sorted(keys)] == [True, True, ["a1", "a2"]]


@in_time
async def test_a_load_whose_timeout_looks_like_a_ttl_is_reported(town):
    async def load():
        return 1

    async with town.client("a") as cache:
        for options in ({}, {"timeout": 300, "ttl": 9}, {"timeout": 300, "ttl": None}):
            await cache.get_or_load("k", load, **options)
            assert warnings() == 0
        await cache.get_or_load("k", load, timeout=300)
        assert warnings() == 1

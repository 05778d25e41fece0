"""`invalidate` reaches the results of all equal calls, and those calls still get their own."""

import dataclasses
import datetime as dt
import enum
import random
from collections import Counter, OrderedDict
from decimal import Decimal
from fractions import Fraction
from itertools import product
from pathlib import Path, PurePosixPath
from unittest.mock import patch
from zoneinfo import ZoneInfo

import attrs
import pytest
import tenacity
import trio

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.client.caching.keys.call_keys import CallKeys
from cluster.core.messages.operations import Delete
from tests.client.caching.keys.test_call_keys import (
    KEYS,
    Celsius,
    Filter,
    Safe,
    checking,
    is_deleted,
)
from tests.client.kit.fake_cluster import in_time
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.kit.waiting import until

State = enum.StrEnum("State", "PAID")
Rank = enum.IntEnum("Rank", "FIRST")
NOON = dt.datetime(2030, 1, 1, 12, tzinfo=dt.UTC)
SEVENS = (7, 7.0, Decimal(7))


@dataclasses.dataclass
class Request:
    user: object
    trace: int = dataclasses.field(default=0, compare=False)


@attrs.frozen
class Login:
    name: str = attrs.field(eq=str.lower)


@dataclasses.dataclass
class Entity:
    number: int
    label: str

    __hash__ = None

    def __eq__(self, other):
        return self.number == other.number


EQUAL = [
    [0, False, 0.0, -0.0, Decimal("0.00")],
    [1, True, 1.0, Fraction(1), Rank.FIRST, 1 + 0j],
    [b"a", bytearray(b"a"), memoryview(b"a")],
    [range(0), range(2, 2)],
    [{}, frozendict()],
    [0.5, Decimal("0.50"), Fraction(1, 2)],
    [2**60 + 1, Decimal(2**60 + 1)],
    [10**400, Decimal("1e400")],
    ["paid", State.PAID, Safe("paid")],
    [(20,), Celsius(20)],
    [{1, 2}, frozenset((2.0, True))],
    [{"a": 1, "b": 2}, {"b": 2, "a": 1}, OrderedDict(b=2, a=1), Counter("abb")],
    [{"c": 1, "d": 2}, frozendict(c=1, d=2), frozendict(d=2.0, c=1)],
    [NOON, NOON.astimezone(ZoneInfo("Asia/Tokyo")), NOON.replace(fold=1)],
    [Path("a"), PurePosixPath("a")],
    [Filter(), Filter(colour="red")],
    [Request(7), Request(7.0, trace=2)],
    [Login("Ada"), Login("ADA")],
    [Entity(1, "old"), Entity(1, "new")],
]


@pytest.mark.parametrize("values", EQUAL)
def test_equal_values_have_their_own_results_and_invalidate_each_other(values):
    assert len({KEYS.key_of(value) for value in values}) == len(values)
    for one, other in product(values, repeat=2):
        assert one == other
        assert is_deleted(KEYS.keys_to_load(one), KEYS.keys_to_delete(other))
    for unequal in [each[0] for each in EQUAL if each is not values]:
        assert not is_deleted(KEYS.keys_to_load(values[0]), KEYS.keys_to_delete(unequal))


def five(a, b, c, d, e):
    """Not called."""


@pytest.mark.slow
def test_any_combination_of_equal_arguments_is_invalidated():
    rng, keys = random.Random(0), CallKeys(five)
    nestings = [lambda value: value] * 6 + [Request, lambda value: {"a": [value]}]
    for _ in range(100):
        pools = rng.choice([EQUAL, [[0, False], [1, True]]])
        shape = [(rng.choice(nestings), rng.choice(pools)) for _ in range(5)]
        one, other = ([nest(rng.choice(pool)) for nest, pool in shape] for _ in range(2))
        assert is_deleted(keys.keys_to_load(*one), keys.keys_to_delete(*other))


def test_plain_calls_need_no_group():
    for value in (7, -1.5, True, None, "a", b"a", [1, ("a",)], {"a": 1}, NOON, NOON.date()):
        assert KEYS.keys_to_load(value) == (KEYS.key_of(value), None)


def without_wraps(function):
    return lambda *args, **kwargs: function(*args, **kwargs)  # noqa: PLW0108 - as people write them


def fetch(user, page, limit=10):
    """Not called."""


def reporting(function, report=five):
    return lambda *args, **kwargs: report and function(*args, **kwargs)


@pytest.mark.parametrize("decorate", [checking, tenacity.retry, without_wraps])
def test_behind_a_decorator_invalidate_covers_all_spellings_and_refuses_wrong_ones(decorate):
    keys = CallKeys(decorate(fetch), "fetch")
    calls = [((7, 2), {}), ((), {"page": 2, "user": 7}), ((7, 2, 10), {}), ((7,), {"page": 2})]
    for (args, kwargs), (others, named) in product(calls, repeat=2):
        loaded = keys.keys_to_load(*args, **kwargs)
        assert is_deleted(loaded, keys.keys_to_delete(*others, **named))
        assert not is_deleted(loaded, keys.keys_to_delete(8, 2))
    for args, kwargs in (((), {}), ((7,), {}), ((7, 2), {"limt": 5}), ((7, 2, 5, 6), {})):
        with pytest.raises(TypeError, match="key="):
            keys.keys_to_delete(*args, **kwargs)


def test_invalidate_covers_calls_with_an_argument_that_the_decorator_consumes():
    keys = CallKeys(checking(fetch))
    assert is_deleted(keys.keys_to_load("token", 7, 2, 5), keys.keys_to_delete(7, 2, 5))


def test_invalidate_covers_all_calls_if_the_decorated_function_is_unknown():
    keys = CallKeys(reporting(fetch))
    assert is_deleted(keys.keys_to_load(7, 2), keys.keys_to_delete(7))


def test_invalidate_covers_a_call_that_names_an_ignored_argument():
    keys = CallKeys(checking(fetch), "fetch", ["user"])
    assert is_deleted(keys.keys_to_load(user="ada", page=2), keys.keys_to_delete("ada", 2))


class Prices:
    def __init__(self, takes_s=0.0):
        self.version, self.runs, self.takes_s = 1, 0, takes_s

    async def price(self, item):
        self.runs += 1
        version = self.version
        await trio.sleep(self.takes_s)
        return [repr(item), version]

    def cached_in(self, cache, ttl=60, **options):
        return cached(cache, ttl, name="price", **options)(self.price)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"near": 30}])
def test_equal_calls_stay_cached_side_by_side_until_one_is_invalidated(options):
    @in_time
    async def check(town):
        async with town.client("a", **options) as cache:
            source = Prices()
            price = source.cached_in(cache)
            for invalidated in SEVENS:
                for item in SEVENS * 3:
                    assert await price(item) == [repr(item), source.version]
                assert source.runs == len(SEVENS) * source.version
                source.version += 1
                await price.invalidate(invalidated)

    check()


@pytest.mark.slow
@in_time
async def test_concurrent_callers_of_group_members_run_the_function_once_for_each(town):
    source = Prices(1.0)
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        for cache, item in product((one, other), SEVENS * 3):
            nursery.start_soon(source.cached_in(cache), item)
    assert source.runs == len(SEVENS)


@pytest.mark.slow
@in_time
async def test_a_run_in_flight_does_not_outlive_the_invalidation_of_an_equal_call(town):
    async with town.client("a") as one, town.client("b") as other:
        source = Prices(1.0)
        here, there = source.cached_in(one), source.cached_in(other)
        async with trio.open_nursery() as nursery:
            for item in SEVENS:
                nursery.start_soon(here, item)
            await until(lambda: source.runs == len(SEVENS))
            source.version = 2
            await there.invalidate(Fraction(7))
            assert await there(7.0) == ["7.0", 2]
        assert [(await here(item))[1] for item in SEVENS] == [2, 2, 2]


@pytest.mark.slow
@patch("cluster.client.methods.loading.groups.LOAD_MARGIN_S", 0)
@in_time
async def test_a_group_in_use_does_not_expire(town):
    async with town.client("a") as cache:
        price = Prices(1.0).cached_in(cache, ttl=12, refresh=8)
        for turn in range(16):
            for item in SEVENS[1:]:
                with trio.fail_after(0.5 if turn else 5):
                    await price(item)
            if not turn:
                deletes = len(town.requests(Delete))
            await trio.sleep(5)
        assert len(town.requests(Delete)) == deletes


@in_time
async def test_callers_of_a_group_member_share_runs_during_an_outage(town):
    async with town.client("a", timeout=0.5) as cache:
        source = Prices(1.0)
        price = source.cached_in(cache)
        for node in town.nodes:
            town.stop(node)
        await trio.sleep(1)
        with trio.fail_after(4):
            async with trio.open_nursery() as nursery:
                for _ in range(10):
                    nursery.start_soon(price, 7.0)
        assert 1 <= source.runs <= 2


@pytest.mark.slow
@virtual()
async def test_an_old_result_is_not_used_if_the_delete_of_a_joining_member_is_lost():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        source = Prices()
        price = source.cached_in(cache)
        await price(7.0)
        await trio.sleep(1)
        source.version = 2
        await price.invalidate(7)
        await cache.add("other", 1)  # its delete gets the same kind of stamp as that of a result
        delete = type(cache).delete

        def lose(self, key, **options):
            return delete(self, "other" if key == b"price(7.0)" else key, **options)

        with patch.object(type(cache), "delete", lose):
            assert await price(7.0) == ["7.0", 2]

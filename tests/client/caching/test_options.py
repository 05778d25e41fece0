"""`name`, `ignore` and `store_if`, and other decorators below `cached`."""

import functools

import pytest
import tenacity
import trio

from cluster.client import blocking
from cluster.client.caching import cached
from cluster.client.caching.keys.call_keys import CallKeys
from cluster.errors import InvalidKey, InvalidValue
from tests.client.caching.keys.test_call_keys import Shop, is_deleted, passing, report, rows, scaled
from tests.client.caching.test_caching import logged
from tests.client.caching.test_equal_arguments import without_wraps
from tests.client.kit.fake_cluster import PATIENCE_S, in_time
from tests.client.kit.threaded_nodes import nodes_beside


class Timed:
    def __init__(self, function):
        self.function = function

    def __call__(self, *args, **kwargs):
        return self.function(*args, **kwargs)


def timed_with_wraps(function):
    return functools.update_wrapper(Timed(function), function)


def key_of(function, **options):
    return cached(None, 60, **options)(function).key_of


def test_a_name_replaces_the_identity_of_any_callable():
    closure = scaled(object())
    for function in (closure, tenacity.retry(closure), Shop(object()), Shop(object()).price):
        assert key_of(function, name="shop.price")(7) == "shop.price(7)"
    assert key_of(closure, name="price", key=lambda item: f"a:{item}")(7) == "price(a:7)"


@pytest.mark.parametrize("decorate", [lambda function: function, passing, tenacity.retry])
def test_ignored_parameters_are_left_out(decorate):
    def load(shop, db, user, *, request=None): ...

    key = key_of(decorate(load), name="load", ignore=("shop", "db", "request"))
    assert key(object(), object(), 7) == key(1, 2, 7, request=object()) == "load(7)"
    assert key(object(), user=7, db=object()) == key(user=7) != key(user=8)


def test_variable_parameters_can_be_ignored():
    key = key_of(report, name="report", ignore=("more", "options"))
    assert key(7, True, object(), other=object()) == key(7, full=True) == "report(7, True)"


def test_functions_that_ignore_different_parameters_share_no_key():
    assert key_of(report, ignore="user")(1, 2) != key_of(report, ignore="full")(2, 1)


def test_data_is_not_taken_for_an_ignored_argument_that_a_decorator_inserts():
    key = key_of(rows, ignore=("database",))
    assert key(user=7) != key(user=8)
    for args in ((7, 5), (object(),), (object(), 5)):
        with pytest.raises(InvalidKey):
            key(*args)


@pytest.mark.parametrize(
    "options",
    [
        *({"name": name} for name in ("", "a(b", "a<b", "x" * 201, b"a", "\ud800")),
        {"ignore": ("usr",)},
        {"name": "a", "ignore": ("user",), "key": str},
        {"key": str},
        {"store_if": True},
        {"store_if": trio.sleep},
    ],
)
def test_invalid_options_fail_at_decoration(options):
    with pytest.raises(InvalidValue):
        key_of(report, **options)


@in_time
async def test_results_that_the_predicate_rejects_are_returned_but_not_stored(town):
    async with town.client("a") as cache:
        unstorable = object()
        results = iter([None, unstorable, "Ada", "Bob"])

        @cached(cache, 60, name="user", store_if=lambda user: isinstance(user, str))
        async def user():
            return next(results)

        with logged() as lines:
            assert [await user() for _ in range(4)] == [None, unstorable, "Ada", "Ada"]
        assert (lines, cache.statistics().loads.not_stored) == ([], 0)
        with pytest.raises(ZeroDivisionError):
            await cached(cache, 60, name="other", store_if=lambda _: 1 / 0)(user)()


@pytest.mark.slow
@in_time
async def test_callers_do_not_queue_for_a_result_that_is_not_stored(town):
    runs = []

    async def nobody():
        runs.append(1)
        await trio.sleep(5)
        return len(runs) > 3

    async with town.client("a") as a, town.client("b") as b, town.client("c") as c:
        for runs_so_far in (3, 4):  # one in each process; one in all once the result is stored
            with trio.fail_after(11):
                async with trio.open_nursery() as nursery:
                    for cache in (a, b, c) * 5:
                        nursery.start_soon(cached(cache, 60, name="nobody", store_if=bool)(nobody))
            assert len(runs) == runs_so_far


@pytest.mark.slow
@pytest.mark.parametrize("decorate", [passing, without_wraps, Timed, timed_with_wraps])
def test_an_async_method_is_cached_and_invalidated_above_any_decorator(decorate):
    @in_time
    async def check(town):
        async with town.client("a") as cache:
            versions = iter(range(3))

            class Till(str):
                __slots__ = ()

                @cached(cache, 60, name="price")
                @decorate
                async def price(self, item):
                    return [item, next(versions)]

            monkeypatch.setattr("cluster.client.caching.keys.descriptions._suffix_of_class", repr)
            till = Till("a")
            assert await till.price(7) == await till.price(7) == [7, 0]
            await till.price.invalidate(7)
            assert await till.price(7) == [7, 1]
            await Till.price.invalidate(till, item=7)
            assert await till.price(7) == [7, 2]
            with pytest.raises(TypeError):
                await Till.price.invalidate(7)

    with pytest.MonkeyPatch.context() as monkeypatch:  # the class holds the test's own state
        check()


def test_a_decorator_that_runs_an_async_function_makes_it_a_plain_one():
    versions = iter(range(2))

    async def version():
        return next(versions)

    with nodes_beside() as town, blocking.connect(*town.addresses, timeout=PATIENCE_S) as cache:
        plain = cached(cache, 60, name="version")(
            functools.wraps(version)(lambda: trio.run(version))
        )
        assert [plain(), plain()] == [0, 0]


@pytest.mark.parametrize("decorate", [lambda function: function, tenacity.retry])
def test_invalidate_may_leave_out_ignored_arguments(decorate):
    def price(self, db, item, currency="EUR", rounded=False): ...

    keys = CallKeys(decorate(price), "price", ("self", "db"))
    loaded = keys.keys_to_load(object(), "main database", "tea", "USD")
    for ignored in ([], [object()], [object(), object()]):
        assert is_deleted(loaded, keys.keys_to_delete(*ignored, "tea", "USD"))
        assert not is_deleted(loaded, keys.keys_to_delete(*ignored, "rum", "USD"))


def test_a_warning_does_not_advise_to_ignore_all_keywords():
    with pytest.raises(InvalidKey, match="key=") as refused:
        key_of(report)(7, db=object())
    assert "ignore=" not in str(refused.value)

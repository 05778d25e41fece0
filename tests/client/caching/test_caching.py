"""Functions with cached results, in every kind of client."""

import asyncio
import logging
import threading
import time
from contextlib import contextmanager
from itertools import pairwise

import pytest
import trio
import uvloop

from cluster.client import asyncio as on_asyncio
from cluster.client import blocking
from cluster.client.caching import cached
from cluster.client.methods import error_log
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.errors import Contended, InvalidKey, InvalidValue, Unavailable, WrongContext
from tests.client.kit.fake_cluster import NODES, PATIENCE_S, in_both, in_time, run_in
from tests.client.kit.fakes import VALUE_MAX, WALL_MS
from tests.kit.waiting import until


@contextmanager
def logged():
    """Return what the client logs, as if it had not logged anything before."""
    lines = []
    handler = logging.Handler()
    handler.emit = lambda record: lines.append(record.getMessage())
    logger = logging.getLogger("cluster.client")
    logger.addHandler(handler)
    try:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(error_log, "_lines", LogThrottle())
            yield lines
    finally:
        logger.removeHandler(handler)


@in_both()
async def test_a_function_is_called_once_for_each_call(town):
    async with town.connect() as cache:
        calls = []

        @cached(cache, ttl=60)
        async def report(user, *, full=False):
            """Says something."""
            calls.append((user, full))
            await trio.lowlevel.checkpoint()
            return {"of": user}

        assert await report(7) == await report(user=7, full=False) == {"of": 7}
        assert await report(8) == {"of": 8}
        assert calls == [(7, False), (8, False)]
        assert report.__doc__ == "Says something."
        assert await cache.get(report.key_of(7)) == {"of": 7}
        await cache.delete(report.key_of(7))
        await report(7)
        assert len(calls) == 3


@pytest.mark.slow
@in_time
async def test_a_result_in_use_is_renewed_before_it_ends_and_nobody_waits(town):
    async with town.client("a") as one, town.client("b") as other:
        calls = []

        async def count():
            calls.append(trio.current_time())
            await trio.sleep(2)
            return len(calls)

        keep = {"ttl": 12, "refresh": 4, "name": "n"}
        functions = [cached(cache, **keep)(count) for cache in (one, other)]
        assert await functions[0]() == 1
        for _ in range(50):
            await trio.sleep(1)
            asked_at = trio.current_time()
            for function in functions:
                await function()
            assert trio.current_time() - asked_at < 0.5
        pauses = [later - earlier for earlier, later in pairwise(calls)]
        assert len(pauses) >= 4
        assert all(10 <= pause <= 12 for pause in pauses), "2 s to load, 8 s fresh; one loads"
        await trio.sleep(13)
        assert await functions[1]() == len(calls) == len(pauses) + 2, "an old one is not used"


@in_time
async def test_a_function_is_called_without_the_cluster(town):
    async with town.client("a", timeout=0.5) as cache:

        @cached(cache, ttl=60)
        async def answer():
            await trio.lowlevel.checkpoint()
            return 42

        assert await answer() == 42
        for node in town.nodes:
            town.stop(node)
        await trio.sleep(1)
        asked_at = trio.current_time()
        assert await answer() == 42
        assert trio.current_time() - asked_at < 1
    assert await answer() == 42, "the client is closed"


@pytest.mark.slow
@in_time
async def test_a_slow_function_is_called_once_if_its_timeout_covers_it(town):
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        calls, results = [], []

        async def slow():
            calls.append(trio.current_time())
            await trio.sleep(100)
            return "slow"

        keep = {"ttl": 60, "name": "n"}
        functions = [cached(cache, **keep, timeout=120)(slow) for cache in (one, other)]
        hasty = [cached(cache, **keep, timeout=5)(slow) for cache in (one, other)]

        async def ask(function):
            results.append(await function())

        for number in range(20):
            nursery.start_soon(ask, functions[number % 2])
        await trio.sleep(50)
        for function in hasty:
            asked_at = trio.current_time()
            with pytest.raises(Contended):
                await function()
            assert 5 <= trio.current_time() - asked_at < 6
        await until(lambda: len(results) == 20)
        assert results == ["slow"] * 20
        assert len(calls) == 1
        assert trio.current_time() < 102


@pytest.mark.slow
@pytest.mark.parametrize("is_same_process", [True, False])
def test_one_caller_takes_over_from_a_call_that_hangs(is_same_process):
    calls = []

    async def rates():
        calls.append(trio.current_time())
        await trio.sleep(1 if len(calls) > 1 else 1e6)  # the first call hangs

    async def check(town):
        async with town.client("a") as a, town.client("b") as b, town.client("c") as c:
            functions = [cached(cache, ttl=5, name="n")(rates) for cache in (a, b, c)]
            async with trio.open_nursery() as hung:
                hung.start_soon(functions[0])
                await trio.sleep(1)
                async with trio.open_nursery() as callers:
                    for function in 5 * (functions[:1] if is_same_process else functions[1:]):
                        callers.start_soon(function)
                hung.cancel_scope.cancel()
        assert len(calls) == 2
        assert 20 < calls[1] - calls[0] < 26

    in_time(check)()


@in_time
async def test_a_refresh_whose_arguments_were_changed_is_not_stored(town):
    async with town.client("a") as cache:

        @cached(cache, ttl=60, refresh=59)
        async def total(numbers):
            return sum(numbers)

        numbers = [1, 2]
        await total(numbers)
        await trio.sleep(2)
        with logged() as lines:
            await total(numbers)
            numbers.append(100)
            await until(lambda: lines)
        assert await cache.get(total.key_of([1, 2])) == 3


@pytest.mark.slow
@in_time
async def test_a_later_result_that_is_not_kept_is_told_about_once(town):
    async with town.client("a") as cache:
        for later in ([object()], [b"x" * VALUE_MAX], [{}.keys()]):

            async def rows(number, later=later):
                return later if number else []

            rows.__qualname__ = type(later[0]).__name__
            function = cached(cache, ttl=60, name=rows.__qualname__, key=str)(rows)
            with logged() as lines:
                assert await function(0) == []
                assert [await function(1) is later for _ in range(3)] == [True] * 3
            (line,) = lines
            assert f"{rows.__qualname__} is called each time" in line


@in_both()
async def test_errors_of_the_function_are_its_callers(town):
    async with town.connect() as cache:
        calls = []

        @cached(cache, ttl=60)
        async def fails(error):
            calls.append(error)
            await trio.lowlevel.checkpoint()
            raise {"own": ZeroDivisionError, "like": InvalidValue}[error]("no")

        for error, kind in (("own", ZeroDivisionError), ("like", InvalidValue)):
            with pytest.raises(kind, match=r"^no$"):
                await fails(error)
        assert calls == ["own", "like"]


@pytest.mark.slow
@in_time
async def test_waiting_callers_do_not_each_call_a_function_that_raises_unavailable(town):
    async with town.client("a") as cache, trio.open_nursery() as nursery:
        calls, told = [], []

        @cached(cache, ttl=60)
        async def fails():
            calls.append(1)
            await trio.sleep(1)
            raise Unavailable("another cluster")

        async def ask():
            with pytest.raises(Unavailable, match="another cluster"):
                await fails()
            told.append(1)

        for _ in range(20):
            nursery.start_soon(ask)
        await until(lambda: len(told) == 20)
        assert len(calls) == 2


@in_both()
async def test_results_that_cannot_be_kept_are_told_about_once(town):
    async with town.connect() as cache:
        with logged() as lines:

            @cached(cache, ttl=60)
            async def pair():
                await trio.lowlevel.checkpoint()
                return 1, {}.keys()

            assert await pair() == await pair() == (1, {}.keys())
    (line,) = lines
    assert "pair is called each time: its result is not cached" in line


@in_both()
async def test_methods_name_their_objects_themselves(town):
    async with town.connect() as cache:

        class Shop:
            def __init__(self, name):
                self.name = name

            @cached(cache, ttl=60, name="price", key=lambda self, item: f"{self.name}:{item}")
            async def price(self, item):
                await trio.lowlevel.checkpoint()
                return [self.name, item]

            @cached(cache, ttl=60)
            async def nameless(self):
                await trio.lowlevel.checkpoint()
                return self.name

        assert await Shop("a").price(1) == await Shop("a").price(item=1) == ["a", 1]
        assert await Shop("b").price(1) == ["b", 1]
        assert await cache.get(Shop.price.key_of(Shop("b"), 1)) == ["b", 1]
        with logged() as lines:
            assert [await Shop(name).nameless() for name in "aba"] == ["a", "b", "a"]
        (line,) = lines
        assert 'ignore=("self",)' in line
        with pytest.raises(InvalidKey):
            Shop.nameless.key_of(Shop("a"))


@in_time
async def test_functions_that_use_one_that_is_made_after_them(town):
    async with town.client("a") as cache:
        calls = []

        def make_price(by):
            @cached(cache, ttl=60)
            async def price(item):
                await trio.lowlevel.checkpoint()
                return found(item)

            def found(item):
                calls.append(item)
                return f"{by}:{item}"

            return price

        prices = [make_price("net"), make_price("gross")]
        assert [await price(1) for price in prices * 2] == ["net:1", "gross:1"] * 2
        assert len(calls) == 2
        unknown = object()
        price = make_price(unknown)
        with logged() as lines:
            assert [await price(1), await price(1)] == [f"{unknown}:1"] * 2
        assert len(calls) == 4
        (line,) = lines
        assert 'name="' in line


@in_time
async def test_keys_that_are_too_long_are_told_about_once(town):
    async with town.client("a") as cache:

        @cached(cache, ttl=60, name="search", key=str)
        async def search(words):
            await trio.lowlevel.checkpoint()
            return len(words)

        with logged() as lines:
            assert [await search("x" * length) for length in (2000, 2001)] == [2000, 2001]
            await search.invalidate("x" * 2000)
    (line,) = lines
    assert "search is called without its cache: InvalidKey. A key is empty, longer than" in line


def check_blocking_client(addresses):
    calls = []
    with blocking.connect(*addresses, timeout=PATIENCE_S) as cache:

        @cached(lambda: cache, ttl=60)
        def double(number):
            calls.append(number)
            return 2 * number

        @cached(cache, ttl=60)
        async def never():
            """Not called."""

        assert [double(2), double(number=2), double(3)] == [4, 4, 6]
        assert calls == [2, 3]
        with pytest.raises(WrongContext, match=r"never is an async .* cluster\.client\.asyncio"):
            asyncio.run(never())


async def check_asyncio_client(addresses):
    calls = []
    async with on_asyncio.connect(*addresses, timeout=PATIENCE_S) as cache:

        @cached(lambda: cache, ttl=60)
        async def triple(number):
            calls.append(number)
            await asyncio.sleep(0)
            return 3 * number

        @cached(cache, ttl=60)
        def never():
            """Not called."""

        assert await asyncio.gather(triple(2), triple(number=2), triple(3)) == [6, 6, 9]
        assert sorted(calls) == [2, 3]
        with pytest.raises(WrongContext, match=r"never is a plain .* cluster\.client\.blocking"):
            never()


@pytest.mark.slow
def test_plain_functions_have_a_cache_for_threads_and_others_one_of_asyncio():
    async def check(town):
        await trio.to_thread.run_sync(check_blocking_client, town.addresses)
        await trio.to_thread.run_sync(asyncio.run, check_asyncio_client(town.addresses))

    run_in("websocket", check, NODES, {})


class Slow:
    """A function that returns when `may_end` is set; `wall_ms` is the time on the nodes' clocks."""

    def __init__(self):
        self.wall_ms = WALL_MS
        self.calls = 0
        self.may_end = threading.Event()
        self.may_end.set()

    def __call__(self):
        self.calls += 1
        number = self.calls
        assert self.may_end.wait(PATIENCE_S)
        return number


def renewed_in_threads(addresses, slow):
    with blocking.connect(*addresses, timeout=PATIENCE_S) as cache:
        count = cached(cache, ttl=20, refresh=15, name="n")(slow)
        assert count() == 1
        slow.may_end.clear()
        slow.wall_ms += 6_000  # 14 s of the ttl are left, so a refresh is due
        cache.get("any")  # every answer contains the node's time
        assert [count(), count()] == [1, 1]
        slow.may_end.set()
        while count() == 1:
            time.sleep(0.01)
        assert count() == slow.calls == 2


async def renewed_in_a_loop(addresses, slow):
    async with on_asyncio.connect(*addresses, timeout=PATIENCE_S) as cache:

        @cached(cache, ttl=20, refresh=15, name="n")
        async def count():
            return await asyncio.to_thread(slow)

        assert await count() == 1
        slow.may_end.clear()
        slow.wall_ms += 6_000  # 14 s of the ttl are left, so a refresh is due
        await cache.get("any")
        assert [await count(), await count()] == [1, 1]
        slow.may_end.set()
        while await count() == 1:  # noqa: ASYNC110 - what is waited for has no event
            await asyncio.sleep(0.01)
        assert await count() == slow.calls == 2


@pytest.mark.parametrize("world", ["threads", "asyncio", "uvloop"])
def test_the_old_result_is_there_at_once_while_a_new_one_is_worked_out(world):
    slow = Slow()

    def run(addresses):
        if world == "threads":
            renewed_in_threads(addresses, slow)
        else:
            new_loop = uvloop.new_event_loop if world == "uvloop" else asyncio.new_event_loop
            with asyncio.Runner(loop_factory=new_loop) as runner:
                runner.run(renewed_in_a_loop(addresses, slow))

    async def check(town):
        await trio.to_thread.run_sync(run, town.addresses)

    run_in("websocket", check, NODES, {"wall_ms": lambda: slow.wall_ms})


def test_cached_refuses_invalid_times_and_a_missing_client():
    for ttl, refresh in ((0, 0), ("1", 0), (None, 5), (60, 60), (60, -1)):
        with pytest.raises(InvalidValue):
            cached(None, ttl, refresh=refresh)
    unconnected = cached(lambda: None, 60)(check_blocking_client)
    with pytest.raises(InvalidValue, match="connect first"):
        unconnected([])

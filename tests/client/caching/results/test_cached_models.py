"""Cached functions with rows and models, and their invalidation."""

from __future__ import annotations

import asyncio
import copy
import dataclasses
import functools
import inspect
import weakref
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pydantic
import pytest
import trio

from cluster.client import asyncio as on_asyncio
from cluster.client import blocking
from cluster.client.caching import cached
from cluster.core.messages.operations import Delete, Read
from cluster.core.types import Level
from cluster.errors import Unavailable
from tests.client.kit.fake_cluster import PATIENCE_S, in_time
from tests.client.kit.threaded_nodes import nodes_beside
from tests.kit.waiting import until

if TYPE_CHECKING:
    from collections.abc import Sequence


class Source:
    """A function that counts its runs; `baskets` names its class before that is defined."""

    def __init__(self, takes_s=0.0):
        self.runs = 0
        self.takes_s = takes_s

    async def baskets(self, user) -> Sequence[Basket]:
        self.runs += 1
        run = self.runs
        await trio.sleep(self.takes_s)
        return [Basket(user, [("run", run)])]

    async def unannotated(self, user):
        return await self.baskets(user)


@dataclasses.dataclass
class Basket:
    user: int
    rows: list[tuple[str, int]]


def result_of_first_run(user):
    return [Basket(user, [("run", 1)])]


async def all_at_once(functions):
    results = []

    async def ask(function):
        results.append(await function(7))

    async with trio.open_nursery() as nursery:
        for function in functions:
            nursery.start_soon(ask, function)
    return results


@pytest.mark.slow
@in_time
async def test_all_callers_get_objects_of_their_own_from_one_run(town):
    async with town.client("a") as one, town.client("b") as other:
        source = Source(1.0)
        functions = [cached(cache, 60, name="f", key=str)(source.baskets) for cache in (one, other)]
        results = await all_at_once(functions * 3)
        assert results == [result_of_first_run(7)] * 6
        assert len({id(result[0].rows) for result in results}) == 6
        results[0][0].rows.clear()
        assert await functions[0](7) == result_of_first_run(7)
        assert source.runs == 1


@pytest.mark.slow
@in_time
async def test_processes_that_do_not_know_a_class_wait_for_one_run_and_then_know_it(town):
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(town.client(name)) for name in "abcd"]
        source = Source(5.0)
        functions = [cached(cache, 60, name="f", key=str)(source.unannotated) for cache in clients]
        with trio.fail_after(2 * 5.0 + 1):
            await all_at_once(functions * 2)
        await all_at_once(functions)
        assert source.runs == len(clients)


@in_time
async def test_the_near_cache_serves_a_copy_of_a_model_until_it_is_invalidated(town):
    async with town.client("a", near=30) as cache:
        baskets = cached(cache, 60, name="f", key=str)(Source().baskets)
        await baskets(7)
        (await baskets(7)).clear()
        reads = len(town.requests(Read))
        assert await baskets(7) == result_of_first_run(7)
        assert len(town.requests(Read)) == reads
        await baskets.invalidate(7)
        assert await baskets(7) == [Basket(7, [("run", 2)])]
        # A cached value that does not fit the return annotation is loaded again.
        await cache.set("8", 0)
        assert await cache.get("8") == 0
        assert await baskets(8) == [Basket(8, [("run", 3)])]


@in_time
async def test_a_model_is_refreshed_in_the_background(town):
    async with town.client("a") as cache:
        baskets = cached(cache, 60, refresh=50, name="f", key=str)(Source(1.0).baskets)
        await baskets(7)
        await trio.sleep(11)
        assert await baskets(7) == result_of_first_run(7)
        await trio.sleep(2)
        assert await baskets(7) == [Basket(7, [("run", 2)])]


@in_time
async def test_an_earlier_run_does_not_undo_an_invalidation(town):
    async with town.client("a") as one, town.client("b", consistency="ONE") as other:
        source = Source(1.0)
        here, there = (
            cached(cache, 60, name="f", key=str)(source.baskets) for cache in (one, other)
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(here, 7)
            await until(lambda: source.runs)
            assert await there.invalidate(7) is None
        assert await here(7) == [Basket(7, [("run", 2)])]
        assert {each.level for each in town.requests(Delete)} == {Level.QUORUM}


@in_time
async def test_an_invalidation_that_may_have_failed_raises(town):
    async with town.client("a") as cache:
        baskets = cached(cache, 60, name="f", key=str)(Source().baskets)
        await baskets.invalidate("x" * 2000)  # such a call is never cached
        for node in town.nodes:
            town.stop(node)
        await trio.sleep(1)
        with pytest.raises(Unavailable):
            await baskets.invalidate(7)


def hidden(method):
    """Wrap a method in another decorator, behind which `invalidate` gets no `self`."""

    @functools.wraps(method)
    def call(*args):
        return method(*args)

    return call


@pytest.mark.slow
def test_methods_are_invalidated_through_their_objects():
    runs = []
    with nodes_beside() as town, blocking.connect(*town.addresses, timeout=PATIENCE_S) as cache:
        remembered = cached(cache, 60, name="f", key=lambda self, item=0: f"{self.name}:{item}")

        class Shop(pydantic.BaseModel):
            name: str

            @remembered
            def price(self, item=0):
                runs.append(self.name)
                return self.name, item

            @hidden
            @remembered
            def wrapped(self, item=0):
                """Never called."""

        a, b = Shop(name="a"), Shop(name="b")
        invalidations = (
            lambda: a.price.invalidate(item=1),
            lambda: Shop.price.invalidate(a, 1),
            lambda: a.wrapped.invalidate(a, 1),
        )
        for invalidate in invalidations:
            assert [a.price(1), b.price(1), a.price(1)] == [("a", 1), ("b", 1), ("a", 1)]
            invalidate()
        assert runs == ["a", "b", "a", "a"], "only a's result is ever invalidated"
        assert a.price.key_of(a, 1) not in cache
        with pytest.raises(TypeError, match="pass that as the first argument"):
            a.wrapped.invalidate(1)


def test_a_cached_method_passes_for_a_method():
    class Shop:
        @cached(None, 60)
        async def price(self, item):
            """Says something."""

    shop = Shop()
    assert inspect.isfunction(vars(Shop)["price"])
    assert inspect.ismethod(shop.price)
    for method in (vars(Shop)["price"], Shop.price, shop.price):
        assert inspect.iscoroutinefunction(method)
        assert (method.__name__, method.__doc__) == ("price", "Says something.")
    assert list(inspect.signature(shop.price).parameters) == ["item"]
    assert len({shop.price, shop.price, Shop().price}) == 2
    assert weakref.WeakMethod(shop.price)() == shop.price
    assert copy.deepcopy(vars(Shop)["price"]) == Shop.price


def test_frameworks_can_see_whether_invalidate_has_to_be_awaited():
    source = Source()

    class Shop:
        baskets = cached(None, 60)(Source.baskets)

    assert inspect.iscoroutinefunction(
        cached(None, 60, name="f", key=str)(source.baskets).invalidate
    )
    assert inspect.iscoroutinefunction(Shop().baskets.invalidate)
    assert not inspect.iscoroutinefunction(cached(None, 60)(result_of_first_run).invalidate)


@in_time
async def test_a_method_of_a_metaclass_is_invalidated_through_its_class(town):
    async with town.client("a") as cache:

        class Registry(type):
            @cached(cache, 60, name="f", key=lambda self: self.__name__)
            async def count(self):  # noqa: N804 - programs write it
                return 1

        shop = Registry("Shop", (), {})
        await shop.count()
        await shop.count.invalidate()
        assert not await cache.exists(Registry.count.key_of(shop))


def test_an_argument_named_self_may_be_given_by_name():
    key_of = cached(None, 60)(Source.baskets).key_of
    assert key_of(self=Source, user=7) == key_of(Source, 7)


def test_models_and_invalidation_on_asyncio():
    runs = []

    async def use(addresses):
        async with on_asyncio.connect(*addresses, timeout=PATIENCE_S) as cache:

            @cached(cache, 60, name="f", key=str)
            async def baskets(user) -> list[Basket]:
                runs.append(user)
                return result_of_first_run(user)

            assert await baskets(7) == await baskets(7) == result_of_first_run(7)
            await baskets.invalidate(7)
            await baskets(7)

    with nodes_beside() as town:
        asyncio.run(use(town.addresses))
    assert runs == [7, 7]

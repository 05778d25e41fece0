"""Obvious ways to use `cached` that must give the right result, or say why they cannot."""

import pytest

from actors.testing import virtual
from cluster.client.caching import cached
from tests.client.caching.test_caching import logged
from tests.client.kit.fake_cluster import in_time
from tests.cluster.kit.memory_cluster import memory_cluster


@in_time
async def test_a_closure_is_identified_by_its_variables_at_the_first_call(town):
    async with town.client("a") as cache:

        async def handle(user):
            filters = {}

            @cached(cache, 60)
            async def orders(page):
                return filters["owner"]

            await orders.invalidate(2)
            filters["owner"] = user
            return await orders(1)

        assert [await handle(user) for user in ("ada", "bob")] == ["ada", "bob"]


@in_time
async def test_a_subclass_that_shares_an_ignored_self_gets_one_warning(town):
    async with town.client("a") as cache:

        class Repository:
            @cached(cache, 60, name="row", ignore="self")
            async def get(self, number):
                return number

        class Users(Repository):
            pass

        for kind, warnings in ((Repository, 0), (Users, 1), (Users, 0)):
            with logged() as lines:
                await kind().get(1)
            assert len(lines) == warnings


@pytest.mark.slow
@virtual()
async def test_invalidate_covers_the_values_that_fastapi_passes_for_a_default():
    fastapi = pytest.importorskip("fastapi")
    versions = iter(range(4))
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        for default in (fastapi.Query(10), fastapi.Depends()):

            @cached(cache, 60, name=type(default).__name__)
            async def prices(shop, limit=default):
                return next(versions)

            old = await prices(7, 10)
            with logged() as lines:
                await prices.invalidate(shop=7)
            assert (await prices(7, 10), len(lines)) == (old + 1, 1)


@in_time
async def test_two_functions_with_the_same_custom_key_get_a_warning(town):
    async with town.client("a") as cache:

        async def user(number):
            return "Ada"

        async def order(number):
            return "tea"

        for function, warnings in ((user, 0), (user, 0), (order, 1)):
            with logged() as lines:
                await cached(cache, 60, key=str)(function)(7)
            assert len(lines) == warnings

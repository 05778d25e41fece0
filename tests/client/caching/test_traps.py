"""Obvious ways to use `cached` that must give the right result, or say why they cannot."""

import enum
from collections import UserString

import pytest

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.errors import InvalidKey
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


class Kind(str, enum.Enum):  # noqa: UP042 - its `str` differs from its value
    USER = "user"


class Caseless(str):
    __slots__ = ()
    __hash__ = None

    def __eq__(self, other):
        return self.lower() == other.lower()


def test_a_name_or_key_of_a_str_subclass_counts_by_its_value():
    key_of = cached(None, 60, name=Kind.USER, key=lambda kind: kind)(len).key_of
    assert key_of(Kind.USER) == key_of("user") == "user(user)" != key_of("Kind.USER")


@in_time
async def test_invalidate_raises_if_an_equal_call_may_be_cached_under_another_key(town):
    async def echo(text):
        return str(text)

    async with town.client("a") as cache:
        plain = cached(cache, 60, name="plain")(echo)
        keyed = cached(cache, 60, name="keyed", key=lambda text: text)(echo)
        for function, text in (
            (plain, UserString("a")),
            (plain, Caseless("A")),
            (keyed, UserString("a")),
        ):
            assert await function(text) == text
            with pytest.raises(InvalidKey):
                await function.invalidate(text)

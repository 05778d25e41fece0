"""Grouped results in a shared near cache: local hits for all workers, but no invalidated ones."""

from contextlib import asynccontextmanager
from decimal import Decimal

import pytest
import trio

from actors.testing import virtual
from cluster.client import Near
from cluster.client.caching import cached
from cluster.client.machine.operation import PollOperation
from cluster.client.near.shared_table import PlainMemory
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

pytestmark = pytest.mark.slow

AGE_S = 2.0
FIRST, SECOND = 7.0, Decimal(7)
"""Equal arguments with different keys. The token names the first, and the second has to join."""


class Worker:
    """A client with a cached function that returns `source["price"]`."""

    def __init__(self, cache, source):
        self.requests = 0
        run = cache._driver.run

        def counted(operation, name=""):
            self.requests += not isinstance(operation, PollOperation)
            return run(operation, name)

        async def price(item):
            return source["price"]

        cache._driver.run = counted
        self.cache = cache
        self.price = cached(cache, 300, name="price")(price)


@asynccontextmanager
async def workers():
    """Yield the source, a worker with both results, another on its host, and a remote one."""
    near, source = Near(shared=PlainMemory(1 << 20), age=AGE_S), {"price": "old"}
    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.client(near=near) as first,
        cluster.client(near=near) as second,
        cluster.client() as remote,
    ):
        loader, reader, elsewhere = (Worker(each, source) for each in (first, second, remote))
        for item in (FIRST, SECOND):
            await loader.price(item)
        yield source, loader, reader, elsewhere


@pytest.mark.parametrize("item", [FIRST, SECOND])
@virtual()
async def test_a_result_of_another_worker_is_a_local_hit(item):
    async with workers() as (source, _, reader, _):
        source["price"] = "not invalidated"
        for _ in range(2):  # the second call knows the membership
            assert await reader.price(item) == "old"
        assert reader.requests == 0


@pytest.mark.parametrize("item", [FIRST, SECOND])
@pytest.mark.parametrize("is_remote", [False, True], ids=["same host", "other host"])
@virtual()
async def test_an_invalidation_counts_at_once_on_its_host_and_after_age_elsewhere(item, is_remote):
    async with workers() as (source, loader, reader, elsewhere):
        assert await reader.price(item) == "old"
        source["price"] = "new"
        await (elsewhere if is_remote else loader).price.invalidate(7)
        await trio.sleep(AGE_S if is_remote else 0)
        assert await reader.price(item) == "new"


@pytest.mark.parametrize("item", [FIRST, SECOND])
@virtual()
async def test_an_old_result_is_not_served_under_a_new_token(item):
    """Another host rejoins the group. This host sees that before it sees the member's delete."""
    async with workers() as (source, loader, reader, elsewhere):
        await reader.cache.get("any")  # takes the poll that is due
        source["price"] = "new"
        await loader.price.invalidate(7)
        for each in (FIRST, SECOND):
            await elsewhere.price(each)
        for key in [key async for key in elsewhere.cache.keys(match="*:group*")]:
            await loader.cache.get_entry(key)
        assert await reader.price(item) == "new"

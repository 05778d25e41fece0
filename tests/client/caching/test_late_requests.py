"""Loads and invalidations whose requests reach the nodes after the client has given up on them.

Nodes give a request its whole timeout from when they read it. So a node that was paused executes
old requests after their clients have cleaned up, and after later writes.
"""

from contextlib import asynccontextmanager
from decimal import Decimal
from functools import partial
from itertools import count, product

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.client.machine.operation import AtomicOperation, DeleteOperation, WriteOperation
from cluster.client.methods.loading.load_request import LEASE_TTL_S
from cluster.client.methods.loading.loader_election import CLAIM_WAIT_S
from cluster.client.methods.loading.misses import begin_miss
from cluster.errors import ClusterError, Effect, Timeout
from tests.chaos.kit.playing import play
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

pytestmark = pytest.mark.slow

TTL_S, REFRESH_S = 60.0, 30.0
WRITES = (AtomicOperation, DeleteOperation, WriteOperation)


class LateWrite:
    """Makes one write of a client time out, and delivers it on demand."""

    def __init__(self, cache):
        self.operation = None
        self._driver, self._run = cache._driver, cache._driver.run
        self._writes_left = -1
        cache._driver.run = self._run_or_hold

    def hold(self, number):
        """Choose the write by its number, counted from now and from 1."""
        self._writes_left = number

    async def _run_or_hold(self, operation, name=""):
        self._writes_left -= isinstance(operation, WRITES)
        if self._writes_left or self.operation:
            return await self._run(operation, name)
        self.operation = operation
        await trio.sleep_until(operation.deadline)
        operation.error = Timeout("the request is late")
        operation.outcomes = [operation.error] * len(operation.keys)
        return None

    async def deliver(self):
        late = attrs.evolve(self.operation, deadline=self._driver.deadline(1.0))
        await self._run(late)
        assert not any(isinstance(each, ClusterError) for each in late.outcomes)


class Source:
    """The data behind the cache."""

    def __init__(self):
        self.value, self.loads = "old", 0

    async def load(self, *_):
        self.loads += 1
        if self.value == "error":
            raise LookupError
        return self.value


def by_get_or_load(cache, source):
    async def get():
        return await cache.get_or_load("key", source.load, TTL_S - REFRESH_S, REFRESH_S)

    return get, lambda: cache.delete("key")


def by_cached(*items, everything=False):
    """Return a helper that calls a cached function, and gives the result for the last item."""

    def make(cache, source):
        async def price(item) -> int:  # the wrong annotation makes it write a note of the type
            return await source.load()

        options = {"refresh": REFRESH_S, "store_if": lambda value: value != "rejected"}
        function = cached(cache, TTL_S, name="price", **options)(price)

        async def get():
            return [await function(item) for item in items][-1]

        return get, function.invalidate_all if everything else lambda: function.invalidate(7)

    return make


HELPERS = {
    "get_or_load": by_get_or_load,
    "cached": by_cached(7),
    "group": by_cached(7.0, Decimal(7)),
    "invalidate_all": by_cached(7, everything=True),
}


async def a_miss(source, get, hold):
    hold()
    await get()


async def a_failing_loader(source, get, hold):
    source.value = "error"
    hold()
    with pytest.raises(LookupError):
        await get()


async def a_refresh(source, get, hold, value="refreshed"):
    await get()
    await trio.sleep(TTL_S - REFRESH_S + 1)
    source.value = value
    hold()
    await get()
    await trio.sleep(LEASE_TTL_S)


async def a_rejected_refresh(*arguments):
    await a_refresh(*arguments, "rejected")


@asynccontextmanager
async def two_workers(cluster, helper, prefix):
    source = Source()
    async with cluster.client(prefix=prefix) as one, cluster.client(prefix=prefix) as other:
        yield source, LateWrite(one), helper(one, source), helper(other, source)


@pytest.mark.parametrize("is_reloaded", [False, True], ids=["invalidated", "reloaded"])
@pytest.mark.parametrize(
    ("helper", "event"),
    [
        *product(["get_or_load", "invalidate_all"], [a_miss, a_refresh]),
        *product(["cached"], [a_miss, a_failing_loader, a_refresh, a_rejected_refresh]),
        *product(["group"], [a_miss, a_refresh]),
    ],
)
@virtual()
async def test_no_late_write_of_a_load_undoes_an_invalidation(helper, event, is_reloaded):
    async with memory_cluster(1, **QUIET) as cluster:
        for number in count(1):
            async with two_workers(cluster, HELPERS[helper], f"{number}:") as workers:
                source, late, mine, (get, invalidate) = workers
                await event(source, mine[0], partial(late.hold, number))
                if late.operation is None:
                    break
                source.value = "new"
                await invalidate()
                if is_reloaded:
                    assert await get() == "new"
                await late.deliver()
                await check_recovery(source, get, mine[0])
        assert number > 3, "it has claimed, taken the lease, and ended both"


async def check_recovery(source, *getters):
    """Check that all workers get the new value soon, and that it is cached again."""
    with trio.fail_after(2 * (CLAIM_WAIT_S + LEASE_TTL_S)):
        assert [await get() for get in getters] == ["new"] * len(getters)
    loads = source.loads
    assert [await get() for get in getters] == ["new"] * len(getters)
    assert source.loads == loads


@pytest.mark.parametrize("helper", HELPERS)
@virtual()
async def test_a_late_invalidation_raises_and_costs_only_a_miss(helper):
    async with (
        memory_cluster(1, **QUIET) as cluster,
        two_workers(cluster, HELPERS[helper], "") as (source, late, (get, invalidate), other),
    ):
        await get()
        source.value = "new"
        late.hold(1)
        with pytest.raises(ClusterError) as raised:
            await invalidate()
        assert raised.value.effect is Effect.UNKNOWN
        await invalidate()
        assert await get() == "new"
        await late.deliver()
        await check_recovery(source, get, other[0])


@pytest.mark.parametrize("reason", ["timeout", "timeout with a shared claim", "cancellation"])
def test_a_paused_node_stores_no_result_after_its_ttl(reason, any_seed):
    ttl_s, unanswered = 3, []

    async def scenario(world):
        async with world.cache() as cache, world.cache() as other:
            for node in world.nodes:
                if "shared" in reason:
                    await begin_miss(other, "key")

                async def load(node=node):
                    world.pause(node)
                    scope.relative_deadline = 1 if reason == "cancellation" else 60
                    return "old"

                failures = cache.statistics().loads.not_stored
                with trio.CancelScope() as scope:
                    await cache.get_or_load("key", load, ttl_s)
                if scope.cancelled_caught or cache.statistics().loads.not_stored > failures:
                    unanswered.append(node)
                await world.sleep(ttl_s + 1)
                world.resume(node)
                await world.sleep(ttl_s / 2)
                assert await other.get("key") is None
                if unanswered:
                    break

    play(scenario, seed=any_seed, flows=False)
    assert unanswered, "one of the nodes coordinates"

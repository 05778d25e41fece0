"""The cost of a miss, and stampede protection for loaders that start without a lease."""

from contextlib import AsyncExitStack, asynccontextmanager, suppress
from statistics import median

import pytest
import trio

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.client.methods.loading.loader_election import CLAIM_WAIT_S
from cluster.client.methods.loading.misses import begin_miss
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

pytestmark = pytest.mark.slow


class Source:
    def __init__(self):
        self.runs = self.seconds = self.failures = 0

    async def load(self, item):
        self.runs += 1
        await trio.sleep(self.seconds)
        if self.runs <= self.failures:
            raise LookupError
        return item


@asynccontextmanager
async def processes(count, trip_ms=2):
    """Yield a source, a client, and the cached function of clients that know it to be quick."""
    source, functions = Source(), []
    async with memory_cluster(3, **QUIET) as cluster, AsyncExitStack() as stack:
        hosts = ["n1", "n2", "n3", *(f"app{number}" for number in range(count))]
        for host in hosts[3:]:
            cache = await stack.enter_async_context(cluster.client(host=host, direct=True))
            functions.append(cached(cache, 600, name="price")(source.load))
            await functions[-1](host)
        cluster.network.faults.delay(hosts, hosts, trip_ms / 2000, trip_ms / 2000)
        source.runs = 0
        yield source, cache, functions


async def seconds_of(call):
    began = trio.current_time()
    await call
    return trio.current_time() - began


@pytest.mark.parametrize("trip_ms", [8, 220])
@virtual()
async def test_a_miss_takes_6_round_trips_or_11_with_a_group(trip_ms):
    async with processes(1, trip_ms) as (source, cache, (price,)):

        async def median_s(call, arguments):
            return median([await seconds_of(call(each)) for each in arguments])

        trip_s = await median_s(cache.get, "abcdefg")
        first, second = [(7.0, n) for n in range(2, 7)], [(7.0, float(n)) for n in range(2, 7)]
        assert round(await median_s(price, range(5)) / trip_s) <= 6
        for members in (first, second):
            assert round(await median_s(price, members) / trip_s) <= 11
        for item in first:
            await price.invalidate(item)
        assert round(await median_s(price, first) / trip_s) <= 11
        assert round(await median_s(price, second) / trip_s) <= 14, "it deletes its old result"
        assert source.runs == 25


@pytest.mark.parametrize("item", [7, 7.0])
@pytest.mark.parametrize(
    ("seconds", "failures", "trip_ms"), [(0.02, 0, 2), (0.02, 1, 2), (8, 0, 2), (8, 0, 220)]
)
@virtual()
async def test_one_process_loads_while_the_others_wait(item, seconds, failures, trip_ms):
    results = []

    async def call(price):
        with suppress(LookupError):
            results.append(await price(item))

    async with processes(5, trip_ms) as (source, cache, functions):
        source.seconds, source.failures = seconds, failures
        async with trio.open_nursery() as nursery:
            for price in functions[1:]:
                nursery.start_soon(call, price)
            await trio.sleep(seconds / 2)
            await call(functions[0])
        assert (source.runs, results) == (1 + failures, [item] * (5 - failures))
        await trio.sleep(1)
        assert not await cache.exists(f"price({item}):load")


@virtual()
async def test_a_lease_that_arrives_as_the_load_ends_is_released():
    async with processes(1, 8) as (source, cache, (price,)):
        for milliseconds in range(100, 150, 4):
            source.seconds = 0
            await price(-milliseconds)
            source.seconds = milliseconds / 1000
            await price(milliseconds)
            await trio.sleep(0.1)
            assert not await cache.exists(f"price({milliseconds}):load")


@virtual()
async def test_a_cancelled_caller_delays_nobody():
    async with processes(2) as (source, _, (one, other)):
        source.seconds = 0.08
        with trio.move_on_after(0.05):
            await one(7)
        assert await seconds_of(other(7)) < 0.2
        assert source.runs == 2


@virtual()
async def test_the_claim_of_a_crashed_caller_delays_others_only_while_it_is_new():
    async with processes(1) as (_, cache, (price,)):
        for item in (7, 8):
            await begin_miss(cache, price.key_of(item))
        assert CLAIM_WAIT_S - 0.1 < await seconds_of(price(7)) < CLAIM_WAIT_S + 0.6
        assert await seconds_of(price(8)) < 0.1

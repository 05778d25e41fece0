"""Clients know the time of the nodes after their clocks were corrected."""

from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.client.caching import cached
from cluster.client.limiting import RateLimit
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000
AGREED_S = 8
"""Seconds after which the nodes have agreed on their corrected clocks."""


async def move_clocks(cluster, by_ms, *names):
    for name in names or cluster.names:
        cluster[name].node.environment.skew_ms += by_ms
    await trio.sleep(AGREED_S)


@asynccontextmanager
async def corrected(by_ms, **options):
    """Yield a cluster whose clocks were moved after a write, and the client of that write."""
    async with memory_cluster(3) as cluster, cluster.client(**options) as cache:
        await cache.set("first", 1)
        await cache.set("first", 2)
        await move_clocks(cluster, by_ms)
        yield cluster, cache


async def check_ttl(cache):
    await cache.set("code", "1234", ttl=60)
    assert await cache.ttl("code") == pytest.approx(60, abs=0.5)


async def check_refresh(cache, name):
    """Check that a cached result is fresh for 3 s, and is then refreshed once."""
    runs = []

    @cached(cache, ttl=300, refresh=297, name=name)
    async def report():
        runs.append(1)
        return "text"

    for expected in (1, 2):
        for _ in range(3):
            await report()
            await trio.sleep(0.2)
        assert len(runs) == expected
        await trio.sleep(3)


async def check_rate_limit(cache, name):
    limit = RateLimit(cache, name, 1, per=60, strict=True)
    assert (await limit.hit()).is_allowed
    assert (await limit.hit()).retry_after_s == pytest.approx(60, abs=0.5)


@virtual()
@pytest.mark.parametrize("direct", [False, True])
@pytest.mark.parametrize("by_ms", [-HOUR_MS, HOUR_MS])
async def test_old_and_new_clients_count_on_the_corrected_clocks(by_ms, direct):
    async with (
        corrected(by_ms, direct=direct) as (cluster, old),
        cluster.client(direct=direct) as new,
    ):
        await check_ttl(old)
        await check_refresh(new, "new")
        await check_refresh(old, "old")
        await check_rate_limit(new, "new")
        await check_rate_limit(old, "old")
        await check_ttl(new)


@virtual()
async def test_further_corrections_are_noticed_while_the_stamps_stand_still():
    async with corrected(-HOUR_MS) as (cluster, cache):
        for by_ms in (-HOUR_MS, HOUR_MS // 2, 2 * HOUR_MS):
            await check_ttl(cache)
            await move_clocks(cluster, by_ms)
        await check_ttl(cache)


@virtual()
async def test_callers_of_one_moment_all_wait_for_the_time():
    async with corrected(-HOUR_MS) as (_, cache), trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(check_ttl, cache)


@virtual()
@pytest.mark.parametrize("all_ms", [0, -HOUR_MS])
async def test_the_wrong_clock_of_the_only_reachable_node_is_not_believed(all_ms):
    async with corrected(all_ms) as (cluster, _):
        await move_clocks(cluster, -HOUR_MS, "n1")
        async with cluster.only("n1") as cache:
            await check_ttl(cache)


@virtual()
async def test_a_near_cache_keeps_values_until_their_true_expiry():
    async with corrected(-HOUR_MS, near=600) as (cluster, reader), cluster.client() as writer:
        await writer.set("code", "1234", ttl=3)
        for _ in range(3):
            assert await reader.get("code") == "1234"
        assert reader.statistics().near.hits == 2
        await trio.sleep(3)
        assert await reader.get("code") is None


@virtual()
async def test_a_watch_reads_again_at_the_true_expiry():
    async with corrected(-HOUR_MS) as (_, cache):
        await cache.set("code", "1234", ttl=5)
        states = aiter(cache.watch("code"))
        assert (await anext(states)).value == "1234"
        before = cache.statistics().completed
        assert await anext(states) is None
        assert cache.statistics().completed - before < 15


@virtual()
async def test_the_direct_path_serves_again_once_the_time_has_reached_the_stamps():
    async with corrected(-20_000, direct=True) as (_, cache):
        for _ in range(20):
            await cache.set("code", "1234", ttl=5)
            await trio.sleep(1)
        before = cache.statistics()
        await cache.set("code", "5678", ttl=5)
        assert await cache.get("code") == "5678"
        after = cache.statistics()
        assert (after.direct, after.handed_over) == (before.direct + 2, before.handed_over)

"""Limits on how often something may happen, counted over the whole cluster."""

import enum

import pytest
import trio

from cluster.client import blocking
from cluster.client.limiting import Hit, RateLimit
from cluster.errors import InvalidKey, InvalidValue, Unavailable
from tests.client.kit.fake_cluster import NODES, PATIENCE_S, in_time, run_in


@in_time
async def test_so_many_are_allowed_whoever_asks_and_then_a_window_later(town):
    async with town.client("a") as one, town.client("b") as other:
        limits = [RateLimit(cache, "logins", 3, per=60) for cache in (one, other)]
        hits = [await limits[number % 2].hit("ada") for number in range(3)]
        assert hits == [
            Hit(is_allowed=True, left=2),
            Hit(is_allowed=True, left=1),
            Hit(is_allowed=True, left=0),
        ]
        assert (await limits[1].hit("grace")).is_allowed, "others have a count of their own"
        await trio.sleep(20)
        refused = await limits[0].hit("ada")
        assert not refused.is_allowed
        assert 39 < refused.retry_after_s < 41
        await trio.sleep(refused.retry_after_s + 1)
        assert await limits[0].hit("ada", cost=2) == Hit(is_allowed=True, left=1)


@in_time
async def test_limits_whose_names_begin_alike_count_apart(town):
    async with town.client("a") as cache:
        pairs = [
            ("api", "user:7"), ("api:user", "7"), ("api", "user:7:rate8"), ("api:", "user:7"),
            ("api::user", "7"), ("api", ":user:7"), ("api", "2001:db8::1"), ("api:2001", "db8::1"),
        ]  # fmt: skip
        for name, who in pairs:
            assert await RateLimit(cache, name, 1, per=60).hit(who) == Hit(
                is_allowed=True, left=0
            ), (name, who)
        assert await cache.get("api:user:7:rate") == 1, "as the release before counts it"


@in_time
async def test_everything_is_allowed_while_the_cluster_is_away(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "logins", 1, per=60)
        await limit.hit()
        assert not (await limit.hit()).is_allowed
        for node in town.nodes:
            town.stop(node)
        await trio.sleep(1)
        assert await limit.hit() == Hit(is_allowed=True, left=1)
        with pytest.raises(Unavailable):
            await RateLimit(cache, "logins", 1, per=60, strict=True).hit()


def test_threads_are_told_without_await():
    def hit(addresses):
        with blocking.connect(*addresses, timeout=PATIENCE_S) as cache:
            limit = RateLimit(lambda: cache, "logins", 1, per=60, timeout=PATIENCE_S)
            return [limit.hit("ada").is_allowed for _ in range(2)]

    async def check(town):
        assert await trio.to_thread.run_sync(hit, town.addresses) == [True, False]

    run_in("websocket", check, NODES, {})


def test_a_rate_limit_refuses_invalid_arguments():
    for limit, per in ((-1, 60), (1.5, 60), (1, 0), (1, None)):
        with pytest.raises(InvalidValue):
            RateLimit(None, "logins", limit, per)
    with pytest.raises(InvalidValue, match=r"^per is seconds above 0 .* not '1m'"):
        RateLimit(None, "logins", 1, "1m")
    limit = RateLimit(None, "logins", 1, 60)
    with pytest.raises(InvalidValue, match="connect first"):
        limit.hit("ada")
    with pytest.raises(InvalidValue):
        limit.hit("ada", cost=0)
    with pytest.raises(InvalidKey):
        limit.hit("ada" * 1000)


@in_time
async def test_the_numbers_may_be_members_of_an_enumeration(town):
    plan = enum.IntEnum("Plan", {"LIMIT": 5, "PER": 60, "COST": 2})
    async with town.client("a") as cache:
        limit = RateLimit(cache, "api", plan.LIMIT, per=plan.PER)
        assert await limit.hit("ada", plan.COST) == Hit(is_allowed=True, left=3)

"""Limits on how often something may happen, counted over the whole cluster."""

import asyncio
import enum
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from cluster.client import blocking
from cluster.client.adapters import hit_counter, hit_queue
from cluster.client.asyncio import connect as connect_asyncio
from cluster.client.limiting import Hit, RateLimit
from cluster.core.messages.operations import Atomic, FailureCode, Refused
from cluster.errors import InvalidKey, InvalidValue, Timeout, Unavailable
from tests.client.kit.fake_cluster import NODES, PATIENCE_S, in_time, mute, run_in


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
async def test_two_windows_with_one_name_are_both_enforced(town):
    async with town.client("a") as cache:
        short, long = RateLimit(cache, "logins", 4, per=1), RateLimit(cache, "logins", 5, per=3600)
        passed = []
        for _ in range(4):
            passed += [bool(await short.hit("ada") and await long.hit("ada")) for _ in range(2)]
            await trio.sleep(1.2)
        assert passed == [True] * 5 + [False] * 3


@in_time
async def test_a_reset_ends_one_window_of_one_user_at_once(town):
    async with town.client("a") as cache:
        limit, hourly = RateLimit(cache, "api", 1, per=60), RateLimit(cache, "api", 1, per=3600)
        assert await limit.hit("grace")
        assert await hourly.hit("ada")
        assert allowed([await limit.hit("ada") for _ in range(20)]) == [0]
        assert await limit.reset("ada") is None
        assert [bool(await limit.hit("ada")) for _ in range(2)] == [True, False]
        assert not await limit.hit("grace")
        assert not await hourly.hit("ada")


@in_time
async def test_limits_whose_names_begin_alike_count_apart(town):
    async with town.client("a") as cache:
        pairs = [
            ("api", "user:7"), ("api:user", "7"), ("api", "user:7:rate:8"), ("api:", "user:7"),
            ("api::user", "7"), ("api", ":user:7"), ("api", "2001:db8::1"), ("api:2001", "db8::1"),
        ]  # fmt: skip
        for name, who in pairs:
            assert await RateLimit(cache, name, 1, per=60).hit(who) == Hit(
                is_allowed=True, left=0
            ), (name, who)
        assert await cache.get("api:user:7:rate:3:60000") == 1, "all releases must agree on it"


@pytest.mark.slow
@in_time
async def test_the_client_enforces_the_limit_during_an_outage(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "logins", 1, per=60)
        await limit.hit()
        assert not (await limit.hit()).is_allowed
        for node in town.nodes:
            town.stop(node)
        await trio.sleep(1)
        assert not (await limit.hit()).is_allowed
        assert await limit.hit("grace") == Hit(is_allowed=True, left=0)
        assert allowed(await burst([limit], 20)) == [0]
        await trio.sleep(61)
        assert (await limit.hit()).is_allowed
        assert (await limit.hit("ada")).is_allowed
        with pytest.raises(Unavailable):
            await RateLimit(cache, "logins", 1, per=60, strict=True).hit()


def test_threads_are_told_without_await():
    def hit(addresses):
        with blocking.connect(*addresses, timeout=PATIENCE_S) as cache:
            limit = RateLimit(lambda: cache, "logins", 1, per=60, timeout=PATIENCE_S)
            hits = [limit.hit("ada").is_allowed for _ in range(2)]
            limit.reset("ada")
            return [*hits, limit.hit("ada").is_allowed]

    async def check(town):
        assert await trio.to_thread.run_sync(hit, town.addresses) == [True, False, True]

    run_in("websocket", check, NODES, {})


def test_a_rate_limit_refuses_invalid_arguments():
    for limit, per in ((-1, 60), (1.5, 60), (1, 0), (1, None)):
        with pytest.raises(InvalidValue):
            RateLimit(None, "logins", limit, per)
    with pytest.raises(InvalidValue, match=r"^per must be a positive number of seconds .* not str"):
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


async def burst(limits, count):
    hits = []

    async def hit(limit):
        hits.append(await limit.hit("ada"))

    async with trio.open_nursery() as nursery:
        for limit in limits * count:
            nursery.start_soon(hit, limit)
    return hits


def allowed(hits):
    return sorted(hit.left for hit in hits if hit.is_allowed)


def answer_with(town, script):
    for node in town.nodes:
        node.script = script


def overloaded(message):
    if not isinstance(message, Atomic):
        return NotImplemented
    return Refused(message.request_id, FailureCode.OVERLOADED, "busy")


@in_time
async def test_a_burst_at_two_clients_gets_exactly_the_limit_with_few_requests(town):
    async with town.client("a") as one, town.client("b") as other:
        limits = [RateLimit(cache, "api", 150, per=60) for cache in (one, other) * 100]
        assert allowed(await burst(limits, 1)) == list(range(150))
        assert len(town.requests(Atomic)) <= 4
        assert await one.get("api:ada:rate:3:60000") == 200


@pytest.mark.parametrize("script", [overloaded, mute])
def test_without_a_count_a_burst_is_refused_and_other_users_pass(script):
    async def check(town):
        async with town.client("a") as cache:
            limit = RateLimit(cache, "api", 5, per=60)
            await limit.hit("grace", 3)
            answer_with(town, script)
            assert allowed(await burst([limit], 50)) == []
            assert allowed([await limit.hit("grace") for _ in range(4)]) == [0, 1]
            assert await limit.hit("alan") == Hit(is_allowed=True, left=4)

    in_time(check)()


@in_time
async def test_a_hit_waits_out_a_short_overload(town):
    async def recover():
        await trio.sleep(5)
        answer_with(town, None)

    async with town.client("a") as cache, trio.open_nursery() as nursery:
        await cache.incr("api:ada:rate:3:60000", 5, 60)
        answer_with(town, overloaded)
        nursery.start_soon(recover)
        assert not (await RateLimit(cache, "api", 5, per=60, timeout=20).hit("ada")).is_allowed


@in_time
async def test_repeated_refusals_send_one_request_per_second_and_notice_a_reset(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "api", 1, per=60)
        await burst([limit], 20)
        before = len(town.requests(object))
        for _ in range(100):
            await trio.sleep(0.035)
            hit = await limit.hit("ada")
            assert not hit.is_allowed
        assert hit.retry_after_s == pytest.approx(56.5, abs=0.2)
        assert len(town.requests(object)) - before == 3
        await cache.delete("api:ada:rate:3:60000")
        await trio.sleep(1)
        assert allowed([await limit.hit("ada") for _ in range(3)]) == [0]
        await cache.delete("api:ada:rate:3:60000")
        assert (await limit.hit("ada")).is_allowed, "at once, after only a few refusals"


@pytest.mark.slow
@in_time
async def test_a_cancelled_hit_does_not_delay_or_double_the_others(town):
    async def hit_until_cancelled(limit, scope):
        with scope:
            await limit.hit("ada")

    async with town.client("a") as cache:
        started = trio.current_time()
        for number in range(40):
            limit, scope = RateLimit(cache, str(number), 5, per=60), trio.CancelScope()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(hit_until_cancelled, limit, scope)
                nursery.start_soon(limit.hit, "ada", 2)
                for _ in range(number % 5):
                    await trio.lowlevel.checkpoint()
                scope.cancel()
            assert await cache.get(f"{number}:ada:rate:{len(str(number))}:60000") in (2, 3)
        assert trio.current_time() - started < hit_counter.STALL_S


def test_a_client_remembers_only_recent_counters_and_those_in_use(monkeypatch):
    monkeypatch.setattr(hit_counter, "COUNTERS_MAX", 2)
    counters, rule = hit_counter._Counters(), hit_counter.Rule(1, 60, 1, strict=False)
    first = counters.get(b"a", rule)
    for first.pending in (1, 0):
        counters.get(b"b", rule)
        counters.get(b"c", rule)
        assert (counters.get(b"a", rule) is first) == bool(first.pending)


def burst_of_threads(addresses):
    with blocking.connect(*addresses, timeout=PATIENCE_S) as cache, ThreadPoolExecutor(16) as pool:
        limit = RateLimit(cache, "api", 50, per=600, timeout=PATIENCE_S)
        return list(pool.map(limit.hit, ["ada"] * 300))


def burst_of_asyncio(addresses):
    async def main():
        async with connect_asyncio(*addresses, timeout=PATIENCE_S) as cache:
            limit = RateLimit(cache, "api", 50, per=600, timeout=PATIENCE_S)
            return await asyncio.gather(*map(limit.hit, ["ada"] * 300))

    return asyncio.run(main())


@pytest.mark.parametrize("send", [burst_of_threads, burst_of_asyncio])
def test_a_burst_gets_exactly_the_limit_in_the_other_clients(send):
    async def check(town):
        assert allowed(await trio.to_thread.run_sync(send, town.addresses)) == list(range(50))
        assert len(town.requests(Atomic)) < 150

    run_in("websocket", check, NODES, {})


@pytest.mark.slow
@pytest.mark.parametrize(("users", "new_users_allowed"), [(20, 10), (60, 25)])
def test_a_burst_of_many_users_is_counted_or_refused(monkeypatch, users, new_users_allowed):
    """The cluster counts about ten hits per second. Every other user is over the limit."""
    monkeypatch.setattr(hit_queue, "IN_FLIGHT_MAX", 2)
    increment, node, passed = hit_counter.HitCounter._increment, trio.Lock(), []

    async def slowly(counter, cache, amount, timeout_s):
        with trio.move_on_after(timeout_s):
            async with node:
                await trio.sleep(0.1)
            return await increment(counter, cache, amount, timeout_s)
        raise Timeout("too slow")

    async def hit(limit, user):
        await trio.sleep(user / 1e6)
        if (await limit.hit(str(user))).is_allowed:
            passed.append(user)

    async def check(town):
        async with town.client("a") as cache, trio.open_nursery() as nursery:
            for user in range(0, users, 2):
                await cache.incr(f"api:{user}:rate:3:60000", 5, 60)
            for user in range(users):
                nursery.start_soon(hit, RateLimit(cache, "api", 5, per=60), user)

    monkeypatch.setattr(hit_counter.HitCounter, "_increment", slowly)
    in_time(check)()
    assert sorted(passed) == list(range(1, 2 * new_users_allowed, 2))


@pytest.mark.slow
@in_time
async def test_hits_of_many_users_do_not_queue_through_an_outage(town):
    async def hit(limit, user):
        with trio.fail_after(2):
            assert (await limit.hit(str(user))).is_allowed

    async with town.client("a") as cache, trio.open_nursery() as nursery:
        answer_with(town, mute)
        for user in range(6 * hit_queue.IN_FLIGHT_MAX):
            nursery.start_soon(hit, RateLimit(cache, "api", 5, per=60), user)


def without_quorum(message):
    if not isinstance(message, Atomic):
        return NotImplemented
    return Refused(message.request_id, FailureCode.UNAVAILABLE, "no quorum")


@in_time
async def test_a_lost_quorum_is_an_outage_whose_hits_count_afterwards(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "api", 5, per=60)
        answer_with(town, without_quorum)
        assert allowed(await burst([limit], 6)) == list(range(5))
        assert await limit.hit("grace", 3)
        assert await limit.hit("edsger", 5)
        await trio.sleep(20)
        answer_with(town, None)
        assert not await limit.hit("ada")
        assert await limit.hit("grace") == Hit(is_allowed=True, left=1)
        assert await cache.get("api:grace:rate:3:60000") == 4
        assert await cache.ttl("api:grace:rate:3:60000") < 41, "the window began in the outage"
        assert await limit.hit("grace") == Hit(is_allowed=True, left=0)
        await trio.sleep(41)
        assert await limit.hit("edsger") == Hit(is_allowed=True, left=4)


@pytest.mark.parametrize("was_applied", [False, True])
def test_an_unanswered_hit_counts_once(was_applied):
    async def check(town):
        async with town.client("a") as cache:
            limit = RateLimit(cache, "api", 5, per=60)
            answer_with(town, mute)
            assert await limit.hit("grace", 3)
            answer_with(town, None)
            await trio.sleep(10)
            if was_applied:
                await cache.incr("api:grace:rate:3:60000", 3, 60)
            assert await limit.hit("grace") == Hit(is_allowed=True, left=1)
            assert await cache.get("api:grace:rate:3:60000") == (4 if was_applied else 1)
            answer_with(town, without_quorum)
            assert await limit.hit("grace") == Hit(is_allowed=True, left=0)

    in_time(check)()


@in_time
async def test_a_huge_cost_does_not_overflow_the_counter(town):
    async with town.client("a") as cache:
        limit = RateLimit(cache, "api", 5, per=60)
        assert allowed([await limit.hit("ada", cost) for cost in (2**63 - 1, 1)]) == []
        assert await cache.get("api:ada:rate:3:60000") == 7


def test_closing_an_asyncio_client_does_not_cancel_its_waiting_hits():
    async def main(town):
        async with connect_asyncio(*town.addresses, timeout=PATIENCE_S) as cache:
            limit = RateLimit(cache, "api", 2, per=600, timeout=PATIENCE_S)
            answer_with(town, mute)
            hits = asyncio.gather(limit.hit(), limit.hit(), return_exceptions=True)
            while not town.requests(Atomic):  # noqa: ASYNC110 - the nodes run in another thread
                await asyncio.sleep(0.01)
        return await hits

    async def check(town):
        assert allowed(await trio.to_thread.run_sync(asyncio.run, main(town))) == [0, 1]

    run_in("websocket", check, NODES, {})

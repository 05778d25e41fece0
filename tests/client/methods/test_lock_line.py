"""Callers that wait for a lock get it in turn, and locks add no work to nodes in trouble."""

from collections import Counter
from contextlib import AsyncExitStack, asynccontextmanager
from itertools import count
from statistics import median
from unittest.mock import patch

import pytest
import trio

from cluster.client.machine.in_flight.budget import RETRY_FLOOR_PER_S
from cluster.client.methods import lease, lock_line
from cluster.client.methods.lock_line import PLACE_S, place_key
from cluster.core.messages.operations import Atomic, AtomicKind, FailureCode, Read, Refused
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.storage.clock import ballot
from cluster.core.storage.record import lease_body
from cluster.core.types import COUNTER_BITS
from cluster.errors import ClusterError, Contended, LockLost, Overloaded
from tests.chaos.kit.playing import play
from tests.client.kit.fake_cluster import (
    NODES,
    PATIENCE_S,
    everywhere,
    in_time,
    run_in,
    wall_ms_now,
)
from tests.client.kit.fakes import WALL_MS
from tests.kit.waiting import until

LOCK = b"job:lock"
PLACE = b"job:lock:next:lock"
"""The key that holds the number of the first waiter."""
OTHER_HOLDER = "0123456789abcdef"
"""The value of a lock that another client holds."""
RESERVATION = "0" * 16
"""The value of a released lock that is kept for the first waiter."""
EARLIEST_WAITER = "0" * 15 + "1"
"""A waiter's number that is lower than those of real waiters."""


def in_time_with(*cases):
    """As `in_time`, for a test with parameters."""

    def decorate(check):
        @pytest.mark.parametrize("case", cases, ids=str)
        def test(case):
            run_in("memory", lambda town: check(town, *case), NODES, {"wall_ms": wall_ms_now})

        return test

    return decorate


async def take_again_and_again(cache, block_s, ttl=10):
    while True:
        async with cache.lock("job", ttl=ttl):
            await trio.sleep(block_s)


async def seconds_to_take(cache, **options):
    asked_at = trio.current_time()
    async with cache.lock("job", **options):
        return trio.current_time() - asked_at


@asynccontextmanager
async def meanwhile(function, *arguments):
    """Run a function beside the block: start it 50 ms earlier, and cancel it at the end."""
    async with trio.open_nursery() as nursery:
        nursery.start_soon(function, *arguments)
        await trio.sleep(0.05)
        yield
        nursery.cancel_scope.cancel()


def on_atomic(town, script):
    """Let `script(node, message)` answer each `Atomic`. None: silence; NotImplemented: as usual."""
    for node in town.nodes:
        node.script = lambda m, node=node: (
            script(node, m) if isinstance(m, Atomic) else NotImplemented
        )


def refusal(message, code=FailureCode.OVERLOADED):
    return Refused(message.request_id, code, "refused", 50)


def requests_by_kind(town):
    return Counter(AtomicKind(each.kind).name for each in town.requests(Atomic))


@pytest.mark.parametrize(("passed_ms", "writes"), [(0, 1), (1, 0)])
def test_a_later_waiter_has_a_higher_number_even_if_the_clock_stands_still(passed_ms, writes):
    """Found by seed 6900005 of the swarm, in which all wall clocks are set back by a minute."""
    clock = WALL_MS << COUNTER_BITS
    written = (WALL_MS - 5) << COUNTER_BITS
    earlier = lock_line.waiter_number(clock, ballot(written, 1), tie=4095)
    held = ballot(written + writes * STRIDE, 1)
    later = lock_line.waiter_number(clock + (passed_ms << COUNTER_BITS), held, tie=0)
    assert earlier < later


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
def test_waiters_keep_their_order_between_two_renewals_after_clocks_were_set_back(seed):
    order = []

    async def take(world, number):
        async with world.cache() as cache, cache.lock("job", ttl=30, timeout=60):
            order.append(number)
            await trio.sleep(1 if number else 8)

    async def scenario(world):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(take, world, 0)
            await trio.sleep(0.7)
            for node in world.nodes:
                world.jump(node, -60_000)
            for number in range(1, 7):
                nursery.start_soon(take, world, number)
                await trio.sleep(0.7)

    play(scenario, seed=seed, flows=False)
    assert order == [*range(7)]


@pytest.mark.slow
@pytest.mark.parametrize("timeout_s", [0.05, 0.5, 20])
@pytest.mark.parametrize("delay_ms", [0, 150])
def test_a_crashed_waiter_loses_its_place_after_clocks_were_set_back(timeout_s, delay_ms):
    async def wait_and_crash(world):
        async with world.cache() as cache:
            with pytest.raises(ClusterError):
                async with cache.lock("job", timeout=2):
                    pytest.fail("the lock is held")

    async def scenario(world):
        async with world.cache() as cache:
            async with cache.lock("job", ttl=30), trio.open_nursery() as nursery:
                nursery.start_soon(wait_and_crash, world)
                await trio.sleep(1)
                world.partition("c2", world.nodes)
            world.move_clocks(-60_000)
            world.delay("c1", "n*", delay_ms, delay_ms)
            world.delay("n*", "c1", delay_ms, delay_ms)
            await trio.sleep(1)
            assert await cache.exists("job:lock:next:lock")
            began = trio.current_time()
            async with cache.lock("job", timeout=timeout_s):
                assert trio.current_time() - began < PLACE_S + 3

    play(scenario, seed=1, flows=False)


# With a ttl of 3, each block of 1.01 s ends just after a renewal.
@pytest.mark.slow
@in_time_with((1, 10, False), (1, 10, True), (1.01, 3, False), (0.1, 1, False))
async def test_a_waiter_gets_its_turn_although_the_holder_takes_it_again(
    town, block_s, ttl, shared
):
    async with (
        town.client("a") as one,
        town.client("b") as other,
        meanwhile(take_again_and_again, one, block_s, ttl),
    ):
        for _ in range(3):
            assert await seconds_to_take(one if shared else other) < block_s + 0.6
            await trio.sleep(0.6)


@pytest.mark.slow
@everywhere(wall_ms=count(WALL_MS).__next__)  # so slow that nothing expires
async def test_every_kind_of_client_lets_a_waiter_go_first(town):
    order = []

    async def take(cache, name):
        async with cache.lock("job", ttl=600, timeout=60):
            order.append(name)

    with (
        patch.object(lease, "RELEASE_ANSWER_S", PATIENCE_S),
        patch.object(lock_line, "ANSWER_S", PATIENCE_S),
    ):
        async with town.connect() as cache, trio.open_nursery() as nursery:
            async with cache.lock("job", ttl=600):
                unmarked = town.nodes[0].table[LOCK]
                nursery.start_soon(take, cache, "waiter")
                # The waiter marks the lease by writing it again, which changes its stamp.
                await until(lambda: town.nodes[0].table[LOCK] != unmarked)
            await take(cache, "holder")
    assert order == ["waiter", "holder"]


@pytest.mark.slow
@in_time
async def test_many_waiters_get_it_in_the_order_in_which_they_came(town):
    order = []
    tokens = []

    async def work(cache, number):
        for _ in range(2):
            async with cache.lock("job") as lock:
                order.append(number)
                tokens.append(lock.token)
                await trio.sleep(1)

    async with AsyncExitStack() as stack:
        caches = [await stack.enter_async_context(town.client(name)) for name in "abc"]
        async with trio.open_nursery() as nursery:
            for number in range(9):
                nursery.start_soon(work, caches[number % 3], number)
                await trio.sleep(0.03)
    assert order == [*range(9), *range(9)]
    assert tokens == sorted(set(tokens))


async def hold_for(cache, block_s, waits):
    """Hold the lock for a while; note the seconds of waiting in `waits`, by the time of asking."""
    asked_at = trio.current_time()
    async with cache.lock("job"):
        waits[asked_at] = trio.current_time() - asked_at
        await trio.sleep(block_s)


@pytest.mark.slow
@in_time_with((1,), (30,))
async def test_the_line_ends_after_a_slow_holder(town, clients):
    """Holders need 70 % of the time, and 21 callers come during the slow block."""
    waits = {}
    async with AsyncExitStack() as stack:
        # The sum of a name's bytes seeds the client, and holders need different random numbers.
        names = ["c" * length for length in range(1, clients + 1)]
        caches = [await stack.enter_async_context(town.client(name)) for name in names]
        async with trio.open_nursery() as nursery:
            for number in range(130):
                block_s = 0.05 if number else 1.5
                nursery.start_soon(hold_for, caches[number % clients], block_s, waits)
                await trio.sleep(1 / 14)
    in_order = [waits[asked_at] for asked_at in sorted(waits)]
    assert max(in_order) > 1.25
    assert median(in_order[-20:]) < 0.05


@pytest.mark.slow
@in_time_with((0.4,), (0.6,))
async def test_a_lock_with_a_line_is_hardly_unused(town, block_s):
    waits = {}
    async with town.client("a") as cache, trio.open_nursery() as nursery:
        for _ in range(5):
            nursery.start_soon(hold_for, cache, block_s, waits)
            await trio.sleep(0.01)
    assert max(waits.values()) < 4 * block_s * 1.15, "the last one waits for 4 blocks and 15 % more"


@in_time
async def test_a_holder_that_has_stood_behind_others_hands_over_with_one_request(town):
    async with town.client("a") as cache:
        await cache.add(LOCK, OTHER_HOLDER, ttl=1)
        await cache.add(PLACE, EARLIEST_WAITER, ttl=1)
        async with cache.lock("job"):
            await trio.sleep(0.1)
            before = requests_by_kind(town)
        assert requests_by_kind(town) - before == {"REPLACE": 1}
        assert not town.requests(Read)
        assert await cache.get(LOCK) == RESERVATION


@pytest.mark.slow
@in_time_with((False, 55), (True, 110))
async def test_the_first_waiter_asks_ever_more_rarely(town, has_met_others, requests_max):
    async with town.client("a") as cache:
        await cache.add(LOCK, OTHER_HOLDER, ttl=60)
        if has_met_others:
            await cache.add(PLACE, EARLIEST_WAITER, ttl=0.3)
        async with meanwhile(seconds_to_take, cache):
            await trio.sleep(5)
            at_first = requests_by_kind(town).total()
            await trio.sleep(5)
    assert at_first <= requests_max
    assert requests_by_kind(town).total() - at_first <= 22


@pytest.mark.slow
@in_time
async def test_a_lock_without_waiters_costs_one_request_for_each_step(town):
    async with town.client("a") as cache:
        for _ in range(5):
            async with cache.lock("job", ttl=3):
                await trio.sleep(1.5)
    assert requests_by_kind(town) == {"ADD": 5, "REPLACE": 5, "DELETE": 5}
    assert {key for each in town.requests(Atomic) for key in each.keys} == {LOCK}
    assert not town.requests(Read)


@pytest.mark.slow
@in_time
async def test_a_waiter_that_has_crashed_holds_up_others_only_briefly(town):
    async with (
        town.client("a") as holder,
        town.client("b") as crashing,
        town.client("c") as other,
        trio.open_nursery() as nursery,
    ):
        async with holder.lock("job", ttl=60):
            nursery.start_soon(seconds_to_take, crashing)
            await trio.sleep(1)
            town.network.kill("b")
        assert 0.5 < await seconds_to_take(other) < PLACE_S + 0.6
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@in_time_with((False,), (True,))
async def test_a_waiter_that_gives_up_leaves_nothing_behind(town, cancelled):
    async with town.client("a") as holder, town.client("b") as other:
        async with holder.lock("job"):
            if cancelled:
                with trio.move_on_after(1):
                    await seconds_to_take(other)
            else:
                with pytest.raises(Contended):
                    await seconds_to_take(other, timeout=1)
            assert requests_by_kind(town)["UPDATE"] == 1, "the waiter has marked the lease"
        assert await other.get_many([LOCK, PLACE]) == {}


@in_time
async def test_a_reservation_without_a_waiter_is_taken_at_once(town):
    async with town.client("a") as cache:
        await cache.add(LOCK, RESERVATION, ttl=60)
        assert await seconds_to_take(cache, timeout=0.05) < 0.05


@pytest.mark.slow
@in_time
async def test_a_mark_changes_neither_value_nor_expiry(town):
    """Holders of release 0.3.0 renew and release their locks by the value."""
    async with town.client("a") as old, town.client("b") as new:
        await old.add(LOCK, OTHER_HOLDER, ttl=5)
        before = await old.get_entry(LOCK)
        async with meanwhile(seconds_to_take, new):
            await trio.sleep(2)
            after = await old.get_entry(LOCK)
    assert after.stamp > before.stamp
    assert (after.value, after.expires_at) == (before.value, before.expires_at)


@in_time_with((FailureCode.FULL,), (FailureCode.UNAVAILABLE,), (FailureCode.FORBIDDEN,))
async def test_a_lock_works_without_its_line(town, code):
    on_atomic(town, lambda _, m: refusal(m, code) if m.keys == [PLACE] else NotImplemented)

    async def hold(cache):
        async with cache.lock("job"):
            await trio.sleep(1)

    async with town.client("a") as one, town.client("b") as other, meanwhile(hold, one):
        assert await seconds_to_take(other) < 1.6


@pytest.mark.slow
@in_time_with((FailureCode.FULL,), (FailureCode.UNAVAILABLE,))
async def test_a_lock_is_deleted_if_its_reservation_is_refused(town, code):
    on_atomic(
        town, lambda _, m: refusal(m, code) if m.bodies == [lease_body(0)] else NotImplemented
    )

    async def hold(cache):
        async with cache.lock("job", ttl=60):
            await trio.sleep(1)

    async with town.client("a") as one, town.client("b") as other, meanwhile(hold, one):
        assert await seconds_to_take(other) < 2


@in_time
async def test_a_waiter_further_back_finds_out_that_it_has_the_lock(town):
    """Its attempt had no answer, and an earlier waiter has the first place."""
    async with town.client("a", timeout=0.5) as cache:
        await cache.add(PLACE, EARLIEST_WAITER, ttl=60)
        await cache.add(LOCK, OTHER_HOLDER, ttl=0.05)

        def lose_one_grant(node, message):
            reply = node.answer(message)
            if message.keys == [LOCK] and reply.stamps[0]:
                on_atomic(town, lambda *_: NotImplemented)
                return None
            return reply

        on_atomic(town, lose_one_grant)
        assert await seconds_to_take(cache, ttl=60) < 1.5


def test_long_names_have_places_of_their_own():
    keys = {place_key("ä".encode() * 509 + end + b":lock", 1023) for end in (b"a", b"b")}
    assert len(keys) == 2
    assert all(len(key) <= 1023 and key.decode().endswith(":next:lock") for key in keys)


# ---------------------------------------------------------------------- nodes in trouble


@pytest.mark.slow
@in_time
async def test_overloaded_nodes_are_asked_rarely(town):
    async with town.client("a") as cache:
        on_atomic(town, lambda _, message: refusal(message))
        counted = patch.object(cache, "_decide", wraps=cache._decide)
        with counted as decide, pytest.raises(Overloaded):
            await seconds_to_take(cache, timeout=30)
    assert 5 < decide.call_count < 25


@pytest.mark.slow
@in_time
async def test_a_release_is_repeated_until_nodes_accept_it(town):
    async with town.client("a") as cache:
        async with cache.lock("job", ttl=60):
            until_s = trio.current_time() + 5
            on_atomic(
                town, lambda _, m: refusal(m) if trio.current_time() < until_s else NotImplemented
            )
        await trio.sleep_until(until_s + 4.5)
        assert await cache.get(LOCK) is None


@in_time
async def test_slow_nodes_get_a_release_once(town):
    async with town.client("a") as cache:
        town.network.faults.delay(["n1", "n2", "n3"], "a", 0.6, 0.6)
        async with cache.lock("job", ttl=30):
            pass
        await trio.sleep(5)
    assert requests_by_kind(town) == {"ADD": 1, "REPLACE": 1, "DELETE": 1}


@in_time
async def test_slow_nodes_get_the_release_of_a_short_lock_once_and_with_enough_time(town):
    async with town.client("a") as cache:
        town.network.faults.delay(["n1", "n2", "n3"], "a", 0.6, 0.6)
        async with cache.lock("job", ttl=5):
            pass
        await trio.sleep(5)
    assert requests_by_kind(town) == {"ADD": 1, "DELETE": 1}


@pytest.mark.slow
@in_time
async def test_releases_that_are_refused_are_repeated_within_the_retry_budget(town):
    async def hold(name):
        async with cache.lock(name, ttl=10):
            pass

    def refuse_releases(node, message):
        return refusal(message) if message.kind == AtomicKind.DELETE else node.answer(message)

    async with town.client("a") as cache:
        on_atomic(town, refuse_releases)
        async with trio.open_nursery() as nursery:
            for number in range(50):
                nursery.start_soon(hold, f"job{number}")
        await trio.sleep(0.1)
        in_blocks = requests_by_kind(town)["DELETE"]
        await trio.sleep(8)
    assert requests_by_kind(town)["DELETE"] - in_blocks <= 8 * RETRY_FLOOR_PER_S + 2


@pytest.mark.slow
@in_time
async def test_a_lost_lock_is_released_if_its_renewals_took_effect_without_an_answer(town):
    def renew_silently(node, message):
        reply = node.answer(message)
        return None if message.kind == AtomicKind.REPLACE else reply

    async with town.client("a") as cache:
        on_atomic(town, renew_silently)
        with pytest.raises(LockLost, match="could not be renewed in time"):
            async with cache.lock("job", ttl=9):
                await trio.sleep(20)
        await trio.sleep(1)
        assert await cache.get(LOCK) is None

"""The memory that a node keeps for clients has a limit; slow clients and large tenants make room.

`KeptBytes` takes the size of the largest value, and a function that returns the budget.
"""

import random
from functools import partial

import pytest
import trio
import trio.lowlevel

from actors.testing import virtual
from cluster.gateway.scheduling.buffer_limit import (
    KEPT_BYTES_MAX,
    LEAST_S,
    REFERENCE_BYTES,
    STALLED_MESSAGES_BYTES,
    USUAL_S,
    Held,
    KeptBytes,
    SharedBytes,
)

MB = 1 << 20


async def keep_for_ever(kept, tenant, size_bytes, log):
    async with kept.keeping(tenant, size_bytes) as scope:
        log.append((tenant, "came", trio.current_time()))
        await trio.sleep_forever()
    assert scope.cancelled_caught
    log.append((tenant, "left", trio.current_time()))


@virtual()
async def test_the_buffers_of_one_tenant_are_limited_and_others_get_room():
    kept, log = KeptBytes(MB), []
    async with trio.open_nursery() as nursery:
        for _ in range(150):
            nursery.start_soon(keep_for_ever, kept, "flood", 4 * MB, log)
        await trio.sleep(LEAST_S)
        assert len(log) == KEPT_BYTES_MAX // (4 * MB)
        began = trio.current_time()
        async with kept.keeping("web", 4 * MB):
            assert trio.current_time() - began <= LEAST_S
            assert kept.size <= KEPT_BYTES_MAX
        nursery.cancel_scope.cancel()


@virtual()
async def test_slow_ones_make_room_for_others_of_their_tenant():
    kept, log = KeptBytes(MB), []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_for_ever, kept, "web", KEPT_BYTES_MAX, log)
        await trio.lowlevel.checkpoint()
        began = trio.current_time()
        async with kept.keeping("web", 1):
            waited_s = trio.current_time() - began
        assert waited_s == pytest.approx(USUAL_S + KEPT_BYTES_MAX / MB, abs=1)


@virtual()
async def test_a_waiting_task_continues_as_soon_as_there_is_room():
    kept, done = KeptBytes(MB), []

    async def work(number):
        async with kept.keeping("web", KEPT_BYTES_MAX // 2):
            await trio.sleep(0.01)
        done.append(number)

    async with trio.open_nursery() as nursery:
        for number in range(20):
            nursery.start_soon(work, number)
    assert trio.current_time() < 0.2
    assert len(done) == 20
    assert kept.size == 0


def reservation_of(kept, kind, tenant, ended):
    """Return an empty reservation that adds its tenant and kind to `ended` when it is ended."""
    return kept.reservation(kind, lambda: tenant, lambda: ended.append((tenant, kind)))


@virtual()
async def test_the_tenant_that_holds_the_most_loses_its_largest_reservation():
    kept, ended = KeptBytes(MB, lambda: 100), []
    for kind, size_bytes in ((Held.MESSAGES, 30), (Held.TRANSACTION, 20), (Held.PIPELINE, 10)):
        assert reservation_of(kept, kind, "flood", ended).grow(size_bytes)
    web = reservation_of(kept, Held.TRANSACTION, "web", ended)
    assert web.grow(50)
    assert (ended, kept.size) == ([("flood", Held.MESSAGES)], 80)
    assert not web.grow(30), "now it holds the most itself"
    assert (len(ended), kept.size, kept.losses) == (1, 80, {"messages": 1, "transaction": 1})


@virtual()
async def test_a_reservation_that_has_stalled_makes_room_for_a_larger_one_that_has_not():
    kept, ended = KeptBytes(MB, lambda: 100), []
    subscriptions = reservation_of(kept, Held.SUBSCRIPTIONS, "web", ended)
    messages = reservation_of(kept, Held.MESSAGES, "web", ended)
    assert subscriptions.grow(15)
    assert messages.grow(5)
    await trio.sleep(USUAL_S)
    assert messages.grow(5), "more messages are no progress"
    assert reservation_of(kept, Held.TRANSACTION, "web", ended).grow(80)
    assert ended == [("web", Held.MESSAGES)]


@virtual()
async def test_a_pinned_reservation_stays_and_leaves_a_little_room_for_others():
    kept, ended = KeptBytes(MB, lambda: 800), []
    large, small = (reservation_of(kept, Held.TRANSACTION, tenant, ended) for tenant in "ab")
    assert large.grow(800)
    with large.pinned():
        assert small.grow(100)
        assert not small.grow(1)
    assert small.grow(1)
    assert (ended, kept.size) == ([("a", Held.TRANSACTION)], 101)


@virtual()
async def test_what_can_wait_takes_half_of_the_budget_at_most_and_reservations_make_room_for_it():
    kept, ended = KeptBytes(MB, lambda: 100), []
    assert reservation_of(kept, Held.MESSAGES, "web", ended).grow(70)
    assert (kept.has_room("web", 30), kept.has_room("web", 31)) == (True, False)
    first = kept.enter("web", 40, list)
    assert (ended, kept.size) == ([("web", Held.MESSAGES)], 40)
    assert kept.enter("web", 11, list) is None, "no room: 51 is more than half"
    kept.leave(first)
    assert kept.size == 0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@virtual()
async def test_the_budget_is_kept_and_counts_shared_bytes_once(seed):
    """Random changes are compared with a model of each reservation's own and shared bytes."""
    rng, kept = random.Random(seed), KeptBytes(MB, lambda: 1000)
    own, shares = {}, {}

    def new(kind):
        def end():
            own[reservation], shares[reservation] = 0, set()

        reservation = kept.reservation(kind, partial(str, rng.randrange(3)), end)
        end()
        return reservation

    reservations = [new(kind) for kind in Held if kind is not Held.ANSWERS for _ in range(3)]
    shared = [SharedBytes(bytes(rng.randrange(1, 100))) for _ in range(10)]
    for _ in range(500):
        each, size_bytes, some = rng.choice(reservations), rng.randrange(1, 200), rng.choice(shared)
        if rng.random() < 0.3:
            each.shrink(size_bytes)
            each.unshare([some])
            own[each] = max(own[each] - size_bytes, 0)
            shares[each].discard(some)
        else:
            if some not in shares[each]:
                each.share(some)
                shares[each].add(some)
            if each.grow(size_bytes):
                own[each] += size_bytes
            else:
                each.clear()
                each.end()
        in_use = set().union(*shares.values())
        shared_bytes = sum(len(one.data) + REFERENCE_BYTES * one.holders for one in in_use)
        assert sum(one.holders for one in shared) == sum(map(len, shares.values()))
        assert kept.size == sum(own.values()) + shared_bytes <= 1000
        await trio.sleep(rng.random())
    assert kept.losses.total() > 20


@pytest.mark.parametrize(("stuck_bytes", "wait_s"), [(90_000, 0), (40_000, USUAL_S)])
@virtual()
async def test_a_stuck_subscriber_makes_room_before_many_that_share_a_message(stuck_bytes, wait_s):
    kept, ended = KeptBytes(MB, lambda: 100_000), []
    assert reservation_of(kept, Held.MESSAGES, "stuck", ended).grow(stuck_bytes)
    await trio.sleep(wait_s)
    message = SharedBytes(bytes(100_000 - stuck_bytes))
    healthy = [reservation_of(kept, Held.MESSAGES, "web", ended) for _ in range(20)]
    for each in healthy:
        each.share(message)
    assert kept.make_room(healthy[0])
    assert ended == [("stuck", Held.MESSAGES)]


@virtual()
async def test_a_pinned_reservation_cannot_grow_beyond_the_budget():
    kept, ended = KeptBytes(MB, lambda: 100), []
    answers = reservation_of(kept, Held.ANSWERS, "web", ended)
    with answers.pinned():
        assert (answers.grow(100), answers.grow(1)) == (True, False)
    assert (ended, kept.size) == ([], 100)


@virtual()
async def test_stalled_reservations_end_if_they_are_large_or_the_budget_shrinks():
    kept, ended = KeptBytes(MB), []
    assert reservation_of(kept, Held.MESSAGES, "large", ended).grow(STALLED_MESSAGES_BYTES + 1)
    assert reservation_of(kept, Held.MESSAGES, "small", ended).grow(10)
    assert reservation_of(kept, Held.TRANSACTION, "medium", ended).grow(50)
    assert reservation_of(kept, Held.SUBSCRIPTIONS, "idle", ended).grow(60)
    with trio.move_on_after(2 * USUAL_S):
        await kept.watch_stalled()
    assert ended == [("large", Held.MESSAGES)]
    kept.budget = lambda: 100
    with trio.move_on_after(2 * USUAL_S):
        await kept.watch_stalled()
    assert (ended[1:], kept.size) == ([("medium", Held.TRANSACTION)], 70)

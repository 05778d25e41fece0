"""Fast-forwarding expires keys and keeps the clocks together, without disturbing the cluster."""

import time

import pytest
import trio

from chaos.history.result import Verdict
from chaos.simulated.fast_forward import fast_forward
from cluster.client.blocking import connect
from cluster.errors import LockLost
from tests.chaos.kit.applications import attempt, holds

pytestmark = pytest.mark.slow

HOUR_S = 3600
MONTH_S = 30 * 24 * HOUR_S


def hold(ttl_s):
    cache = connect()
    assert cache.add("lock", "holder", ttl=ttl_s)
    time.sleep(1)
    return cache.get("lock")


def poll():
    cache, start_s = connect(), time.time()
    while not cache.add("lock", "poller"):
        time.sleep(1)
    return time.time() - start_s


def nap(seconds):
    cache, wall_s, monotonic_s = connect(), time.time(), time.monotonic()
    cache.set("nap", 1, ttl=2 * seconds)
    time.sleep(seconds)
    return time.time() - wall_s, time.monotonic() - monotonic_s, cache.ttl("nap")


@pytest.mark.parametrize(("ttl_s", "nodes"), [(300, 1), (MONTH_S, 3)])
def test_keys_expire_and_sleeps_end_on_time(ttl_s, nodes):
    async def scenario(world):
        holder = world.start_worker(hold, ttl_s)
        await world.sleep(0.5)
        pause, start_s = world.pause(holder.name), world.now_s()
        poller, sleeper = world.start_worker(poll), world.start_worker(nap, ttl_s / 2)
        await fast_forward(world, 1.5 * ttl_s)
        assert world.now_s() == start_s + 1.5 * ttl_s
        pause.stop()
        assert await holder.wait() == "poller"
        assert await poller.wait() == pytest.approx(ttl_s, abs=1)
        assert await sleeper.wait() == pytest.approx([ttl_s / 2] * 3, abs=0.1)
        assert await world.is_whole()

    run = holds(scenario, nodes=nodes, horizon_s=5).run
    assert run.calls.keys() == {"ok"}
    assert {state for _, _, state in run.members} == {"up"}
    assert run.duration_s - run.counters["skipped_s"] < 60


def test_a_call_in_flight_is_not_timed_out():
    def call_across_the_first_skip():
        start_s, cache = time.monotonic(), connect()
        cache.get("key")
        time.sleep(start_s + 9.9 - time.monotonic())
        cache.set("key", 1)

    async def scenario(world):
        worker = world.start_worker(call_across_the_first_skip)
        world.delay(worker.name, "n1", 300, 300)
        await fast_forward(world, HOUR_S)
        await worker.wait()

    run = holds(scenario).run
    [skip] = [each for each in run.events if each.text.startswith("fast-forward")]
    write = run.own_calls[-1]
    assert write.invoke_s < 10.1 < write.complete_s <= skip.at_s


def test_a_workload_is_undisturbed_and_replays():
    async def scenario(world):
        async with world.workload(clients=2, rate=4):
            await fast_forward(world, MONTH_S)
        world.check_undisturbed()
        await world.settle(idle_s=0)

    assert holds(scenario, nodes=3).run.digest == holds(scenario, nodes=3).run.digest


def test_concurrent_calls_and_timeouts_end_on_time():
    ends_s = []

    async def wait(world, seconds):
        await fast_forward(world, seconds)
        ends_s.append(world.now_s())

    async def time_out(world):
        with trio.move_on_after(1000):
            await fast_forward(world, MONTH_S)
        ends_s.append(world.now_s())

    async def scenario(world):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait, world, HOUR_S)
            nursery.start_soon(time_out, world)
            nursery.start_soon(wait, world, 300)
        await world.run_worker(poll)

    holds(scenario)
    assert ends_s == pytest.approx([300, 1000, HOUR_S], abs=0.1)


def test_a_worker_that_renews_a_lock_stalls_as_in_a_pause():
    def lead():
        with pytest.raises(LockLost), connect().lock("leader", ttl=30):
            time.sleep(MONTH_S)

    async def scenario(world):
        leader = world.start_worker(lead)
        await fast_forward(world, MONTH_S)
        await leader.wait()

    run = holds(scenario).run
    assert run.duration_s - run.counters["skipped_s"] < 120


def test_the_time_limit_applies_again_afterwards():
    async def scenario(world):
        await fast_forward(world, HOUR_S)
        await world.sleep(6)

    run = attempt(scenario, horizon_s=5).run
    assert run.verdict is Verdict.NOT_LIVE
    assert run.duration_s == pytest.approx(HOUR_S + 5, abs=1)


def test_a_node_may_lack_a_tombstone_that_is_old_enough_to_be_purged():
    async def scenario(world):
        pause = world.pause("n2")
        async with world.cache() as cache:
            await cache.set("key", 1)
            await cache.delete("key")
        assert (await world.copy_of("n1", "key")).endswith("deleted")
        await fast_forward(world, MONTH_S)
        pause.stop()
        await world.settle(timeout=10, idle_s=0)

    holds(scenario, nodes=3)

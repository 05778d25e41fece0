"""Scenarios as users write them get true verdicts, and say which checks they have skipped."""

from contextlib import suppress

import pytest
import trio

from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from chaos.simulated import watch
from chaos.world.settling import skipped_checks
from cluster.errors import ClusterError
from tests.cli.backups.test_ordered import call

CALLS_GO_ON = "idle silence: clients were still making calls"
REDIS = {"resp": "0.0.0.0:6379"}


def play(scenario, nodes=3, **options):
    """Play a scenario as if it stood in a file, so that its errors count as the user's."""
    return run_simulated(Scenario("mine", scenario, __file__, nodes, options), seed=1, flows=False)


async def write(world):
    async with world.cache(timeout=1) as cache:
        with suppress(ClusterError):
            await cache.set("cart", "tea")


@pytest.mark.nightly
def test_a_cache_that_has_loaded_pages_for_minutes_holds():
    async def load():
        return "page"

    async def scenario(world):
        async with world.cache() as cache:
            for number in range(700):
                await cache.get_or_load(f"page:{number}", load, ttl=600)
                await world.sleep(0.5)
        await world.settle()

    run = play(scenario)
    assert (run.verdict, skipped_checks(run)) == (Verdict.HELD, [])


async def hold_a_lock(world):
    async with world.cache() as cache, cache.lock("job", ttl=3):
        await world.settle(idle_s=3)


async def watch_a_key(world):
    async def follow(cache):
        async for _ in cache.watch("job"):
            pass

    async with world.cache() as cache, trio.open_nursery() as nursery:
        nursery.start_soon(follow, cache)
        await world.settle(idle_s=3)
        nursery.cancel_scope.cancel()


async def keep_a_workload(world):
    async with world.workload(clients=1, rate=5):
        await world.settle(idle_s=3)


@pytest.mark.slow
@pytest.mark.parametrize("scenario", [hold_a_lock, watch_a_key, keep_a_workload])
def test_clients_that_go_on_during_settle_break_no_promise(scenario):
    run = play(scenario)
    assert (run.verdict, skipped_checks(run)) == (Verdict.HELD, [CALLS_GO_ON])


@pytest.mark.slow
def test_a_client_that_is_only_left_open_does_not_keep_the_silence_from_being_judged():
    async def scenario(world):
        async with world.cache(near=5) as cache:
            await cache.get("cart")
            await world.settle(idle_s=3)

    run = play(scenario, nodes=1)
    assert (run.verdict, skipped_checks(run)) == (Verdict.HELD, [])


@pytest.mark.slow
def test_a_fault_that_was_not_healed_is_named_and_violates_no_promise():
    async def scenario(world):
        world.drop("n*", "n*", 1, message="DigestReply")
        world.drop("n*", "n3", 1, message="ReplicaWrite")
        async with world.cache(direct=False) as cache:
            for number in range(10):
                await cache.set(f"cart:{number}", "tea")
        await world.settle(timeout=2, idle_s=12)

    run = play(scenario)
    fault = "drop 1 of DigestReply n* -> n*; drop 1 of ReplicaWrite n* -> n3"
    assert run.verdict is Verdict.NOT_LIVE
    assert all(each.text.endswith(f"are still active: {fault}.") for each in run.violations)
    assert skipped_checks(run) == [f"idle silence: faults are still active: {fault}"]


@pytest.mark.slow
def test_a_cluster_without_a_quorum_for_the_keys_of_the_application_has_not_recovered():
    async def scenario(world):
        await write(world)
        await world.crash("n1")
        await world.settle(idle_s=0)

    assert play(scenario, nodes=2).verdict is Verdict.NOT_LIVE


@pytest.mark.slow
def test_copies_of_a_key_of_the_application_have_to_become_equal():
    async def scenario(world):
        world.isolate("n3")
        await write(world)
        await world.sleep(4)
        world.heal()
        await world.settle(timeout=5, idle_s=0)

    run = play(scenario, no_hints=True, no_anti_entropy=True)
    assert [(each.property, each.key) for each in run.violations] == [("convergence", "cart")]


@pytest.mark.slow
@pytest.mark.parametrize("sleep", ["of the world", "of trio"])
def test_a_long_sleep_in_a_task_is_no_hang(sleep, monkeypatch):
    monkeypatch.setattr(watch, "STUCK_S", 6.0)

    async def nap():
        await trio.sleep(15)

    async def scenario(world):
        async with trio.open_nursery() as nursery:
            if sleep == "of trio":
                nursery.start_soon(nap)
            else:
                nursery.start_soon(world.sleep, 15)

    assert play(scenario, nodes=1).verdict is Verdict.HELD


def test_the_timers_of_nodes_and_clients_do_not_hide_a_hang(monkeypatch):
    monkeypatch.setattr(watch, "STUCK_S", 6.0)

    async def scenario(world):
        async with world.cache():
            await trio.Event().wait()

    run = play(scenario, nodes=1)
    assert (run.verdict, run.error.partition(":")[0]) == (Verdict.NOT_LIVE, "Stuck")


@pytest.mark.slow
@pytest.mark.parametrize("place", ["task", "open load"])
def test_an_assertion_beside_the_scenario_fails_the_run(place):
    async def check(*_):
        await trio.sleep(0.1)
        raise AssertionError("the sum is wrong")

    async def scenario(world):
        await write(world)
        if place == "task":
            world.spawn(check)
            await world.sleep(1)
        else:
            async with world.open_load(check) as load:
                await load.run(rate=10, seconds=1)

    run = play(scenario, nodes=1)
    assert (run.verdict, "the sum is wrong" in run.error) == (Verdict.FAILED, True)


@pytest.mark.slow
def test_settle_waits_for_an_ordered_key_that_would_expire_during_the_idle_check():
    async def scenario(world):
        async with world.transactions(rate=10, clients=1):
            await world.sleep(1)
        await call(world.cluster, ["set", "brief", 1, "ex", 30])
        await world.settle(idle_s=20)

    run = play(scenario, **REDIS)
    assert run.verdict is Verdict.HELD, (run.error, run.violations)

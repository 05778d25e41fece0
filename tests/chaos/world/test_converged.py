"""`world.converged()` waits for the replicas, and repairs nothing itself."""

import pytest

from chaos.clients.ordered import at_rest
from chaos.history.result import Verdict
from chaos.history.violation import CONVERGENCE, LIVENESS
from tests.chaos.kit.playing import play

NO_REPAIR = {"no_hints": True, "no_anti_entropy": True}


async def let_n3_miss(world, change):
    """Change a key while n3 is cut off, and return when nothing is being resent any more."""
    async with world.cache(direct=False) as cache:
        await cache.set("cart", "tea", consistency="ALL")
        with world.isolate("n3"):
            await world.sleep(5)
            await change(cache)
            await world.sleep(5)


CHANGES = {
    "overwrite": lambda cache: cache.set("cart", "milk"),
    "delete": lambda cache: cache.delete("cart"),
    "expiry": lambda cache: cache.expire("cart", 1000),
}


def test_it_returns_the_time_until_the_hints_are_replayed():
    async def scenario(world):
        await let_n3_miss(world, CHANGES["overwrite"])
        assert await world.copy_of("n3", "cart") != await world.copy_of("n1", "cart")
        began_s = world.now_s()
        took_s = await world.converged()
        assert 0 < took_s == world.now_s() - began_s
        assert await world.copy_of("n3", "cart") == await world.copy_of("n1", "cart")
        assert await world.converged() < 0.1

    run = play(scenario, nodes=3)
    assert run.verdict is Verdict.HELD, run.error


@pytest.mark.slow
@pytest.mark.parametrize("change", CHANGES)
def test_without_background_repair_the_difference_stays_and_is_reported(change):
    async def scenario(world):
        await let_n3_miss(world, CHANGES[change])
        assert await world.converged(timeout=10) >= 10

    run = play(scenario, nodes=3, options=NO_REPAIR)
    [found] = run.violations
    assert (found.property, run.error) == (CONVERGENCE, "")
    assert "differ in 'cart'" in found.text


@pytest.mark.slow
def test_only_running_owners_count_and_a_paused_one_is_waited_for():
    async def scenario(world):
        await world.crash("n5")
        async with world.cache() as cache:
            await cache.set_many({f"key:{number}": number for number in range(300)})
        assert await world.converged() < 1
        assert not world.violations
        world.pause("n4")
        await world.converged(timeout=1)

    run = play(scenario, nodes=5)
    [found] = run.violations
    assert (found.property, run.error) == (LIVENESS, "")
    assert "n4 is paused" in found.text


@pytest.mark.slow
@pytest.mark.parametrize("case", ["follower is cut off", "leader is cut off", "leader crashes"])
def test_it_waits_for_the_owners_of_an_ordered_database(case):
    async def scenario(world):
        async with world.ordered_client(5) as client:
            await client.connect("n1")
            await at_rest.write_watched(client)
            await world.converged()
            [log] = (await world.status("n1"))["logs"]
            followers = [each for each in log["owners"] if each != log["leader"]]
            with world.isolate(log["leader"] if case == "leader is cut off" else followers[0]):
                await world.sleep(10)
                await at_rest.move_to(client, followers[1])
                await at_rest.write_watched(client)
                await world.sleep(10)
                if case == "leader crashes":
                    await world.crash(log["leader"])
        assert world.held_rows(log["database"]).differences
        await world.converged()
        assert not world.held_rows(log["database"]).differences

    run = play(scenario, nodes=3, options={"resp": "0.0.0.0:6379"})
    assert run.verdict is Verdict.HELD, (run.error, run.violations)

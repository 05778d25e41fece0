"""Plays scenarios that are written in tests."""

from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated

HOLDS = """
NODES = 3
async def scenario(world):
    async with world.workload(clients=2, rate=50):
        world.drop("n*", "n*", 0.05)
        await world.sleep(2)
        world.heal()
    await world.settle(timeout=20, idle_s=5)
    world.check_all()
"""
DIFFERS = """
NODES = 3
OPTIONS = {"no_hints": True, "no_anti_entropy": True}
async def scenario(world):
    world.partition("c*", "n1")
    async with world.client() as client:
        await client.set("key", "one", level="ALL")
        world.cut("n*", "n1")
        await client.set("key", "two")
        await world.sleep(3)
        world.heal()
        await world.settle(timeout=2, idle_s=0)
"""
"""Two scenarios as users write them: one passes, in the other an owner's replica stays behind."""
NO_IDLING = {"timeout": 20, "idle_s": 0}


def play(scenario, *, seed=1, nodes=3, **options):
    """Play a scenario and return the run. Violations are allowed, errors are not."""
    run = run_simulated(Scenario("test", scenario), seed=seed, nodes=nodes, **options)
    assert not run.error, run.error
    assert run.verdict not in {Verdict.USAGE, Verdict.CRASHED}, run.violations
    return run


def texts(run):
    """Return the texts of all events, in order."""
    return [event.text for event in run.events]

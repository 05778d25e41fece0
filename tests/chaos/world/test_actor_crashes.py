"""`crash_actor`: supervisors react as usual, and only the injected crash is excused."""

import pytest

from actors import RestartLimits
from chaos._selftest.swarm.draw import OCCURRENCES_MAX
from chaos.errors import NotPossible
from chaos.history.violation import NO_CRASH
from chaos.runner.scenario import Scenario, run_simulated
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.slow


def test_the_node_exits_at_the_fourth_crash_in_a_group():
    states = []

    async def scenario(world):
        for _ in range(4):
            world.crash_actor("n1", "hint_queue")
            with pytest.raises(NotPossible):  # it has not restarted yet
                world.crash_actor("n1", "hint_queue")
            await world.sleep(0.5)
            states.append(world.states["n1"])
        await world.restart("n1")

    assert not play(scenario).violations
    assert states == ["up", "up", "up", "crashed"]


def test_the_swarm_stays_within_the_restart_limit():
    assert RestartLimits().intensity >= OCCURRENCES_MAX


@pytest.mark.parametrize("actor", ["hint_queue", "replicator"])
def test_another_crash_after_an_injected_one_fails_the_run(actor):
    async def scenario(world):
        world.crash_actor("n1", "hint_queue")
        await world.sleep(0.5)
        world.cluster["n1"].crash(actor)
        await world.sleep(0.5)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert {each.property for each in run.violations} == {NO_CRASH}


def test_a_fault_is_written_as_with_the_fixture():
    async def scenario(world):
        with world.drop("n1", "n2", rate=1, times=1) as lost:
            await world.sleep(4)
        assert (lost.frames, lost.is_active) == (1, False)

    assert not play(scenario).violations

"""Bursts, and the faults that make their writes cross."""

import pytest

from chaos.errors import ScenarioError
from chaos.history.violation import LIVENESS
from tests.chaos.kit.playing import play

REDIS = {"resp": "0.0.0.0:6379"}


@pytest.mark.slow
@pytest.mark.parametrize("way", ["direct", "coordinator", "redis"])
def test_a_burst_takes_the_given_way_to_a_key_of_the_given_owner(way):
    async def scenario(world):
        await world.burst(callers=3, calls=4, mix={"set": 1}, ways=(way,), away="n5")
        (key,) = world.history.keys()
        assert "n5" in (await world.ask("n1", "ring", key=key))["owners"]

    run = play(scenario, nodes=5, options=REDIS)
    assert run.outcomes == {"ok": 3 * 4 + 1}
    assert any("DirectWrite" in flow.types for flow in run.flows) is (way == "direct")
    assert {bool(one.connection) for one in run.history.operations} == {way == "redis"}


@pytest.mark.slow
@pytest.mark.parametrize(("is_steady", "broken"), [(True, [LIVENESS]), (False, [])])
def test_only_a_steady_burst_has_to_succeed(is_steady, broken):
    async def scenario(world):
        world.drop("n*", "n*", 1.0, message="ReplicaWrite")
        await world.burst(calls=1, ways=("coordinator",), is_steady=is_steady)

    assert [each.property for each in play(scenario).violations] == broken


@pytest.mark.slow
def test_owners_that_are_apart_stamp_even_the_writes_of_one_caller_too_low():
    async def scenario(world):
        await world.burst(callers=1, calls=20, mix={"set": 1}, ways=("redis",), apart_ms=30)

    run = play(scenario, options=REDIS)
    assert not run.violations
    assert run.counters["restamps"] > 0


@pytest.mark.slow
def test_messages_share_frames_while_nodes_are_busy():
    def share_of_joint_frames(*, is_stopped):
        async def scenario(world):
            busy = world.busy_nodes(4)
            if is_stopped:
                busy.stop()
            await world.burst(ways=("redis",))

        flows = play(scenario, options=REDIS).flows
        among_nodes = [flow for flow in flows if flow.source[0] == flow.target[0] == "n"]
        return sum(len(flow.types) > 1 for flow in among_nodes) / len(among_nodes)

    assert share_of_joint_frames(is_stopped=False) > 1.2 * share_of_joint_frames(is_stopped=True)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{"ways": ("air",)}, {"mix": {}}, {"calls": 0}, {"size": 1}])
def test_a_burst_that_makes_no_sense_is_refused(options):
    async def scenario(world):
        with pytest.raises(ScenarioError, match="burst: "):
            await world.burst(**options)

    play(scenario)

"""Ring changes as scenarios ask for them: refusals and events."""

import pytest

from chaos.history.result import Verdict
from chaos.history.violation import LIVENESS, OWNERS_ONLY
from chaos.runner.scenario import Scenario, run_simulated
from cluster.errors import ClusterError, InvalidValue, Unavailable
from tests.chaos.kit.playing import play

pytestmark = pytest.mark.swarm


async def epoch(world, node="n1"):
    return (await world.ask(node, "ring"))["epoch"]


def test_a_refused_ring_change_raises_and_leaves_the_ring_unchanged():
    """Each refusal is an error with the product's own message."""
    refused = {
        ("join", "n1"): (InvalidValue, "n1 is a member already"),
        ("leave", "n5"): (InvalidValue, "n5 is not a member"),
        ("leave", "n1"): (InvalidValue, "would have 2 instead of 3 replicas"),
        ("remove", "n1"): (
            InvalidValue,
            "n1 is reachable, and data that only it holds would be lost",
        ),
        ("weight", "n2"): (InvalidValue, "nothing would change"),
        ("join", "n4"): (Unavailable, "n4 cannot be reached"),
    }
    told = {}

    async def scenario(world):
        for node in ("n4", "n5"):
            await world.add_node(node)
        await world.sleep(1)
        await world.crash("n4")
        await world.sleep(1)
        for change in refused:
            with pytest.raises(ClusterError) as caught:
                await world.change(*change, patience_s=0)
            told[change] = caught.value
        with pytest.raises(InvalidValue, match="there is no ring change"):
            await world.cancel_change()
        assert await epoch(world) == 1
        async with world.client() as client:
            await client.get("k1")

    play(scenario)
    for change, (error, words) in refused.items():
        assert isinstance(told[change], error), change
        assert words in str(told[change])


def test_one_change_at_a_time_and_a_cancel_leaves_the_members_as_they_were():
    async def scenario(world):
        async with world.client() as client:
            for number in range(100):
                await client.set(f"k{number}", client.new_value())
        for _ in range(2):
            await world.add_node()
        changing = await world.change("join", "n4")
        assert (changing, await epoch(world)) == (2, 2)
        with pytest.raises(Unavailable, match="another change is under way"):
            await world.change("join", "n5", patience_s=0)
        assert await world.rings_apart()
        await world.cancel_change()
        await world.changed()
        assert await epoch(world) == 3
        members = (await world.ask("n2", "ring"))["nodes"]
        assert [each["id"] for each in members] == ["n1", "n2", "n3"]
        await world.settle(idle_s=0)

    run = play(scenario, options={"rebalance_rate": 100})
    assert run.verdict is Verdict.HELD, run.violations
    joined, refused, cancelled = (each.text for each in run.events if each.kind == "ring")
    assert (joined, cancelled) == ("join n4: now n1, n2, n3", "cancel the change")
    assert refused.startswith("join n5: another change is under way (n4 joins)")


def test_a_change_that_does_not_end_and_a_replica_that_stays_are_violations():
    async def scenario(world):
        async with world.client() as client:
            await client.set("k1", client.new_value())
        node = await world.add_node()
        await world.change("join", node)
        assert await world.changed(timeout=1) == pytest.approx(1, abs=0.5)

    run = play(scenario, options={"no_rebalance": True})
    assert [each.property for each in run.violations] == [LIVENESS]
    assert "the ring is still changing after 1 s: n1 has a changing ring" in run.violations[0].text
    assert OWNERS_ONLY not in {each.property for each in run.violations}


@pytest.mark.parametrize(
    ("change", "error"),
    [
        (("grow", "n1"), "unknown change 'grow'; choose from join, leave, remove, replace"),
        (("join",), "change: name a node to join"),
        (("join", "n9"), "unknown node 'n9'"),
        (("replace", "n1"), "change: one node replaces one other, not n1"),
    ],
)
def test_a_malformed_ring_change_is_a_usage_error(change, error):
    async def scenario(world):
        await world.change(*change)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3, flows=False)
    assert run.verdict is Verdict.USAGE
    assert error in run.error


def test_an_isolated_nodes_data_counts_as_lost_once_the_node_is_replaced():
    async def scenario(world):
        await world.add_node("n4")
        world.isolate("n3")
        await world.sleep(5)
        began_s = world.now_s()
        await world.change("replace", "n3", "n4", at="n1")
        await world.changed("n1", "n2", "n4")
        await world.sleep(0.5)
        assert await epoch(world, "n3") == 1
        assert began_s <= world._dropped_s[0] <= world.now_s()

    play(scenario)


@pytest.mark.nightly
@pytest.mark.parametrize("after_s", [0.0, 0.02, 0.3])
def test_a_change_that_was_acknowledged_outlasts_a_power_cut(after_s):
    async def scenario(world):
        await world.add_node()
        await world.sleep(1)
        await world.change("join", "n4")
        await world.sleep(after_s)
        await world.outage()
        await world.changed()
        await world.settle(idle_s=0)
        world.check_all()
        assert await epoch(world) == 3

    run = play(scenario, options={"data_dir": "disk"})
    assert run.verdict is Verdict.HELD, run.violations

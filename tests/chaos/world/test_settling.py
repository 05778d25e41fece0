"""After the faults: the checks of a cluster at rest, and the reports of those that fail."""

from unittest.mock import patch

import pytest

from chaos.history.operations import OperationOutcome
from chaos.history.result import Verdict
from chaos.history.violation import (
    CONVERGENCE,
    CONVERGENCE_AFTER_READS,
    HINTS_DRAINED,
    LIVENESS,
)
from chaos.runner.scenario import Scenario, run_simulated
from chaos.simulated.world import SimulatedWorld
from chaos.world import settling
from chaos.world.settling import NOT_LOOKED_AT
from cluster.errors import Timeout
from tests.chaos.kit.playing import NO_IDLING, play, texts

UNMENDED = {"no_hints": True, "no_anti_entropy": True}
"""Options of nodes that do not repair an owner that has missed a write."""


def left_out(run):
    """Return the checks that the run reports as skipped."""
    return [text.removeprefix(NOT_LOOKED_AT) for text in texts(run) if NOT_LOOKED_AT in text]


@pytest.mark.slow
def test_a_liveness_violation_names_the_remaining_faults():
    async def scenario(world):
        world.pause("n1")
        world.partition("n2", "n3")
        for link in ("peers/link-1", "peers/link-2"):
            world.cluster["n3"].crash(link)
        await world.settle(timeout=5)

    unprobed = Scenario("test", scenario, options={"membership": "static"})
    run = run_simulated(unprobed, seed=1, nodes=3)
    [violation] = [each for each in run.violations if each.property == LIVENESS]
    assert "n1 is paused" in violation.text
    assert "n3 sees n2 as unreachable" in violation.text


@pytest.mark.slow
def test_nodes_that_are_gone_for_good_are_not_waited_for():
    async def scenario(world):
        async with world.workload(clients=2, rate=50):
            await world.sleep(1)
            await world.crash("n5")
            await world.sleep(2)
        await world.settle(**NO_IDLING)

    run = play(scenario, nodes=5)
    assert not [each for each in run.violations if each.property == LIVENESS]
    assert any(each.final for each in run.history.operations)


@pytest.mark.slow
def test_hints_that_do_not_drain_are_told():
    took = []

    async def scenario(world):
        async with world.client() as client:
            world.isolate("n3")
            await world.sleep(1)
            await client.set("key", "value")
            await world.sleep(3)
            took.append(await world.hints_drained(timeout=2))
            await world.crash("n3")
            took.append(await world.hints_drained(timeout=2))

    run = play(scenario)
    [violation] = [each for each in run.violations if each.property == HINTS_DRAINED]
    assert "after 2 s there are still hints: n" in violation.text
    assert "keeps 1 for n3" in violation.text
    assert took[0] >= 2.0
    assert took[1] == 0.0  # there is no wait for a node that has ended


@pytest.mark.slow
def test_without_any_node_nothing_is_live():
    async def scenario(world):
        for node in world.nodes:
            await world.crash(node)
        await world.settle(timeout=5)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert run.verdict is Verdict.NOT_LIVE
    assert "no node is left" in run.violations[0].text


@pytest.mark.slow
def test_owners_that_differ_are_found_without_a_read_and_agree_after_reads():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "a", level="ALL")
            world.isolate("n3")
            await client.set("key", "b")
            await world.sleep(5)
            world.heal()
            await world.settle(timeout=5, idle_s=5)

    run = play(scenario, options=UNMENDED)
    assert [each.property for each in run.violations] == [CONVERGENCE]
    assert run.violations[0].key == "key"
    assert run.violations[0].nodes == ("n3",)
    wrote = {each.value: each for each in run.history.operations if each.is_write}
    assert run.violations[0].operations == (wrote["a"], wrote["b"])
    assert run.violations[0].at_s == wrote["b"].invoke_s
    assert f"set by c1 at {wrote['b'].invoke_s:.3f} s" in run.violations[0].text
    finals = [each for each in run.history.operations if each.final and each.key == "key"]
    assert [(each.level, each.value, each.outcome) for each in finals] == [
        ("QUORUM", "b", OperationOutcome.OK), ("ALL", "b", OperationOutcome.OK),
    ]  # fmt: skip


@pytest.mark.slow
def test_owners_that_differ_in_a_write_of_unknown_outcome_name_it():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "a", level="ALL")
            world.isolate("n3")
            with pytest.raises(Timeout):
                await client.set("key", "b", level="ALL", timeout_s=0.5)
            await world.sleep(5)
            world.heal()
            await world.settle(timeout=2, idle_s=0)

    run = play(scenario, options=UNMENDED)
    [violation] = run.violations
    assert [(each.value, each.outcome) for each in violation.operations] == [
        ("a", OperationOutcome.OK), ("b", OperationOutcome.UNKNOWN),
    ]  # fmt: skip


@pytest.mark.slow
def test_a_node_that_nobody_reaches_is_noted_among_the_members():
    async def scenario(world):
        world.isolate("n1")
        for node in ("n2", "n3"):
            for link in ("peers/link-1", "peers/link-2"):
                world.cluster[node].crash(link)
        await world.sleep(8)
        assert world.states["n1"] == "up"
        world.heal()
        await world.settle(**NO_IDLING)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert [state for _, node, state in run.members if node == "n1"] == ["up", "unreachable", "up"]


# --------------------------------------------------------------------------- what is left out


async def write(world, keys):
    async with world.client() as client:
        for number in range(keys):
            await client.set(f"k{number}", client.new_value(), level="ALL")


@pytest.mark.slow
def test_a_cluster_of_which_nothing_can_be_looked_at_does_not_hold():
    async def scenario(world):
        await write(world, 20)
        await world.crash("n1")
        await world.crash("n2")
        await world.settle(**NO_IDLING)

    run = play(scenario)
    assert run.verdict is Verdict.NOT_LIVE
    [violation] = run.violations
    assert violation.property == LIVENESS
    assert "no key can be checked" in violation.text
    assert violation.text.endswith("only n3")


@pytest.mark.slow
def test_without_any_key_there_is_nothing_to_miss():
    async def scenario(world):
        await world.crash("n1")
        await world.crash("n2")
        await world.settle(**NO_IDLING)

    run = play(scenario)
    assert run.verdict is Verdict.HELD
    assert not left_out(run)


@pytest.mark.slow
def test_keys_that_are_not_looked_at_are_told():
    async def scenario(world):
        await write(world, 30)
        await world.crash("n4")
        await world.crash("n5")
        await world.settle(**NO_IDLING)

    run = play(scenario, nodes=5)
    assert not run.violations
    finals = {
        level: {each.key for each in run.history.operations if each.final and each.level == level}
        for level in ("QUORUM", "ALL")
    }
    used = {each.key for each in run.history.operations}
    without_quorum, with_owner_down = used - finals["QUORUM"], finals["QUORUM"] - finals["ALL"]
    assert without_quorum
    assert with_owner_down
    assert finals["ALL"], "keys whose owners all live are read at ALL though others are gone"
    assert left_out(run) == [
        f"{len(without_quorum)} of {len(used)} keys: no quorum of their owners is up",
        f"{len(with_owner_down)} of {len(used)} keys at ALL: one of their owners is down",
    ]


@pytest.mark.slow
def test_owners_that_all_live_must_agree_after_reads_though_another_node_is_gone():
    async def forgets(world, node, key):
        """Report n1 as a node that holds no record and cannot be repaired."""
        return None if node == "n1" else await copy_of(world, node, key)

    async def scenario(world):
        await write(world, 30)
        await world.crash("n5")
        with patch.object(type(world), "copy_of", forgets):
            await world.settle(timeout=2, idle_s=0)

    copy_of = SimulatedWorld.copy_of
    run = play(scenario, nodes=5)
    assert CONVERGENCE_AFTER_READS in {each.property for each in run.violations}


@pytest.mark.slow
def test_sets_of_owners_for_which_no_key_is_found_are_told(monkeypatch):
    monkeypatch.setattr(settling, "PROBES_MAX", 1)

    async def scenario(world):
        await write(world, 30)
        await world.settle(**NO_IDLING)

    [text] = left_out(play(scenario, nodes=5))
    assert text.startswith("operations on the owners n")
    assert "; n" in text
    assert text.endswith("none of their keys was found")

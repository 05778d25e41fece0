"""The drill `game_day`, simulated. `tests/hosts/test_game_day.py` runs it on real nodes."""

import pytest

from chaos.history.result import Verdict
from chaos.history.violation import QUEUES
from chaos.runner.command import show
from chaos.runner.scenario import Scenario, run_simulated
from chaos.scenarios import game_day
from chaos.world import game_day as steps
from chaos.world.settling import skipped_checks
from tests.chaos.ordered.ordered_bugs import commits_wait_for_no_owner

pytestmark = pytest.mark.swarm


@pytest.fixture
def short(monkeypatch):
    """Only cut off each node, and only briefly."""
    monkeypatch.setattr(steps, "FAULTS", steps.FAULTS[:1])
    monkeypatch.setattr(steps, "ALL_FAULTS_S", 0)
    monkeypatch.setattr(steps, "FAULT_S_MIN", 3)
    monkeypatch.setattr(steps, "CALM_S", 0.5)


def drill(play=game_day.scenario, nodes=3, options=game_day.OPTIONS):
    return run_simulated(Scenario("drill", play, nodes=nodes, options=options), seed=1, flows=False)


@pytest.mark.parametrize(("nodes", "replicas"), [(1, 3), (2, 3), (3, 2)])
def test_it_refuses_a_cluster_that_cannot_do_without_a_node(nodes, replicas):
    run = drill(nodes=nodes, options={"replication_factor": replicas})
    assert (run.verdict, run.faults) == (Verdict.USAGE, [])
    assert f"{min(nodes, replicas)} of the 3 owners" in run.error


def test_it_refuses_a_cluster_that_lacks_a_node():
    async def play(world):
        await world.crash("n3")
        await game_day.scenario(world)

    run = drill(play)
    assert (run.verdict, len(run.faults), run.outcomes) == (Verdict.USAGE, 1, {})
    assert "not healthy" in run.error


def test_a_fault_ends_when_another_node_fails(short):
    async def play(world):
        async def fail():
            while not any(each.kind == "fault" for each in world.events):
                await world.sleep(0.1)
            await world.crash("n2")
            await world.sleep(3)
            await world.restart("n2")

        world.spawn(fail)
        await game_day.scenario(world)

    run = drill(play, options={})
    [cut] = [each for each in run.events if each.kind == "fault"]
    assert cut.end_s - cut.at_s < 2
    assert run.verdict is Verdict.NOT_LIVE
    assert "n2 does not answer" in run.violations[0].text
    assert run.ports == {"websocket": True}
    assert any(each.startswith("queues") for each in skipped_checks(run))


def test_it_finds_and_counts_lost_commits(short, capsys):
    with commits_wait_for_no_owner():
        run = drill()
    assert run.verdict is Verdict.VIOLATED
    lost = [x for x in run.violations if x.property == QUEUES and x.text.endswith("is lost.")]
    assert sum(row.lost for row in run.fault_rows) == len(lost) > 0
    show(run)
    assert "ports checked: websocket, ordered\n" in capsys.readouterr().out


def test_doctor_finds_no_problem_with_its_queue(short):
    async def play(world):
        await game_day.scenario(world)
        await world.sleep(45)
        for node in world.nodes:
            report = await world.ask(node, "report")
            assert report["incidents"] == []
            pops = report["stats"]["metrics"]["hypercache_dist_ordered_unprotected_pops_total"]
            assert pops["series"][0]["value"] == 0

    run = drill(play)
    assert run.verdict is Verdict.HELD, run.error or run.violations


@pytest.mark.nightly
def test_it_breaks_one_of_five_nodes_at_a_time(short):
    run = drill(nodes=5)
    assert run.verdict is Verdict.HELD, run.error or run.violations
    assert [(x.lost, x.repeated, x.accepted > 50) for x in run.fault_rows] == [(0, 0, True)] * 5
    assert all(x.end_s < y.at_s for x, y in zip(run.faults, run.faults[1:], strict=False))

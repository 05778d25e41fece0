"""The trial of a queue under finite resources: how it is reached, and that it finds bugs."""

from unittest.mock import AsyncMock, patch

import attrs
import pytest

from chaos._selftest.failure_matrix.cells import cell_of
from chaos._selftest.failure_matrix.queue_rows import QUEUE_ROWS, queue_cells_named
from chaos._selftest.finite_queue.play import EPISODES, queue_scenario
from chaos._selftest.finite_queue.sizes import FULL, MIB, QueueSizes
from chaos._selftest.finite_queue.trial import QueueEpisode, QueueRole
from chaos._selftest.swarm import judge
from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.kinds import chosen_kinds
from chaos._selftest.swarm.trials.finite_queue import FINITE_QUEUE
from chaos.history.result import Run, Verdict
from chaos.history.violation import ALLOWANCES, CATCHING_UP, FULL_DISK
from chaos.runner.scenario import run_simulated
from cluster.core.journal.disk_space import DiskSpace
from cluster.core.log.stored import StoredLog
from cluster.services.journal.memory_files import MemoryFiles

SIZES = QueueSizes(
    nodes=1, capacity_bytes=4 * MIB, is_disk_tight=True, backlog_share=FULL, task_bytes=20_000
)


def violated(*steps, **sizes):
    scenario = queue_scenario("test", attrs.evolve(SIZES, **sizes), steps)
    run = run_simulated(scenario, seed=1, flows=False)
    assert not run.error
    return {each.property for each in run.violations}


@pytest.mark.slow
def test_the_selector_draws_all_short_episodes_with_all_roles_and_cluster_sizes():
    plans = [draw(seed, chosen_kinds(FINITE_QUEUE)) for seed in range(200)]
    short = [name for name, each in EPISODES.items() if not each.is_long]
    drawn = {(step.method, *step.subjects) for plan in plans for step in plan.steps}
    assert drawn == {(name, role) for name in short for role in QueueRole}
    assert {plan.nodes for plan in plans} == {1, 3, 5}


@pytest.mark.slow
def test_some_default_plans_end_with_the_trial_and_are_otherwise_unchanged():
    plans = [plan for plan in map(draw, range(100)) if FINITE_QUEUE in plan.kinds]
    assert 5 <= len(plans) <= 15
    for plan in plans:
        without = draw(plan.seed, chosen_kinds(f"-{FINITE_QUEUE}"))
        assert attrs.evolve(plan, kinds=without.kinds) == without


@pytest.mark.parametrize(
    ("verdicts", "shown"),
    [
        ([Verdict.HELD, Verdict.HELD], 0),
        ([Verdict.HELD, Verdict.VIOLATED], 1),
        ([Verdict.VIOLATED], 0),
    ],
)
def test_a_default_plan_fails_if_its_trial_does(verdicts, shown):
    runs = [
        Run(scenario="swarm", seed=1, nodes=3, simulated=True, verdict=each) for each in verdicts
    ]
    plan = attrs.evolve(draw(1), kinds=("drop", FINITE_QUEUE))
    with patch.object(judge, "run_simulated", side_effect=runs) as running:
        assert judge.play_plan(plan).run is runs[shown]
    assert running.call_count == len(runs)


def test_the_matrix_has_each_episode_with_each_role():
    cells = queue_cells_named("all", 1)
    assert len({cell.name for cell in cells}) == len(EPISODES) * len(QueueRole)
    assert len(queue_cells_named(":leader", 1)) == len(QUEUE_ROWS)
    assert all(cell.sizes.nodes > 1 for cell in cells if cell.role is not QueueRole.LEADER)
    assert not queue_cells_named("frozen", 1)
    assert {cell_of("frozen", "none", seed).role for seed in range(3)} == set(QueueRole)


@pytest.mark.nightly
def test_an_episode_strikes_the_owner_with_its_role():
    struck = []

    async def note(trial, sick):
        roles = await trial.roles()
        struck.append(roles.get(sick, QueueRole.NEITHER))

    with patch.dict(EPISODES, note=QueueEpisode("note", "nothing happens", note)):
        assert not violated(*(("note", role) for role in QueueRole), nodes=5)
    assert struck == list(QueueRole)


@pytest.mark.swarm
def test_a_single_node_restarts_and_drains_its_queue_on_a_full_disk():
    assert not violated(("restart", QueueRole.LEADER))


def disks_seem_endless():
    return patch.object(MemoryFiles, "space", AsyncMock(return_value=DiskSpace(1 << 40, 1 << 40)))


def old_segments_stay():
    return patch.object(MemoryFiles, "delete", AsyncMock())


def no_entries_are_kept_for_others():
    trim = StoredLog.trim
    return patch.object(StoredLog, "trim", lambda log, *_: trim(log, log.last.index, 0))


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "episode", "sizes", "expected"),
    [
        (disks_seem_endless, "restart", {}, FULL_DISK),
        (old_segments_stay, "large_commits", {"is_disk_tight": False}, ALLOWANCES),
        (no_entries_are_kept_for_others, "slow_copy", {"nodes": 3}, CATCHING_UP),
    ],
)
def test_the_trial_finds_a_planted_bug(bug, episode, sizes, expected):
    with bug():
        assert expected in violated((episode, QueueRole.LEADER), **sizes)

"""Cells of the failure matrix. `.ci/nightly table` runs all of them."""

import re
import sys
from pathlib import Path
from unittest.mock import AsyncMock, patch

import pytest

from chaos.__main__ import main
from chaos._selftest.failure_matrix.cells import CLUSTERS, cell_of, cells_named
from chaos._selftest.failure_matrix.failures import ILLNESSES
from chaos._selftest.failure_matrix.load import running_load
from chaos._selftest.failure_matrix.play import mend_named_nodes, run_cell
from chaos._selftest.failure_matrix.second_events import SECOND_EVENTS
from chaos.history import violation
from chaos.history.result import Verdict
from cluster.management.control.drain_topic import DrainTopic
from tests.chaos.planted.usefulness import usefulness_bugs as bugs

PAGE = (Path(__file__).parents[3] / "docs/internals/explorer.md").read_text()


def cheapest(name):
    """Return the cell with the fewest nodes, and without disks if it can do without."""
    cells = [cell for seed in range(len(CLUSTERS)) for cell in cells_named(name, seed)]
    return min(cells, key=lambda cell: (cell.nodes, cell.has_disks))


def violated(run):
    assert not run.error
    return {each.property for each in run.violations}


def test_consecutive_seeds_give_a_cell_all_kinds_of_cluster():
    cells = [cell_of("frozen", "none", seed) for seed in range(5, 5 + len(CLUSTERS))]
    assert {(cell.nodes, cell.has_disks, cell.eviction) for cell in cells} == set(CLUSTERS)


@pytest.mark.parametrize("seed", range(len(CLUSTERS)))
def test_each_row_and_column_has_both_sizes_and_both_evictions(seed):
    columns = (f":{name}" for name, event in SECOND_EVENTS.items() if not event.needs_spare_node)
    for name in (*ILLNESSES, *columns):
        assert len({(cell.nodes, cell.eviction) for cell in cells_named(name, seed)}) == 4, name


def test_the_manual_names_each_cell_that_cannot_hold():
    section = PAGE.partition("## Cells that cannot hold")[2].partition("\n## ")[0]
    cells = (cell for seed in range(8) for cell in cells_named("all", seed))
    limited = [cell for cell in cells if cell.limit or cell.waits_for_cure]
    names = {name for cell in limited for name in cell.name.split(":")}
    named = set(re.findall(r"`(\w+)`", section))
    assert named & (ILLNESSES.keys() | SECOND_EVENTS.keys()) == names


def test_the_command_lists_the_table(capsys):
    assert main(["table"]) == 0
    assert {*capsys.readouterr().out.split()} >= ILLNESSES.keys() | SECOND_EVENTS.keys()


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["flu"], "unknown failure 'flu'; choose from dead, "),
        (["dead:flood"], "unknown event 'flood'; choose from none, "),
        (["dead", "--jobs", "0"], "--jobs: must be at least 1"),
        (["dead", "--report", "dead.html"], "need a single cell"),
    ],
)
def test_the_command_refuses_what_it_cannot_play(words, said, capsys):
    assert main(["table", *words]) == Verdict.USAGE.exit_code
    assert said in capsys.readouterr().err


@pytest.mark.parametrize("package", ["hiredis", "lupa"])
def test_a_missing_extra_is_a_usage_error_rather_than_a_violation(package, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, package, None)
    assert main(["table", "dead:none"]) == Verdict.USAGE.exit_code
    assert f"pip install {package}" in capsys.readouterr().err


@pytest.mark.swarm
@pytest.mark.parametrize("name", ["dead:death", "secret_changed:replace", "frozen:restart"])
def test_a_cell_holds(name):
    run = run_cell(cheapest(name))
    assert run.verdict is Verdict.HELD, run.error or [each.text for each in run.violations]


@pytest.mark.nightly
def test_the_command_plays_one_cell_or_several(tmp_path, capsys):
    seed = str(cheapest("dead:end").seed)
    report = tmp_path / "report.html"
    assert main(["table", "dead:end", "--seed", seed, "--report", str(report)]) == 0
    assert f"again: python -m chaos table dead:end --seed {seed}" in capsys.readouterr().out
    assert report.exists()
    assert main(["table", "dead:end", "dead:none", "dead:end", "--seed", seed, "--jobs", "1"]) == 0
    assert capsys.readouterr().out.endswith("2 cells: 2 held\n")


# ---------------------------------------------------------------------- planted bugs


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "name", "properties"),
    [
        (bugs.purges_wait_for_an_absent_owner, "dead:none", {violation.LEVEL_MEMORY}),
        (
            bugs.void_members_stay_void,
            "dead:full_stop_and_death",
            {violation.HEALTHY_MAJORITY, violation.WHOLE_AGAIN},
        ),
    ],
)
def test_a_cell_shows_a_planted_bug(bug, name, properties):
    with bug():
        assert violated(run_cell(cheapest(name))) >= properties


@pytest.mark.swarm
def test_a_drain_that_stops_a_needed_node_is_found():
    cell = cheapest("dead:drain")

    async def play(case):
        async with running_load(case) as load:
            await case.fall_ill()
            await case.world.sleep(5)
            await cell.event.happen(case, load)

    assert not violated(run_cell(cell, play))
    with patch.object(DrainTopic, "_refuse_if_missed", AsyncMock()):
        assert violated(run_cell(cell, play)) == {violation.NO_WORSE_THAN_DEAD}


@pytest.mark.swarm
def test_a_diagnosis_that_does_not_name_the_broken_node_is_found():
    async def play(case):
        case.repairs[case.other] = AsyncMock()
        await mend_named_nodes(case)

    assert violated(run_cell(cheapest("dead:death"), play)) == {violation.WHOLE_AGAIN}

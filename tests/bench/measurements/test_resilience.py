"""`--resilience`: its options, its report, and its figures on real nodes."""

import io
import json

import pytest
from rich.console import Console

from cluster.bench import main as command
from cluster.bench.findings import Figure, Findings, left_out
from cluster.bench.main import job_of, main, make_parser
from cluster.bench.measurements.resilience import PARTS, STEPS, ResiliencePlan, run_resilience
from cluster.bench.nodes.statistics import repair_counters
from cluster.bench.report import print_findings

FIGURES = [
    Figure(name="held", value=0.05, unit="%", bound=0.1),
    Figure(name="broken", value=3.0, unit="s", bound=1.5, note="[the last] began then"),
    Figure(name="without a bound", value=7.0, unit="s"),
    *left_out("no hints", "drained", "lacking"),
]


def plan(*arguments):
    return job_of(make_parser().parse_args(arguments))[1]


def test_all_parts_or_those_that_are_named_are_measured():
    assert plan("--resilience").parts == list(PARTS) == list(STEPS)
    assert plan("--resilience", "kill").parts == ["kill"]
    assert plan("--resilience", "pause", "--resilience", "loss").parts == ["loss", "pause"]
    assert plan("--resilience", "pause", "--resilience", "loss").steps == 4


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ("--resilience nothing", "--resilience"),
        ("--resilience --target a:1", "--target"),
        ("--resilience kill --memory", "--memory"),
        ("--resilience kill --workload set", "--workload"),
        ("--resilience --no-bare", "--no-bare"),
    ],
)
def test_invalid_or_conflicting_resilience_options_are_refused(arguments, part, capsys):
    with pytest.raises(SystemExit) as ended:
        main(arguments.split())
    assert ended.value.code == 2
    assert part in capsys.readouterr().err


def test_a_figure_is_within_its_bound_or_not_or_has_none():
    assert [each.met for each in FIGURES] == [True, False, None, None, None]
    assert [each.name for each in Findings("broken", {}, FIGURES).missed] == ["broken"]


def test_the_table_names_what_was_missed_and_what_was_left_out():
    out = io.StringIO()
    print_findings(Findings("broken", {}, FIGURES), Console(file=out, width=120))
    lines = out.getvalue().splitlines()
    rows = {line.split("  ")[0].strip(): line for line in lines}
    assert "0.05 %" in rows["held"]
    assert rows["held"].split()[-1] == "met"
    assert rows["broken"].split()[-1] == "missed"
    assert rows["without a bound"].split()[-2:] == ["s", "-"]
    assert rows["drained"].split()[-2:] == ["left", "out"]
    assert "broken: [the last] began then" in lines
    assert "lacking: no hints" in lines


@pytest.mark.parametrize(("figures", "code"), [(FIGURES, 1), (FIGURES[:1], 0)])
def test_a_missed_bound_is_an_exit_code(figures, code, monkeypatch, capsys):
    async def run(_plan, begin):
        begin("breaking")
        return Findings("broken", {"nodes": 3}, figures)

    monkeypatch.setattr(command, "run_resilience", run)
    assert main(["--resilience", "--json"]) == code
    told = json.loads(capsys.readouterr().out)
    assert told["setup"] == {"nodes": 3}
    assert [each["met"] for each in told["figures"]] == [each.met for each in figures]


def test_repairs_are_counted_and_comparisons_are_not():
    stats = {
        "replicator": {"rounds": 3, "records": 7, "read_repairs": 1},
        "metrics": {
            "hypercache_dist_hints_queued_total": {"series": [{"value": 2}, {"value": 3}]},
            "hypercache_dist_repair_clean_total": {"series": [{"value": 9}]},
            "hypercache_dist_repair_keys_total": {"series": []},
            "hypercache_dist_hints_bytes": {"series": [{"value": 9}]},
            "hypercache_dist_operations_total": {"series": [{"value": 9}]},
        },
    }
    assert repair_counters(stats) == {
        "rounds": 3,
        "read_repairs": 1,
        "hypercache_dist_hints_queued_total": 5,
        "hypercache_dist_repair_keys_total": 0,
    }


async def figures_of_a_kill(log_dir, rate):
    small = ResiliencePlan(
        parts=["loss", "kill"], rate=rate, calm_s=1.0, loss_s=2.0, down_s=4.0, log_dir=log_dir
    )
    told = []
    results = await run_resilience(small, told.append)
    assert told == ["loss of 10% of all frames between nodes", "one of three nodes is killed"]
    return {each.name: each for each in results.figures}


SOON = ("a killed node is routed around after", "QUORUM failures with 1 of 3 down, from 1.5 s on")
"""The figures that tell how soon the cluster does without a killed node."""


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.usefixtures("patient_load")
async def test_a_kill_and_losses_on_real_nodes_are_measured(tmp_path):
    by_name = await figures_of_a_kill(tmp_path, rate=20.0)
    assert by_name["stale reads meanwhile"].met
    for name in SOON:  # how soon is meaningful only on a quiet machine
        assert by_name[name].value is not None


@pytest.mark.soak
async def test_a_killed_node_is_routed_around_as_soon_as_is_said(tmp_path):
    by_name = await figures_of_a_kill(tmp_path, rate=100.0)
    assert [by_name[name].met for name in SOON] == [True, True]

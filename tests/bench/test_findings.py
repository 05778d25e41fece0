"""Figures with bounds, their table and their exit code."""

import io
import json

import pytest
from rich.console import Console

from cluster.bench import main as command
from cluster.bench.findings import Figure, Findings, left_out
from cluster.bench.main import main
from cluster.bench.report import print_findings

FIGURES = [
    Figure(name="held", value=0.05, unit="%", bound=0.1),
    Figure(name="broken", value=3.0, unit="s", bound=1.5, note="[the last] began then"),
    Figure(name="without a bound", value=7.0, unit="s"),
    *left_out("no hints", "drained", "lacking"),
]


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

    monkeypatch.setattr(command, "run_overload", run)
    assert main(["--overload", "--json"]) == code
    told = json.loads(capsys.readouterr().out)
    assert told["setup"] == {"nodes": 3}
    assert [each["met"] for each in told["figures"]] == [each.met for each in figures]


def test_a_bound_may_be_the_least():
    for value, met in ((59.0, False), (60.0, True), (61.0, True)):
        assert Figure(name="rate", value=value, bound=60.0, is_least=True).met is met

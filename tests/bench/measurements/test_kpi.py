"""The report on key figures: its options, and that every figure is there."""

import sys
from types import SimpleNamespace

import pytest

from cluster.bench import main as command
from cluster.bench.findings import Figure, Findings
from cluster.bench.load.counts import SliceCounts
from cluster.bench.main import kpi_job_of, main, make_kpi_parser
from cluster.bench.measurements.kpi import KpiPlan, run_kpi
from cluster.bench.measurements.kpi_latency import CELLS, DIRECT, DIRECT_BUSY, _factor, _interleave


def plan(*arguments):
    return kpi_job_of(make_kpi_parser().parse_args(arguments))[1]


def test_an_outage_is_as_long_as_is_said():
    assert plan() == KpiPlan()
    assert plan("--outage", "300", "--seconds", "1") == KpiPlan(outage_s=300.0, seconds=1.0)


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ("--outage 0", "--outage"),
        ("--outage 2h", "'2h' is not a duration"),
        ("--seconds -1", "--seconds"),
        ("--target a:1", "--target"),
        ("more", "more"),
    ],
)
def test_a_bad_option_ends_with_one_line_that_names_it(arguments, part, capsys):
    with pytest.raises(SystemExit) as ended:
        main(["kpi", *arguments.split()])
    assert ended.value.code == 2
    told = capsys.readouterr().err
    assert told.startswith("hypercache bench kpi: ")
    assert told.count("\n") == 1
    assert part in told


@pytest.mark.parametrize(("value", "code"), [(1.0, 0), (3.0, 1)])
def test_a_missed_target_is_an_exit_code(value, code, monkeypatch, capsys):
    async def run(_plan, _begin):
        return Findings("Key figures", {}, [Figure(name="one", value=value, bound=2.0)])

    monkeypatch.setattr(command, "run_kpi", run)
    assert main(["kpi"]) == code
    assert ("missed" in capsys.readouterr().out) is bool(code)


@pytest.mark.parametrize("cell", CELLS, ids=lambda cell: cell.title)
def test_a_latency_is_judged_with_any_number_of_calls_in_flight(cell):
    """A p95 of 1.9 times that of the other side meets the bound, and 3.1 times misses it."""

    def side(p95_ms):
        return SimpleNamespace(figures=lambda: SimpleNamespace(p95_ms=p95_ms, p50_ms=1.0))

    assert _factor(cell, side(1.9), side(1.0)).met is True
    assert _factor(cell, side(3.1), side(1.0)).met is False


class FakeSide:
    """A side whose calls take `call_us`, or three times as long during the seconds in `slow`."""

    def __init__(self, clock, call_us, slow=()):
        self.clock, self.call_us, self.slow = clock, call_us, slow

    async def measure(self, _cell, _shape, warm_s, seconds):
        call_us = self.call_us * (3 if int(self.clock.now_s) in self.slow else 1)
        self.clock.now_s += warm_s + seconds
        calls = round(seconds * 1e6 / call_us)
        return SliceCounts(calls, seconds, 0.0, None, [call_us] * calls)


async def ratios_with_slow_product(slow):
    clock = SimpleNamespace(now_s=0.0)
    sides = dict.fromkeys(CELLS, (FakeSide(clock, 3_000, slow), FakeSide(clock, 2_000)))
    counts = await _interleave(sides, KpiPlan().seconds, lambda _: None)
    return {_factor(cell, *counts[cell]).value for cell in CELLS}


async def test_a_brief_slowdown_at_any_time_changes_no_latency_ratio():
    for start_s in range(30):
        assert await ratios_with_slow_product(range(start_s, start_s + 2)) == {1.5}


async def test_a_slowdown_for_a_quarter_of_the_run_shows_in_every_latency_ratio():
    assert await ratios_with_slow_product(range(10, 18)) == {4.5}


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="the accounting needs Linux")
@pytest.mark.usefixtures("patient_load")
async def test_all_key_figures_are_measured_on_real_nodes(tmp_path):
    small = KpiPlan(
        seconds=0.2,
        outage_s=4.0,
        rate=20.0,
        writes=2_000,
        records=4_000,
        down_s=2.0,
        node_options=("--probe-timeout", "1s"),  # they give each other up after 2 s instead of 1
        log_dir=tmp_path,
    )
    told = []
    found = await run_kpi(small, told.append)
    assert len(told) == small.steps
    by_name = {each.name: each for each in found.figures}
    assert len(by_name) == 6 + 2 + 4
    bounds = {each.bound for each in found.figures}
    assert bounds >= {3.0, 2.0, 120.0, 10.0}
    # Their values are meaningful only on a quiet machine.
    assert {each.name for each in found.figures if each.value is None} <= {DIRECT, DIRECT_BUSY}
    assert by_name["imbalance after a join: farthest from a fair share of the records"].met

"""The pages advise the rates that follow from the benchmark of capacity."""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LOAD = "[a-z ]*?(Celery|Sidekiq|changed sessions|read sessions)[a-z ]*?"
RATE = r"(\d[\d,.]*)"
ROUNDING = 0.02


def number(text):
    return float(text.replace(",", ""))


def planned_rates():
    """Return the rates to plan for by load: with few workers, and with many."""
    page = (ROOT / "docs/queues.md").read_text()
    rows = re.findall(rf"\| {LOAD} \| {RATE} \| {RATE} \|", page)
    return {load: [number(few), number(many)] for load, few, many in rows}


def check_quoted_rates(text):
    """Demand that a text quotes rates, and that they are those for many workers."""
    quoted = re.findall(f"{RATE} {LOAD}", " ".join(text.split()))
    assert quoted
    for rate, load in quoted:
        _, with_many_workers = planned_rates()[load]
        assert number(rate) == with_many_workers, load


def test_the_rates_to_plan_for_are_half_of_the_measured_ones():
    benchmarks = (ROOT / "docs/benchmarks.md").read_text()
    measured = re.findall(rf"\| {LOAD} \| \d+ \| three nodes \| {RATE}", benchmarks)
    assert len(planned_rates()) == 4
    for load, planned in planned_rates().items():
        halves = [number(rate) / 2 for name, rate in measured if name == load]
        assert planned == pytest.approx(halves, rel=ROUNDING), load


def test_the_readme_quotes_the_rates_to_plan_for():
    check_quoted_rates((ROOT / "README.md").read_text())

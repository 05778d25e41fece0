"""The data that the report of a run embeds: its fields, and its limits."""

import json
import math

import attrs
import pytest

from chaos.history.operations import Action, History, OperationOutcome
from chaos.history.result import Flow, Run, RunEvent, Verdict
from chaos.history.violation import Violation
from chaos.report.data import EVENTS_MAX, TEXT_MAX, VIOLATIONS_MAX, page_data
from tests.chaos.report.sample import operation, sample_run


def empty_run(**fields):
    defaults = {
        "scenario": "nothing",
        "seed": 1,
        "nodes": 3,
        "simulated": True,
        "verdict": Verdict.USAGE,
    }
    return Run(**(defaults | fields))


def rows(table):
    return [dict(zip(table["fields"], row, strict=True)) for row in table["rows"]]


def test_a_run_that_never_began_has_a_page_too():
    data = page_data(empty_run(error="no such scenario"))
    assert data["head"]["error"] == "no such scenario"
    assert data["operations"]["rows"] == data["flows"]["rows"] == data["violations"] == []
    assert data["summary"] == [
        {
            "name": "all",
            "count": 0,
            "ok": 0,
            "failed": 0,
            "unknown": 0,
            "latency_ms": [None, None, None, None],
        }
    ]


@pytest.mark.slow
def test_everything_of_a_short_run_is_shown():
    run = sample_run(500)
    data = page_data(run)
    assert data["shown"] == data["whole"]
    assert [row["number"] for row in rows(data["operations"])] == list(range(1, 501))
    assert len(data["flows"]["rows"]) == len(run.flows)
    assert data["head"]["faults"] == 5


@pytest.mark.swarm
def test_operations_of_violations_are_there_even_if_others_were_left_out():
    run = sample_run(30_000)
    data = page_data(run)
    assert data["whole"]["operations"] == 30_000
    assert data["shown"]["operations"] < 30_000
    shown = {row["number"] for row in rows(data["operations"])}
    for violation, told in zip(run.violations, data["violations"], strict=True):
        numbers = [each.number for each in violation.operations]
        assert [row["number"] for row in rows(told["operations"])] == numbers
        assert shown.issuperset(numbers)


def test_an_operation_keeps_all_its_fields():
    history = History()
    number = history.begin(
        "c1", Action.SET, "k", at_s=1.0, level="ALL", value="v", ttl_s=2.5, batch=4
    )
    history.end(number, 1.25, OperationOutcome.OK, stamp="7.0@n1", chain=0xFEDCBA9876543210)
    (row,) = rows(page_data(empty_run(history=history))["operations"])
    assert row == {
        "method": "",
        "key_count": 1,
        "keys": None,
        "number": 1,
        "client": "c1",
        "action": "set",
        "key": "k",
        "value": "v",
        "invoke_s": 1.0,
        "complete_s": 1.25,
        "outcome": "ok",
        "level": "ALL",
        "ttl_s": 2.5,
        "stamp": "7.0@n1",
        "error": "",
        "chain": "fedcba9876543210",
        "batch": 4,
        "final": False,
    }


def test_an_operation_that_never_ended_has_a_null_end_time():
    endless = operation(1, 1.0, math.inf, outcome=OperationOutcome.UNKNOWN)
    run = empty_run(violations=(Violation("durability", "gone", operations=(endless,)),))
    data = page_data(run)
    (row,) = rows(data["violations"][0]["operations"])
    assert row["complete_s"] is None
    json.dumps(data, allow_nan=False)


def test_long_texts_are_cut_visibly():
    run = empty_run(events=(RunEvent(at_s=1.0, kind="fault", text="x" * 5_000),))
    text = page_data(run)["events"][0]["text"]
    assert text == "x" * TEXT_MAX + "… (5000 characters)"


def test_many_violations_and_events_are_bounded_and_told():
    run = empty_run(
        violations=tuple(Violation("durability", f"number {place}") for place in range(300)),
        events=tuple(RunEvent(at_s=float(place), kind="fault", text="") for place in range(3_000)),
    )
    data = page_data(run)
    assert len(data["violations"]) == data["shown"]["violations"] == VIOLATIONS_MAX
    assert len(data["events"]) == data["shown"]["events"] == EVENTS_MAX
    assert data["whole"]["violations"] == 300
    assert data["events"][-1]["at_s"] > 2_900


def test_chains_of_frames_are_hexadecimal():
    """The chain 0 is left out."""
    flow = Flow(at_s=1.0, source="c1", target="n3", types=("Put",), size_bytes=9, chains=(255, 0))
    (row,) = rows(page_data(empty_run(flows=(flow,)))["flows"])
    assert row["chains"] == ["ff"]


def test_an_undecided_check_is_said():
    violation = Violation("linearizable", "out of budget", undecided=True)
    assert page_data(empty_run(violations=(violation,)))["violations"][0]["undecided"]


def test_the_run_is_not_changed():
    run = sample_run(200)
    before = attrs.asdict(run, recurse=False)
    page_data(run)
    assert attrs.asdict(run, recurse=False) == before

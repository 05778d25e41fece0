"""Findings are grouped under their root cause, and unrelated ones stay separate."""

import json

import attrs
import pytest

from cluster.cli.commands import doctor
from cluster.cli.commands.top_page import _problems
from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.management.diagnosis.causes import by_cause
from cluster.management.diagnosis.checks import diagnose
from tests.cli.commands.test_doctor import NODES, survey, without_third
from tests.cli.commands.test_survey import three_nodes
from tests.management.diagnosis.test_data_checks import seen_by, timers, with_fields
from tests.management.diagnosis.test_load_checks import HEADROOM, REFUSALS, minutes

CPU = "nodes are not overloaded"
PACE = "nodes answer quickly"
MEMBERS = "members answer"
COUNTED = {"probes are answered in time", "requests succeed", "no running node is taken for dead"}
SYMPTOMS = {PACE, HEADROOM, REFUSALS, *COUNTED}
STARVED = minutes(1, busy=1.0, cpu_s=0.5, shed=9)
IDLE = minutes(1, busy=0.1, cpu_s=0.5, shed=0)


def busy_machine(samples=STARVED, slow=("n2",), lag_s=0.4, **metrics):
    """Return a survey in which n2 has every symptom of a busy machine."""
    metrics |= {"loop_lag_seconds": timers(*[lag_s] * 20), "refutations_total": 99}
    asked = seen_by(
        "n2",
        metrics=[
            *metrics.items(),
            ("quorum_failures_total", {"labels": {"op": "get"}, "value": 5}),
        ],
    )
    late = [{"labels": {"node": each}, "value": 20} for each in ("n1", "n3")]
    asked.stats[0].body["metrics"]["hypercache_dist_member_recent_late_probes"] = {"series": late}
    delayed = {
        name: [attrs.evolve(x, took_s=0.3 * (x.member.id in slow)) for x in getattr(asked, name)]
        for name in ("statuses", "members", "rings")
    }
    return attrs.evolve(asked, samples={"n1": IDLE, "n2": samples, "n3": IDLE}, **delayed)


def groups(asked):
    problems = [each for each in diagnose(asked) if each.word != "ok"]
    return {root.check: {x.check for x in rest} for root, rest in by_cause(problems).items()}


@pytest.mark.parametrize("lag_s", [0.4, 0.001], ids=["young node", "old node"])
def test_a_busy_machine_is_one_problem(lag_s):
    assert groups(busy_machine(lag_s=lag_s)) == {CPU: SYMPTOMS}


def test_a_busy_node_does_not_explain_another_slow_node():
    assert groups(busy_machine(slow=("n2", "n3"))) == {CPU: SYMPTOMS - {PACE}, PACE: set()}


def test_a_past_shortage_explains_only_past_symptoms():
    assert groups(busy_machine([*STARVED, *IDLE], slow=())) == {CPU: {REFUSALS, *COUNTED}}


def test_a_paused_node_that_refuses_old_requests_is_not_short_of_cpu_time():
    found = groups(busy_machine(minutes(1, busy=0.1, cpu_s=0.5, shed=9)))
    assert CPU not in found
    assert found["nodes do not stall"] >= {PACE, REFUSALS}


@pytest.mark.parametrize(("address", "is_folded"), [("n2:2", True), ("n3:1", False)])
def test_a_busy_machine_explains_the_timeouts_of_its_other_nodes(address, is_folded):
    asked = busy_machine()
    silent = Answer(SurveyedMember("n3", address), None, "no answer")
    found = groups(attrs.evolve(asked, statuses=[*asked.statuses[:2], silent]))
    assert (MEMBERS in found[CPU]) == is_folded


@pytest.mark.parametrize(("now_min", "root"), [(1.5, CPU), (5, MEMBERS)])
def test_a_node_that_misses_a_report_is_judged_by_its_recent_ones(now_min, root):
    statuses = [*survey().statuses[:2], Answer(NODES[2], None, "no answer")]
    samples = {"n1": minutes(now_min, busy=0.3), "n3": STARVED}
    assert list(groups(survey(statuses=statuses, samples=samples))) == [root]


def test_lost_data_is_never_folded():
    asked = busy_machine()
    asked.statuses[1].body["loss"] = {"partitions": 5, "from_ms": 0, "until_ms": 960_000}
    rows = [{"database": 0, "error": "lost", "is_damaged": True}]
    asked = attrs.evolve(asked, databases=Answer(NODES[0], {"databases": rows}))
    assert list(groups(asked)) == ["ordered databases", "no writes were lost", CPU]


@pytest.mark.parametrize(("target", "is_folded"), [("n3:1", True), ("typo:1", False)])
def test_a_dead_node_explains_only_its_own_address(target, is_folded):
    asked = with_fields(without_third(), n1={"partitions_without_quorum": 5})
    asked = attrs.evolve(asked, unreachable=[Answer(SurveyedMember(target, target), None, "no")])
    folded = groups(asked)[MEMBERS]
    assert "keys can be read and written" in folded
    assert ("targets answer" in folded) == is_folded


@pytest.mark.parametrize("asker", ["", "n1"])
def test_only_the_command_advises_its_own_flags(asker):
    statuses = [*survey().statuses[:2], Answer(NODES[2], None, "no answer")]
    first = diagnose(survey(statuses=statuses, asker=asker))[0]
    assert (first.check, "--timeout" in first.advice) == (MEMBERS, not asker)


def test_top_leads_with_the_cause():
    findings = [attrs.asdict(each) | {"word": each.word} for each in diagnose(busy_machine())]
    [cause] = [each for each in findings if each["check"] == CPU]
    first, *rest = _problems(findings).splitlines()
    assert first.startswith(f"WRONG  {cause['headline']}")
    assert [each[0] for each in rest] == [" "] * 7


async def test_doctor_folds_for_people_and_keeps_every_finding_for_programs(monkeypatch):
    async def take_survey(_shell):
        return busy_machine()

    monkeypatch.setattr(doctor, "take_survey", take_survey)
    world = three_nodes()
    ran = await world.run("doctor", for_people=True)
    assert (ran.code, ran.out.count(b"WRONG"), ran.out.count(b"LOOK")) == (1, 1, 0)
    assert (await world.run("doctor", "--all", for_people=True)).out.count(b"LOOK") == 6
    findings = json.loads((await world.run("doctor", "--json")).out)["findings"]
    causes = {each["check"]: each["caused_by"] for each in findings if each["advice"]}
    assert causes == {CPU: ""} | dict.fromkeys(SYMPTOMS, CPU)
    assert findings[0]["check"] == REFUSALS, "the most severe finding is still the first"

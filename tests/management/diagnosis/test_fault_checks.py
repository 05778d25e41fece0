"""`doctor` attributes to a drill only what followed its start."""

import attrs
import pytest

from cluster.management.diagnosis.answers import Answer
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Check
from tests.core.telemetry.test_history import sample
from tests.management.diagnosis.test_data_checks import seen_by

CUT = {"id": "a", "text": "a cut", "kind": "cut", "nodes": ["n1", "n2"], "age_s": 20, "left_s": 9}


def findings(survey):
    return {each.check: each for each in diagnose(survey)}


def requests(ages_s, states, **fields):
    """Return the finding about requests that have failed at n1 so many seconds ago."""
    now_s = seen_by("n1").statuses[0].body["wall_ms"] / 1000
    latest = {"labels": {"reason": "call"}, "value": now_s - min(ages_s)}
    survey = seen_by("n1", states, [("client_failure_timestamp_seconds", latest)], **fields)
    samples = [sample(x, quorum_failures=int(5 * (99 - x) in ages_s)) for x in range(100)]
    return findings(attrs.evolve(survey, samples={"n1": samples}))[Check.REQUESTS]


@pytest.mark.parametrize(
    ("ages_s", "is_drill", "has_earlier"),
    [([360], False, True), ([5], True, False), ([360, 5], True, True)],
)
def test_a_current_drill_explains_only_later_failures(ages_s, is_drill, has_earlier):
    found = requests(ages_s, "alive dead alive", faults=[CUT])
    assert (found.caused_by == Check.FAULTS) is is_drill
    assert ("drill" in found.advice) is is_drill
    assert ("before the injected fault" in found.seen + found.advice) is has_earlier


@pytest.mark.parametrize(("age_s", "is_drill"), [(360, False), (15, True)])
def test_an_ended_drill_explains_only_later_failures(age_s, is_drill):
    found = requests([age_s], "alive alive alive", recent_faults=[CUT | {"ago_s": 10}])
    assert ("drill" in found.advice) is is_drill


@pytest.mark.parametrize(("target", "is_drill"), [(1, True), (2, False)])
def test_a_drill_explains_why_its_own_node_does_not_answer_as_a_target(target, is_drill):
    survey = seen_by("n1", faults=[CUT | {"kind": "lag", "nodes": ["n2"]}])
    silent = Answer(survey.statuses[target].member, None, "no answer")
    found = findings(attrs.evolve(survey, unreachable=[silent]))[Check.TARGETS]
    assert (found.caused_by == Check.FAULTS) is is_drill


@pytest.mark.parametrize(("busy", "cause"), [(0.1, ""), (0.9, Check.CPU)])
def test_an_earlier_shortage_of_cpu_does_not_explain_refusals_of_an_idle_node(busy, cause):
    samples = [sample(x, busy=0.9 if x < 10 else 0.1, cpu_s=0.1) for x in range(50)]
    samples.append(sample(50, busy=busy, cpu_s=0.1, shed=7))
    found = findings(attrs.evolve(seen_by("n1"), samples={"n1": samples}))
    assert (found[Check.CPU].word, found[Check.REFUSALS].caused_by) == ("LOOK", cause)

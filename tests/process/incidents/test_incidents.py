"""`doctor`, the story and the traces name the true cause of incidents on real nodes.

To read the answers of a failed row, pass the parent of its folder to `python -m
tests.process.incidents show NAME --keep`.
"""

import pytest

from tests.process.incidents import machine
from tests.process.incidents.stage import SLOWEST
from tests.process.incidents.table import INCIDENTS
from tests.process.incidents.verdicts import TOOLS, UNKNOWN, Judge, Verdict

UNKNOWN_SHARE_MAX = 0.15


def assert_verdicts(incident, judge):
    judgements = judge.judgements()
    assert {tool: each.wrong for tool, each in judgements.items() if each.wrong} == {}
    silent = {tool for tool, each in judgements.items() if each.verdict is Verdict.SILENT}
    assert silent <= set(incident.silent)


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.skipif(not machine.IS_SUPPORTED, reason="needs the scheduler statistics of Linux")
@pytest.mark.parametrize("name", INCIDENTS)
async def test_the_tools_name_the_cause_and_nothing_else(name, tmp_path):
    incident = INCIDENTS[name]
    evidence = await incident.play(tmp_path / name, with_text=True)
    judge = Judge(incident.cause, evidence)

    assert sum(not each.error for each in evidence.truth.calls) > 20, "there was load"
    assert_verdicts(incident, judge)
    assert judge.unlisted_failures() == []
    assert judge.shortened_calls() == []
    if incident.cause.is_link and "traces" not in incident.silent:
        assert len(judge.slowest_calls()) == SLOWEST
        causes = [each.code for each in judge.delayed_calls()]
        assert causes.count(UNKNOWN) <= UNKNOWN_SHARE_MAX * len(causes)


@pytest.mark.process
@pytest.mark.parametrize("name", ["crashed_replicator", "wrong_clock"])
async def test_the_tools_name_the_cause_on_any_busy_machine(name, tmp_path):
    """These causes are recorded facts, so they need neither statistics nor timeouts."""
    incident = INCIDENTS[name]
    evidence = await incident.play(tmp_path / name, patient=True)
    assert_verdicts(incident, Judge(incident.cause, evidence, strict=False))


def test_the_table_demands_a_true_story_in_most_incidents_and_some_true_answer_in_all():
    silent = [set(each.silent) for each in INCIDENTS.values() if each.cause.codes]
    assert len(silent) == 19
    assert sum(not each & {"story", "story-files"} for each in silent) >= 17
    assert all(each < set(TOOLS) for each in silent)

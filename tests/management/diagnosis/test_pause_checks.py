"""`doctor` reports a long pause after its end, with the node that took over."""

import attrs
import pytest

from actors.tracing import TraceLog
from cluster.management.control.story import RECENT_S, recent_events
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.pause_checks import PAUSES
from cluster.services.decisions import record_decision
from cluster.services.vocabulary import VOCABULARY, Decision
from tests.management.diagnosis.test_data_checks import seen_by

LEADS, STOPS = Decision.LEADS_DATABASE, Decision.STOPS_LEADING_DATABASE


def seen(now_s, *events):
    """Return what `doctor` says. An event is a time, a node, and a decision or a pause's length."""
    clock_s = 0.0
    traces = {
        x: TraceLog(x, prefix=1, clock=lambda: clock_s, vocabulary=VOCABULARY)
        for x in ("n1", "n2", "n3")
    }
    for at_s, node, event in events:
        clock_s = at_s
        if isinstance(event, Decision):
            record_decision(traces[node], f"/{node}/ordered", event, subject="ordered 0")
        else:
            traces[node].add("note", f"/{node}", "Stall", took=event)
    clock_s = now_s
    survey = seen_by("n1")
    statuses = [
        attrs.evolve(each, body=each.body | recent_events(traces[each.member.id]))
        for each in survey.statuses
    ]
    findings = diagnose(attrs.evolve(survey, statuses=statuses))
    return [(each.nodes, each.seen) for each in findings if each.check == PAUSES]


@pytest.mark.parametrize("start", [[(1, "n1", LEADS)], []])
def test_it_names_the_stall_and_the_new_leader_for_ten_minutes(start):
    events = [*start, (102, "n2", LEADS), (125, "n1", 25.0), (125.1, "n1", STOPS)]
    text = (
        "n1 stalled for at least 25 s, until 60 s ago, and n2 took over as the leader of database"
    )
    assert seen(185, *events) == [(("n1",), f"{text} ordered 0")]
    assert seen(125 + RECENT_S, *events) == []


@pytest.mark.parametrize(
    "events",
    [
        [(1, "n3", LEADS), (102, "n2", LEADS), (125, "n1", 25.0)],  # it did not lead
        [(1, "n1", LEADS), (125, "n1", 25.0), (140, "n2", LEADS), (140, "n1", STOPS)],
        [(1, "n2", LEADS), (50, "n1", LEADS), (125, "n1", 25.0)],
    ],
)
def test_another_change_of_the_leader_is_not_blamed_on_the_pause(events):
    assert seen(185, *events) == [(("n1",), "n1 stalled for at least 25 s, until 60 s ago")]


def test_a_short_pause_is_reported_only_if_it_cost_a_database():
    assert seen(20, (1, "n1", LEADS), (10, "n1", 3.0)) == []
    assert len(seen(20, (1, "n1", LEADS), (9, "n2", LEADS), (10, "n1", 3.0))) == 1

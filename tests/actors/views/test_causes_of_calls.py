"""The main cause of a slow call, in made-up traces that have no fault records."""

import json

import pytest

from actors._calls import explanation, search
from tests.actors.kit.trace_files import CHAIN, run
from tests.actors.views.test_calls import ROUND, Story

BATCH = 0x61


@pytest.fixture
def story(tmp_path, capsys):
    return Story(tmp_path, capsys, 0.0)


def note(story, ms, node, name, took_s, actor="", **more):
    story.add(ms, node, "note", name, actor, chain=0, took=took_s, **more)


def watch(story, unseen_ms=50):
    for node in ("n1", "n2"):
        note(story, 1900, node, "Watched", 2.0, size=unseen_ms)


def main_cause(story, ms):
    story.end(ms)
    row = json.loads(story.show("--slow", "1", "--json")[0])
    assert 0 < row["cause_s"] <= row["seconds"] + 1e-6
    return row["cause"], *row["cause_at"]


def test_resends_name_both_ends_of_the_link(story):
    story.trip("n2", 0)
    story.trip("n2", 200)
    story.trip("n2", 400, 401, 402)
    assert main_cause(story, 402) == ("no_answer", "n1", "n2")


def test_resends_to_a_stalled_node_are_due_to_the_stall(story):
    story.trip("n2", 0)
    story.trip("n2", 200, 300, 301)
    note(story, 300, "n2", "Stall", 0.29)
    assert main_cause(story, 301) == ("stall", "n2")


@pytest.mark.parametrize(
    ("measurer", "peer", "trip_s", "cause"),
    [
        ("n1", "n2", 0.04, ("network", "n1", "n2")),
        ("n2", "n1", 0.04, ("network", "n1", "n2")),
        ("n1", "n3", 0.04, ("unknown", "n2")),  # another link
        ("n1", "n2", 0.02, ("unknown", "n2")),  # too short
        ("n1", "n2", 0.2, ("unknown", "n2")),  # outdated
    ],
)
def test_a_measured_round_trip_explains_a_wait_of_its_length(story, measurer, peer, trip_s, cause):
    story.trip("n2", 0, 41, 44)
    note(story, 1000, measurer, "RoundTrip", trip_s, outcome=peer)
    assert main_cause(story, 44) == cause


@pytest.mark.parametrize(("notes", "cause"), [(1, ("unknown", "n2")), (4, ("network", "n1", "n2"))])
def test_between_stalled_nodes_only_a_lasting_round_trip_explains_a_wait(story, notes, cause):
    story.trip("n2", 0, 41, 44)
    for second in range(1, notes + 1):
        note(story, 1000 * second, "n1", "RoundTrip", 0.04, outcome="n2")
    note(story, 12, "n1", "Stall", 0.012)
    note(story, 26, "n2", "Stall", 0.012)
    assert main_cause(story, 44) == cause


def test_a_round_trip_is_forgotten_after_a_few_seconds(story):
    story.trip("n2", 0, 41, 44)
    note(story, -3000, "n1", "RoundTrip", 0.04, outcome="n2")
    assert main_cause(story, 44) == ("unknown", "n2")


@pytest.mark.parametrize(
    ("unseen_ms", "retransmitted_to", "count", "cause"),
    [
        (50, "n3", 2, ("network", "n1", "n2")),
        (500, "n2", 2, ("network", "n1", "n2")),
        (500, "n2", 1, ("unknown", "n2")),  # may be a probe
        (500, "n3", 2, ("unknown", "n2")),
    ],
)
def test_retransmissions_explain_a_wait_that_could_have_been_a_stall(
    story, unseen_ms, retransmitted_to, count, cause
):
    story.trip("n2", 0, 210, 211)
    watch(story, unseen_ms)
    note(story, 900, "n1", "Retransmits", 1.0, outcome=retransmitted_to, size=count)
    assert main_cause(story, 211) == cause


def test_a_crash_that_lost_the_request_is_not_blamed_on_the_network(story):
    story.trip("n2", 0)
    story.add(1, "n2", "fail", "PeerBatch", chain=0, outcome="KeyError")
    story.trip("n2", 200, 201, 202)
    watch(story)
    assert main_cause(story, 202) == ("crash", "n2")


@pytest.mark.parametrize(("actor", "cause"), [("front_door", "crash"), ("hint_queue", "no_answer")])
def test_only_a_crash_on_the_path_of_a_request_is_blamed(story, actor, cause):
    story.trip("n2", 0)
    story.add(1, "n2", "fail", "PeerUp", f"/n2/{actor}", chain=0, outcome="KeyError")
    watch(story)
    assert main_cause(story, 40)[0] == cause


def test_no_answer_from_a_node_with_a_hanging_disk_does_not_suggest_the_network(story):
    story.trip("n2", 0)
    watch(story)
    note(story, 3900, "n2", "Watched", 2.0, outcome="disk=3500")
    assert main_cause(story, 1600) == ("unknown", "n2")


def test_a_late_answer_from_a_node_with_a_hanging_disk_does_not_suggest_the_network(story):
    story.trip("n2", 0)
    story.trip("n2", 200, 1500, 1501)
    for node, delays in (("n1", ""), ("n2", "disk=1800")):
        note(story, 1900, node, "Watched", 2.0, size=50, outcome=delays)
    assert main_cause(story, 1501) == ("unknown", "n2")


def test_the_list_of_failed_calls_mentions_an_earlier_crash(story):
    story.add(-5000, "n2", "fail", "PeerBatch", chain=0, outcome="KeyError")
    story.end(1, "unavailable")
    _, lines, warnings = run(story.capsys, *story.files(), "--failed")
    assert len(lines) == 2
    assert "/n2/replicator crashed with KeyError" in warnings


@pytest.mark.parametrize(
    ("actor", "cause"), [("replicator", ("mailbox", "n2")), ("rebalancer", ("unknown", "n2"))]
)
def test_a_stuck_actor_is_blamed_only_if_the_call_needs_it(story, actor, cause):
    story.trip("n2", 0, 900, 901)
    story.add(899, "n2", "handle", "Tick", f"/n2/{actor}", chain=0, cause=ROUND, took=5.0)
    assert main_cause(story, 901) == cause


def ordered_call(story, *, answered_ms):
    """Add a transaction that n1 sends to the leader n2 and, without an answer, runs itself."""
    story.rows.clear()
    story.add(0, "n1", "attempt", "Transaction", "/n1/resp", message_id=ROUND, outcome="n1")
    batch = {"chain": ROUND, "outcome": "n2"}
    story.add(1, "n1", "attempt", "LeaderBatch", "/n1/ordered", message_id=BATCH, **batch)
    if answered_ms:
        story.add(answered_ms, "n1", "answer", "ok", "/n1/ordered", cause=BATCH, **batch)
    story.add(1000, "n1", "answer", "ok", "/n1/resp", chain=CHAIN, cause=ROUND, outcome="n1")
    story.add(1000, "n1", "call", "GET", "/n1/resp", outcome="ok", took=1.0)


def cause_of_call(story):
    row = json.loads(story.show("--slow", "1", "--json")[0])
    return row["cause"], *row["cause_at"]


def test_a_call_behind_a_long_script_names_the_script(story):
    ordered_call(story, answered_ms=999)
    story.add(995, "n2", "wait", "the commit before", "/n2/ordered", chain=BATCH, took=0.99)
    assert cause_of_call(story) == ("wait", "n2")
    note(story, 990, "n2", "Execution", 3.0, "/n2/ordered", outcome="script")
    assert cause_of_call(story) == ("script", "n2")


def test_a_script_is_not_blamed_for_a_call_outside_ordered_databases(story):
    story.trip("n2", 0, 900, 901)
    note(story, 900, "n2", "Execution", 3.0, "/n2/ordered", outcome="script")
    assert main_cause(story, 901) == ("unknown", "n2")


def test_a_paused_leader_that_never_answers_is_named(story):
    ordered_call(story, answered_ms=None)
    note(story, 17_000, "n2", "Stall", 17.0)
    assert cause_of_call(story) == ("stall", "n2")


@pytest.mark.parametrize(
    ("probes", "cause"), [(1, ("no_answer", "n1", "n3")), (2, ("network", "n1", "n3"))]
)
def test_a_write_that_waits_for_the_last_replica_names_it(story, probes, cause):
    story.trip("n2", 0, 0.5, 1)
    story.trip("n3", 0)
    for second in range(probes):
        note(story, 1000 * second, "n3", "Saturated", 0.02, outcome="n1")
    assert main_cause(story, 200) == cause


def test_a_stall_after_the_quorum_is_not_blamed_on_the_last_replica(story):
    story.trip("n2", 0, 0.5, 1)
    story.trip("n3", 0)
    note(story, 130, "n1", "Stall", 0.12)
    assert main_cause(story, 200)[1:] == ("n1",)


def long_commit(story):
    """Add a transaction that n1 resends while its leader n2 executes it and saves 200 pages."""
    ordered_call(story, answered_ms=999)
    batch = {"chain": ROUND, "outcome": "n2", "message_id": BATCH}
    for ms in range(100, 1000, 100):
        story.add(ms, "n1", "attempt", "LeaderBatch", "/n1/ordered", **batch)
    of_batch = {"chain": BATCH, "outcome": "n2"}
    for page, ms in enumerate([2, *range(550, 950, 2)], 0x1000):
        story.add(ms, "n2", "attempt", "SavePages", "/n2/ordered", message_id=page, **of_batch)
        story.add(ms + 1, "n2", "answer", "ok", "/n2/ordered", cause=page, **of_batch)


def test_resends_to_a_leader_that_works_on_the_call_are_no_network_fault(story):
    long_commit(story)
    assert cause_of_call(story) == ("unknown", "n2")
    note(story, 549, "n2", "Execution", 0.545, "/n2/ordered", outcome="command")
    assert cause_of_call(story) == ("script", "n2")


def test_the_work_to_explain_a_call_is_bounded(story, monkeypatch):
    monkeypatch.setattr(explanation, "MOMENTS_MAX", 20)
    at_work, moments = explanation._CriticalPath.at_work, set()
    monkeypatch.setattr(
        explanation._CriticalPath,
        "at_work",
        lambda path, work, at_s, seen: moments.add(at_s) or at_work(path, work, at_s, seen),
    )
    long_commit(story)
    note(story, 549, "n2", "Execution", 0.545, "/n2/ordered", outcome="command")
    assert cause_of_call(story) == ("script", "n2")
    assert len(moments) <= 23


@pytest.mark.parametrize("cached_max", [1, 1000])
def test_files_are_read_once_if_the_records_of_calls_fit(story, monkeypatch, cached_max):
    monkeypatch.setattr(search, "CACHED_MAX", cached_max)
    entries_of, nodes = search.entries_of, []
    monkeypatch.setattr(
        search, "entries_of", lambda x, *rest: nodes.append(x.header.node) or entries_of(x, *rest)
    )
    long_commit(story)
    assert cause_of_call(story) == ("unknown", "n2")
    assert (nodes.count("n1") == 1) == (cached_max > 1)


def test_a_long_command_explains_a_wait_better_than_a_network_without_symptoms(story):
    ordered_call(story, answered_ms=999)
    watch(story)
    assert cause_of_call(story) == ("network", "n1", "n2")
    note(story, 990, "n2", "Execution", 0.98, "/n2/ordered", outcome="command")
    assert cause_of_call(story) == ("script", "n2")

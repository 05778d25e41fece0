"""The table of decisions: its codes are stable, and its phrases change nothing but text."""

import json

import attrs
import msgpack
import pytest

from actors.__main__ import main
from actors._old_phrases import code_and_subject
from actors.calls import gather
from actors.tracing import TraceLog, write_ring
from cluster.core.evidence import Reason
from cluster.management.control.story import story_body, story_episodes
from cluster.services.decisions import NodeProblem, record_decision, record_problem
from cluster.services.vocabulary import VOCABULARY, Decision, ProblemCode

CONFUSING = "cannot reach; reaches, 7 {0} (it stalled): {}"
REWORDED = attrs.evolve(
    VOCABULARY,
    terms={code: attrs.evolve(term, phrase=CONFUSING) for code, term in VOCABULARY.terms.items()},
)


def eventful_trace(vocabulary):
    """Return a trace with a flapping link, a brief complaint, and every decision and problem."""
    now = 0.0
    trace = TraceLog("n1", prefix=0, clock=lambda: now, vocabulary=vocabulary)
    steps = [Decision.CANNOT_REACH, Decision.REACHES] * 5
    steps += [Decision.CLIENTS_CUT_OFF, Decision.CLIENTS_BACK]
    for decision in steps:
        now += 1
        record_decision(trace, "/n1/peers", decision, ["n3"])
    for decision in Decision:
        now += 10
        record_decision(trace, "/n1/other", decision, ["n2"], subject="7")
    for problem in ProblemCode:
        for _ in range(2):
            now += 1
            record_problem(trace, NodeProblem(problem, f"at; {now}", ["n2"], lasted_s=1))
    trace.add("wait", "/n1/resp", "disk", chain=5, took=1)
    trace.add("call", "/n1/resp", "SET", chain=5, outcome="ok", took=1)
    return trace


def shown(capsys, path, *flags):
    assert main([str(path), *flags, "--json"]) == 0
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


def test_rewording_changes_only_the_text(tmp_path, capsys):
    results = []
    for vocabulary in (VOCABULARY, REWORDED):
        trace = eventful_trace(vocabulary)
        write_ring(trace, tmp_path / "n1")
        rows = shown(capsys, tmp_path / "n1", "--story", "1000")
        live = gather(story_episodes(story_body(trace)), vocabulary, 1000).episodes
        assert [each.as_row() for each in live] == rows
        call, *_ = shown(capsys, tmp_path / "n1", "--slow")
        texts = [row.pop("what") for row in rows], call.pop("why")
        assert call.pop("cause_text") in texts[1]
        results.append((rows, call, texts))
    (rows, call, texts), (new_rows, new_call, new_texts) = results
    assert (new_rows, new_call) == (rows, call)
    assert [(x["kind"], x["times"]) for x in rows[:3]] == [
        ("cannot_reach", 5),
        ("reaches", 1),
        ("starts", 1),
    ]
    assert len(rows) == 2 + len(Decision) + len(ProblemCode)
    assert (call["cause"], texts[1]) == ("disk", "waited 1000 ms for the disk of n1")
    assert all("{0}" in each for each in (*new_texts[0], new_texts[1]))


def test_a_decision_ends_only_known_decisions():
    ended = [code for term in VOCABULARY.terms.values() for code in term.ends]
    assert len(ended) == len({*ended})
    assert {*ended} <= {each.code for each in Decision}


@pytest.mark.parametrize(
    ("phrase", "decision", "subject"),
    [
        ("adopts ring 7 of", Decision.RING_ADOPTED, "7"),
        ("evicts records, as its memory is full", Decision.RECORDS_EVICTED, ""),
        ("hears that clients cannot reach db from", Decision.CLIENTS_CUT_OFF, "db"),
        ("hears that clients reach db again from", Decision.CLIENTS_BACK, "db"),
        ("leads database 16", Decision.LEADS_DATABASE, "16"),
        ("leaves out failed calls, as there are too many", Decision.CALLS_OMITTED, ""),
    ],
)
def test_an_old_phrase_has_the_code_of_today(phrase, decision, subject):
    assert code_and_subject(phrase) == (decision.code, subject)


@pytest.mark.parametrize("text", [7, "[", "[]", '{"terms": {"a": {"phrase": 1}}}', '{"x": 1}'])
def test_a_damaged_vocabulary_is_a_bad_file(tmp_path, capsys, text):
    header = {"format": "actors-trace", "version": 1, "node": "n1", "boot_id": 1, "anchor_s": 0.0}
    (tmp_path / "n1").write_bytes(msgpack.packb(header | {"vocabulary": text}))
    assert main([str(tmp_path / "n1"), "--story"]) == 2
    assert "not a trace file" in capsys.readouterr().err


def test_a_stuck_actor_keeps_the_list_of_failed_calls_from_looking_complete(tmp_path, capsys):
    trace = TraceLog("n1", prefix=0, clock=lambda: 9.0, vocabulary=VOCABULARY)
    record_problem(trace, NodeProblem(ProblemCode.ACTOR_STUCK, "mailbox 3", actor="resp"))
    write_ring(trace, tmp_path / "n1")
    assert main([str(tmp_path / "n1"), "--failed"]) == 0
    out, warnings = capsys.readouterr()
    assert out == "no failed call was recorded\n"
    assert "/n1/resp is stuck" in warnings


def suspecting(node, *evidence):
    trace = TraceLog(node, prefix=0, clock=lambda: 1.0, vocabulary=VOCABULARY)
    for why in evidence:
        record_decision(trace, f"/{node}/failure_detector", Decision.PEER_SUSPECT, ["n3"], why=why)
    return trace


def test_a_shared_line_has_the_evidence_of_each_node_and_says_where_it_applies():
    accused = Reason.ACCUSED.given(accusers=("n1",))
    bodies = [
        story_body(suspecting("n1", Reason.PROBE_FAILED.given(timeout_ms=500, helpers=("n2",)))),
        story_body(suspecting("n2", accused)),
        story_body(suspecting("n4", accused)),
        story_body(suspecting("n5", None)),
    ]
    episodes = [each for body in bodies for each in story_episodes(body)]
    (line,) = gather(episodes, VOCABULARY, 10).episodes
    assert line.nodes == ["n1", "n2", "n4", "n5"]
    assert line.why == (
        "no answer to a direct probe in 500 ms, nor through n2 (at n1); "
        "n1 could not reach it, and it has not refuted that (at n2,n4)"
    )
    first, *others = line.as_row()["evidence"]
    del first["text"]
    fields = {"reason": "probe_failed", "timeout_ms": 500, "helpers": ["n2"]}
    assert first == {"node": "n1", "peers": ["n3"]} | fields
    assert [(x["node"], x["accusers"]) for x in others] == [("n2", ["n1"]), ("n4", ["n1"])]


def test_the_episodes_have_no_field_that_the_last_release_refuses():
    (episode,) = story_body(suspecting("n1", Reason.UNREACHABLE.given()))["episodes"]
    assert " ".join(episode) == (
        "since_s until_s nodes actor what peers amount kind detail times last_since_s origin code "
        "subject"
    )


@pytest.mark.parametrize("evidence", ["7", '"text"', "[1]", '{"reason": "x"}'])
def test_damaged_evidence_does_not_stop_the_reader(tmp_path, capsys, evidence):
    trace = suspecting("n1")
    trace.add("decision", "/n1/peers", "suspects", outcome=f'{{"evidence": {evidence}}}')
    write_ring(trace, tmp_path / "n1")
    row = shown(capsys, tmp_path / "n1", "--story")[0]
    assert (row["kind"], row["evidence"]) == ("suspects", [])

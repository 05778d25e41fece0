"""`--stats`: totals of the records of each actor.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`. `handled` adds the three records of a message, which by default waits 1 ms and takes 2 ms.
"""

import json

import pytest

from actors._views import stats
from tests.actors.kit.trace_files import add, handled, log, run, save


def two_nodes(tmp_path):
    one, two = log("n1"), log("n2", prefix=2)
    for number in range(1, 101):
        handled(one, number, "/n1/a", number, waited=number / 1000, took=0.0005)
    add(one, 200.0, "drop", "/n1/a", 200, queue=9, outcome="reject")
    add(one, 200.0, "dead", "/n1/a", 201, outcome="ended")
    add(one, 200.0, "restart", "/n1/a", chain=0, type_name="")
    add(one, 200.0, "note", "/n1/a", type_name="Stored")
    add(one, 200.0, "note", "", type_name="records dropped", outcome="5")
    handled(two, 1.0, "/n2/b", 300)
    return [save(one, tmp_path), save(two, tmp_path)]


def test_the_table(capsys, tmp_path):
    status, lines, _ = run(capsys, *two_nodes(tmp_path), "--stats")
    assert status == 0
    headings, *rows = (line.split() for line in lines)
    assert headings == [
        "actor", "handled", "wait", "ms", "p50", "p90", "p99", "max", "take", "ms", "p50", "p90",
        "p99", "max", "depth", "drops", "dead", "restarts", "other",
    ]  # fmt: skip
    no_actor, a, b = rows
    waited_ms, took_ms, counts = a[2:6], a[6:10], a[10:]
    assert no_actor == ["-", "0", *["-"] * 8, "0", "0", "0", "0", "note=1"]
    assert a[:2] == ["/n1/a", "100"]
    assert [float(each) for each in waited_ms] == pytest.approx([50, 90, 99, 100], rel=0.01)
    assert [float(each) for each in took_ms] == pytest.approx([0.5] * 4, rel=0.01)
    assert counts == ["9", "1", "1", "1", "note=1"]
    assert b[:2] == ["/n2/b", "1"]


def test_columns_are_aligned(capsys, tmp_path):
    _, lines, _ = run(capsys, *two_nodes(tmp_path), "--stats")
    end = lines[0].index("restarts") + len("restarts")
    assert all(line[end - 1].isdigit() and line[end : end + 2].strip() == "" for line in lines[1:])


def test_json_has_the_same_in_seconds(capsys, tmp_path):
    _, lines, _ = run(capsys, *two_nodes(tmp_path), "--stats", "--json")
    nobody, a, b = map(json.loads, lines)
    assert (nobody["actor"], nobody["took_p50_s"]) == ("", None)
    assert (b["actor"], b["handled"], b["waited_max_s"]) == ("/n2/b", 1, 0.001)
    assert a["kinds"] == {
        "dead": 1, "deliver": 100, "drop": 1, "handle": 100, "note": 1, "restart": 1, "send": 100,
    }  # fmt: skip
    assert a["waited_p90_s"] == pytest.approx(0.09, rel=0.01)
    assert a["waited_total_s"] == pytest.approx(5.05)
    assert (a["took_max_s"], a["depth_max"]) == (0.0005, 9)


def test_actors_without_end_share_a_line(capsys, tmp_path, monkeypatch):
    monkeypatch.setattr(stats, "ACTORS_MAX", 3)
    trace = log()
    for number in range(10):
        handled(trace, number, f"/n1/session-{number}", number + 1)
    _, lines, _ = run(capsys, save(trace, tmp_path), "--stats")
    assert [line.split("  ")[0] for line in lines] == [
        "actor", "(further actors)", "/n1/session-0", "/n1/session-1", "/n1/session-2",
    ]  # fmt: skip
    assert lines[1].split()[2] == "7", "the messages that the further actors have handled"

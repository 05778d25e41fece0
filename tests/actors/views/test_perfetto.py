"""`--perfetto`: a file in the Chrome trace event format that Perfetto opens without errors.

The phase `ph` of an event is X for a slice, i for an instant, C for a counter, M for the name of a
process or thread, and s and f for the start and finish of a flow. Times are microseconds.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`. `handled` adds the three records of a message, which by default waits 1 ms and takes 2 ms.
"""

import itertools
import json
import math
import random
from collections import Counter, defaultdict

import pytest

from actors._views import perfetto
from actors.testing import run_virtual
from actors.tracing import write_ring
from tests.actors.kit.trace_files import add, batched, handled, log, run, save
from tests.actors.kit.world import live


def convert(capsys, tmp_path, *args):
    """Run `--perfetto`, assert that its file is valid, and return the events."""
    out = tmp_path / "out.json"
    status, lines, error = run(capsys, *args, "--perfetto", out)
    assert (status, error, len(lines)) == (0, "", 1)
    assert lines[0].startswith(f"{out}: ")
    return check_events(json.loads(out.read_text())["traceEvents"])


def check_events(events):
    """Check that Perfetto would drop or misplace no event, and return the events."""
    declared = {(e["pid"], e.get("tid")) for e in events if e["ph"] == "M"}
    slices, flow_ends = defaultdict(list), defaultdict(list)
    for event in events:
        if event["ph"] == "M":
            continue
        assert math.isfinite(event["ts"])
        assert event["ts"] >= 0
        assert (event["pid"], None) in declared
        if event["ph"] == "C":
            assert all(isinstance(value, int) for value in event["args"].values())
            continue
        place = event["pid"], event["tid"]
        assert place in declared
        if event["ph"] == "X":
            slices[place].append((event["ts"], event["ts"] + event["dur"]))
        elif event["ph"] in {"s", "f"}:
            flow_ends[event["id"]].append((event["ph"], place, event["ts"]))
        else:
            assert (event["ph"], event["s"]) == ("i", "t")
    for of_thread in slices.values():
        of_thread.sort()
        for (_, before), (after, _) in itertools.pairwise(of_thread):
            assert before <= after + 1e-6, "slices of a thread follow one another"
    for flow in flow_ends.values():
        assert [phase for phase, _, _ in flow] == ["s", "f"]
        for _, place, ts in flow:
            assert any(begin < ts < end for begin, end in slices[place])
    return events


def named(events, phase):
    """Return name, time and duration of each event of one phase."""
    return [(e["name"], e.get("ts"), e.get("dur")) for e in events if e["ph"] == phase]


def test_handlings_are_slices_and_a_flow_leads_over_nodes(capsys, tmp_path):
    one, two = log("n1"), log("n2", prefix=2)
    handled(one, 0.0, "/n1/a", 1)
    handled(two, 0.004, "/n2/b", 2, cause=1, type_name="Effect")
    events = convert(capsys, tmp_path, save(one, tmp_path), save(two, tmp_path))
    assert named(events, "X") == [("Put", 1000.0, 2000.0), ("Effect", 5000.0, 2000.0)]
    [begin], [end] = ([e for e in events if e["ph"] == phase] for phase in "sf")
    # A flow starts just before the end of its cause, and finishes just inside its effect.
    assert (begin["pid"], begin["ts"]) == (1, 2999.999)
    assert (end["pid"], end["ts"], end["bp"]) == (2, 5000.001, "e")
    assert [e["args"]["name"] for e in events if e["ph"] == "M"] == ["n1", "/n1/a", "n2", "/n2/b"]
    assert [e["args"]["mail"] for e in events if e["ph"] == "C"] == [1, 0, 1, 0]


def test_notes_link_the_batches_in_which_a_request_travelled(capsys, tmp_path):
    events = convert(capsys, tmp_path, *batched(tmp_path))
    assert [name for name, _, _ in named(events, "X")] == ["ClientBatch", "PeerBatch", "PeerBatch"]
    assert Counter(e["pid"] for e in events if e["ph"] == "s") == {1: 2}
    assert Counter(e["pid"] for e in events if e["ph"] == "f") == {2: 1, 3: 1}
    alone = convert(capsys, tmp_path, *batched(tmp_path), "--chain", "abc")
    assert named(alone, "X") == [
        (name, ts - 4000.0, dur) for name, ts, dur in named(events, "X")
    ], "the batches in which one request travelled stay with it"


def test_other_events_are_instants_and_failures_end_their_slice(capsys, tmp_path):
    trace = log()
    add(trace, 0.0, "start", "/n1/a", chain=0, type_name="", took=0.001)
    add(trace, 0.5, "handle", "/n1/a", 9, took=0.2)  # was taken out before the trace began
    add(trace, 1.0, "drop", "/n1/a", 1, outcome="reject")
    add(trace, 2.0, "deliver", "/n1/a", 2)
    add(trace, 2.5, "fail", "/n1/a", 2, outcome="ValueError")
    add(trace, 2.6, "restart", "/n1/a", chain=0, type_name="", waited=0.1)
    add(trace, 3.0, "deliver", "/n1/a", 3)
    add(trace, 4.0, "timer", "/n1/b", 4, type_name="Tick")
    events = convert(capsys, tmp_path, save(trace, tmp_path))
    assert named(events, "X") == [
        ("Put", 300_000.0, 200_000.0),
        ("Put", 2_000_000.0, 500_000.0),
        ("Put", 3_000_000.0, 1_000_000.0),
    ]
    assert [name for name, _, _ in named(events, "i")] == [
        "start ", "drop Put", "fail Put", "restart ", "timer Tick",
    ]  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("kept", [50_000, 3])
def test_the_trace_of_a_rough_world(capsys, tmp_path, monkeypatch, kept):
    monkeypatch.setattr(perfetto, "MESSAGES_MAX", kept)
    system = run_virtual(live, 3, seed=3)
    write_ring(system.trace, tmp_path / "f")
    events = convert(capsys, tmp_path, tmp_path / "f")
    assert {"X", "i", "C", "s", "f", "M"} == {e["ph"] for e in events}


@pytest.mark.slow
def test_any_order_of_records_makes_a_good_file(capsys, tmp_path):
    rng = random.Random(1)
    kinds = ("send", "deliver", "handle", "drop", "fail", "note", "timer", "stop", "dead")
    for _ in range(40):
        one, two = log("n1"), log("n2", prefix=2, anchor_s=1000.0 + rng.uniform(-0.01, 0.01))
        for step in range(60):
            add(
                rng.choice([one, two]), rng.random() * 0.1 + step * 0.001, rng.choice(kinds),
                rng.choice(["/x/a", "/x/b"]), rng.randrange(5), cause=rng.randrange(5),
                type_name=rng.choice(['"', "\n", "T"]), took=rng.random() * 0.01,
                waited=rng.random(), queue=rng.randrange(3),
            )  # fmt: skip
        convert(capsys, tmp_path, save(one, tmp_path), save(two, tmp_path))


def test_no_trace_is_overwritten_and_an_error_is_one_line(capsys, tmp_path):
    first, second, _ = batched(tmp_path)
    before = (tmp_path / "n1.trace").read_bytes()
    status, lines, error = run(capsys, "--perfetto", first, second)
    assert (status, lines) == (2, [])
    assert "is a trace; name the file to write first" in error
    assert (tmp_path / "n1.trace").read_bytes() == before
    status, _, error = run(capsys, first, "--perfetto", tmp_path / "no" / "out.json")
    assert (status, error.count("\n")) == (2, 1)
    assert "cannot be written: No such file" in error


def test_nothing_to_show_is_an_empty_file(capsys, tmp_path):
    file = save(log(), tmp_path)
    status, lines, _ = run(capsys, file, "--perfetto", tmp_path / "out.json")
    assert (status, lines) == (0, [f"{tmp_path}/out.json: no events"])
    assert json.loads((tmp_path / "out.json").read_text())["traceEvents"] == []

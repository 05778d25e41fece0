"""Calls in made-up traces: the explanation names what the call waited for, and nothing else.

`story.end` ends the request, and returns the explanation of its time.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`.
"""

import json
import os
import random
from pathlib import Path

import pytest
import trio

from actors.tracing import TraceWriter, explain_calls
from tests.actors.kit.trace_files import CHAIN, add, log, run, save

ROUND, NEXT_ROUND = 0x51, 0x52


class Story:
    """The records of a request that n1 coordinates; times in milliseconds."""

    def __init__(self, folder, capsys, skew_s):
        self.folder, self.capsys, self.skew_s, self.rows = folder, capsys, skew_s, []
        self.add(0, "n1", "note", "ClientRequest", message_id=CHAIN)

    def add(self, ms, node, kind, name, actor="", **more):
        self.rows.append(
            (ms, node, kind, actor or f"/{node}/replicator", {"type_name": name, **more})
        )

    def trip(self, peer, sent, served=None, answered=None, round_id=ROUND):
        """Add a write from n1 to a peer, by the times of its steps; None: no record of it."""
        self.add(sent, "n1", "note", "Write", message_id=round_id, cause=CHAIN, outcome=peer)
        if served is not None:
            self.add(served, peer, "note", "Write", cause=round_id, outcome="ok")
        if answered is not None:
            self.add(answered, "n1", "note", "Reply", chain=0, cause=round_id, outcome=peer)

    def fault(self, ms, where, outcome, took=0.0):
        """Add a fault at a node, or on a link such as `n1>n2`.

        `outcome` is its effect and its name, as in `dropped: one`. `took` is in seconds.
        """
        cause = ROUND if ">" in where else 0
        self.add(
            ms, "net", "fault", "Write", where, chain=0, cause=cause, outcome=outcome, took=took
        )

    def files(self):
        logs = {
            node: log(node, anchor_s=1.7e9 + self.skew_s * (node == "n2"))
            for _, node, *_ in self.rows
        }
        for ms, node, kind, actor, more in sorted(self.rows, key=lambda row: row[0]):
            add(logs[node], ms / 1000, kind, actor, **more)
        return [save(each, self.folder) for each in logs.values()]

    def show(self, *view):
        status, lines, error = run(self.capsys, *self.files(), *view)
        assert (status, error) == (0, "")
        return lines

    def end(self, ms, outcome="ok"):
        """End the request at this time, and return its explanation."""
        self.add(ms, "n1", "note", "set", cause=CHAIN, took=ms / 1000, outcome=outcome)
        return explain_calls(self.files(), [CHAIN])[CHAIN]


@pytest.fixture(params=[0.0, -7200.0, 5.0], ids="clock of n2 {:+} s".format)
def story(request, tmp_path, capsys):
    return Story(tmp_path, capsys, request.param)


def test_drops_stand_where_they_struck(story):
    for ms in (0, 200):
        story.trip("n2", ms)
        story.fault(ms, "n1>n2", "dropped: one")
    story.trip("n2", 400, 401, 402)
    story.end(402)
    *steps, why = story.show("--chain", "abc", "--tree")[1:]
    time_width = 14
    assert [line[time_width:] for line in steps] == [
        "n1 gets ClientRequest",
        "n1 sends Write to n2",
        "  n1>n2 Write dropped (fault: one)",
        "  n1 sends it to n2 again",
        "  n1>n2 Write dropped (fault: one)",
        "  n1 sends it to n2 again",
        "  n2 gets Write: ok",
        "  n1 has the answer of n2",
        "n1 set: ok after 402 ms",
    ]
    assert why == "waited 400 ms for n2: 2 frames dropped (fault: one)"


def test_a_fault_at_an_owner_that_was_not_needed_is_not_blamed(story):
    story.trip("n2", 0, 4, 8)
    story.trip("n3", 0, 300, 301)
    story.fault(0, "n1>n3", "delayed: one", 0.3)
    assert story.end(8) == "waited 8.0 ms for n2: the round trip from n1"


def test_a_hedge_blames_the_owner_that_did_not_answer(story):
    story.trip("n3", 0)
    story.trip("n2", 50, 51, 52)
    assert story.end(52) == "waited 50 ms for n3: no answer reached n1"


def test_a_timeout_does_not_blame_an_owner_that_answered_late(story):
    story.trip("n2", 0, 400, 800)
    story.trip("n3", 0)
    assert story.end(1000, "timeout") == "waited 1000 ms for n3: no answer reached n1"


def test_a_slow_coordinator_does_not_blame_a_straggler(story):
    story.trip("n3", 0)
    story.trip("n2", 0, 0.5, 1)
    story.trip("n2", 11, 11.5, 12, NEXT_ROUND)
    assert story.end(52) == "waited 50 ms for n1: inside that node (cause unknown)"


def test_a_coordinator_that_stood_still_does_not_blame_the_owner(story):
    story.trip("n2", 0, 1, 300)
    story.add(300, "n1", "note", "Stall", chain=0, took=0.29)
    assert story.end(300) == "waited 290 ms for n1: it stalled for 290 ms or more"


def test_a_stall_that_ended_long_before_the_answer_is_not_blamed(story):
    story.trip("n2", 0, 1, 300)
    story.add(100, "n1", "note", "Stall", chain=0, took=0.09)
    assert story.end(300) == "waited 300 ms for n2: the round trip from n1 (cause unknown)"


def test_a_pause_after_the_answer_has_left_is_not_blamed(story):
    story.trip("n3", 0, 1, 301)
    story.fault(1, "n3>n1", "delayed: one", 0.3)
    story.fault(5, "n3", "paused: two", 1.0)
    assert story.end(301) == "waited 300 ms for n3: delayed (fault: one)"


def test_the_disk_of_an_owner(story):
    story.trip("n2", 0, 1, 202)
    story.add(201, "n2", "wait", "disk", chain=0, cause=ROUND, took=0.2)
    assert story.end(202) == "waited 200 ms for the disk of n2"


def test_the_mailbox_of_an_owner(story):
    story.add(201, "n2", "deliver", "PeerBatch", chain=0, waited=0.2)
    story.trip("n2", 0, 201, 202)
    assert story.end(202) == "waited 200 ms for n2: in the mailbox of /n2/replicator"


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("Stall", "it stalled for 100 ms or more"),
        ("Other", "it stalled, or nothing reached it from n1"),
    ],
)
def test_a_gap_in_a_trace_is_a_stall_only_if_a_timer_proves_it(story, name, why):
    story.add(-5, "n3", "handle", "Tick", chain=0)
    story.trip("n3", 0, 300, 301)
    story.add(300, "n3", "note", name, chain=0, took=0.1)
    assert story.end(301) == f"waited 300 ms for n3: {why}"


def test_lists_have_a_call_as_its_caller_saw_it_and_not_its_requests(story):
    """The request timed out at n1, but the client reports a success, and only that is listed.

    The control character in the client's name is escaped.
    """
    story.end(2, "timeout")
    assert story.show("--failed")[1].split()[2:6] == ["n1", "set", "timeout", "abc"]
    reported = {"actor": "c\x1b1", "chain": 7}
    story.add(900, "n3", "attempt", "Write", message_id=CHAIN, outcome="n1", waited=0.9, **reported)
    story.add(900, "n3", "call", "set", outcome="ok", took=0.4, waited=0.5, **reported)
    assert story.show("--failed") == ["no call failed"]
    (row,) = story.show("--slow")[1:]
    assert row.split()[:6] == ["400.0", "22:13:20.000000", "c\\x1b1", "set", "ok", "7"]
    tree = story.show("--chain", "7", "--tree")
    assert row.endswith(tree[-1])
    assert "".join(tree).isprintable()
    assert json.loads(story.show("--slow", "--json")[0])["seconds"] == 0.4


def test_a_pipe_is_read_like_a_file(story, capsys):
    story.end(2)
    out, into = os.pipe()
    with os.fdopen(out), os.fdopen(into, "wb") as pipe:
        pipe.write(Path(story.files()[0]).read_bytes())
        pipe.close()
        assert run(capsys, f"/dev/fd/{out}", "--slow")[1] == story.show("--slow")


@pytest.mark.slow
def test_any_mix_of_records_is_shown(tmp_path, capsys):
    for seed in range(0, 60, 2):
        pick, story = random.Random(seed).choice, Story(tmp_path, capsys, 0.0)
        nodes, ids = ("n1", "n2"), (0, CHAIN, ROUND)
        for _ in range(seed):
            story.add(
                pick(range(50)),
                pick(nodes),
                pick(("note", "call", "attempt", "answer", "wait", "fault")),
                pick(("set", "Key", "Stall", "disk")),
                pick(("", "", "c1", "n1>n2")),
                message_id=pick(ids),
                cause=pick(ids),
                chain=pick(ids),
                outcome=pick((*nodes, "", "ok", "paused: x")),
                took=pick((0.0, 0.01, -0.01)),
            )
        for view in ("--tree", "--sequence", "--failed"):
            assert story.show("--chain", "abc", view)


@pytest.mark.slow
def test_files_of_release_0_2_0_are_explained(capsys):
    files = sorted(Path(__file__).with_name("traces-0.2.0").iterdir())
    status, (_, row), _ = run(capsys, *files, "--slow", "1")
    assert status == 0
    chain = row.split()[5]
    _, tree, _ = run(capsys, *files, "--chain", chain, "--tree")
    assert {line.split()[2] for line in tree if " gets " in line} == {"n1", "n2", "n3"}
    assert tree[-1] == "waited 100 ms for n3: it stalled, or nothing reached it from n1"


def test_a_refusal_names_the_faults_of_that_time(story):
    story.fault(-9000, "n2", "paused: long ago", 1.0)
    story.fault(-5000, "n3", "killed: one", 10.0)
    story.add(-500, "net", "fault", "Ping", "n1>n2", chain=0, outcome="dropped: two")
    story.add(-500, "net", "fault", "Ping", "n4>n5", chain=0, outcome="dropped: elsewhere")
    assert story.end(0, "unavailable") == (
        "ended immediately; around that time n3 was killed (fault: one), other frames were "
        "dropped (fault: two)"
    )


def test_a_pop_that_waited_for_an_element_is_not_the_slowest_call(story):
    story.end(20)
    story.add(5000, "n1", "wait", "blocked", chain=7, took=5.0)
    story.add(5001, "n1", "call", "BLPOP", chain=7, took=5.001, outcome="ok")
    assert [row.split()[3] for row in story.show("--slow")[1:]] == ["set", "BLPOP"]


def test_a_node_that_has_forgotten_its_records_is_not_blamed_for_the_time(story):
    story.rows.clear()
    assert story.end(300) == "waited 300 ms for n1: its records are missing"


def test_work_on_a_repeat_is_not_blamed_while_the_first_answer_is_under_way(story):
    story.trip("n3", 0, 1, 401)
    story.fault(1, "n3>n1", "delayed: one", 0.4)
    story.trip("n3", 200, 201)
    story.add(501, "n3", "wait", "disk", chain=0, cause=ROUND, took=0.3)
    assert story.end(401) == "waited 400 ms for n3: delayed (fault: one)"


def test_a_leader_is_not_blamed_for_the_time_after_its_answer_was_dropped(story):
    for ms, commit in ((0, 0x61), (250, 0x62)):
        story.trip("n3", ms, None, 252 if ms else None)
        story.add(ms, "n3", "attempt", "Commit", chain=ROUND, message_id=commit, outcome="n3")
        story.add(ms + 1, "n3", "answer", "ok", chain=ROUND, cause=commit, outcome="n3")
    story.fault(1, "n3>n1", "dropped: one")
    assert story.end(252) == "waited 249 ms for n3: 1 frame dropped (fault: one)"


def test_a_call_may_be_reported_to_a_node_with_any_clock(story):
    story.trip("n3", 0, 50, 100)
    story.end(100)
    reported = {"actor": "c1", "chain": 7}
    story.add(900, "n2", "attempt", "W", message_id=CHAIN, outcome="n1", waited=0.901, **reported)
    story.add(900, "n2", "answer", "ok", cause=CHAIN, outcome="n1", waited=0.799, **reported)
    story.add(900, "n2", "call", "set", outcome="ok", took=0.102, waited=0.799, **reported)
    assert (
        story.show("--chain", "7", "--tree")[-1]
        == "waited 100 ms for n3: the round trip from n1 (cause unknown)"
    )


@pytest.mark.parametrize("report_ms", [0, 30])
def test_a_fault_towards_all_clients_is_named_for_one_of_them(story, report_ms):
    story.add(report_ms, "n1", "attempt", "Read", "client-1", message_id=CHAIN, outcome="n1")
    story.end(1)
    story.add(
        1,
        "n1",
        "fault",
        "Reply",
        "n1>clients",
        chain=0,
        cause=CHAIN,
        outcome="delayed: one",
        took=0.2,
    )
    story.add(201 + report_ms, "n1", "answer", "ok", "client-1", cause=CHAIN, outcome="n1")
    story.add(201 + report_ms, "n1", "call", "get", "client-1", outcome="ok", took=0.201)
    assert (
        story.show("--chain", "abc", "--tree")[-1] == "waited 200 ms for n1: delayed (fault: one)"
    )


@pytest.mark.parametrize("sample", [0.1, 1.0])
async def test_a_list_of_calls_says_if_they_are_sampled(sample, tmp_path, capsys):
    async with trio.open_nursery() as nursery:
        await nursery.start(TraceWriter(tmp_path / "n1", log("n1"), sample=sample).run)
        nursery.cancel_scope.cancel()
    _, _, warnings = run(capsys, tmp_path / "n1", "--failed")
    assert ("--trace-sample" in warnings) is (sample < 1)


def watched(delays=""):
    """Return a note of a node's longest delays in one second, as (ms, name, took_s, outcome)."""
    return 900, "Watched", 1.0, delays


@pytest.mark.parametrize(
    ("notes", "why"),
    [
        ([], "n3: its records are missing"),
        ([watched()], "the network between n1 and n3"),
        ([watched("disk=20 request=300")], "the network between n1 and n3"),
        (
            [watched("disk=280")],
            "n3: it did not record this call, but at that time its disk took up to 280 ms",
        ),
        ([watched(), (450, "Stall", 0.15, "")], "n3: the round trip from n1 (cause unknown)"),
        (
            [(300, "Stall", 0.3, ""), (300, "Stall", 0.1, "")],
            "n3: it stalled for 300 ms or more",
        ),
        ([(300, "Stall", 0.1, ""), (300, "Busy", 0.35, "working")], "n3: it was busy"),
        ([(300, "Stall", 0.3, ""), (300, "Busy", 0.35, "no core")], "n3: it waited for a core"),
    ],
)
def test_an_owner_without_records_of_a_call_is_judged_by_its_own_notes(story, notes, why):
    story.trip("n3", 0, None, 300)
    for ms, name, took_s, outcome in notes:
        story.add(ms, "n3", "note", name, chain=0, took=took_s, outcome=outcome)
    assert story.end(300) == f"waited 300 ms for {why}"


def test_the_way_is_not_blamed_if_a_stall_may_have_gone_unseen(story):
    """The `size` of a note `Watched` is the milliseconds of a stall that may have gone unseen."""
    story.trip("n3", 0, None, 600)
    story.add(900, "n3", "note", "Watched", chain=0, took=1.0, size=500)
    assert story.end(600) == "waited 600 ms for n3: the round trip from n1 (cause unknown)"
    story.add(600, "n3", "note", "Stall", chain=0, took=0.2)
    why = story.show("--chain", "abc", "--tree")[-1]
    assert why == "waited 600 ms for n3: it stalled for 200 ms or more"


def reported(story, took_ms, late_ms=0):
    """Add the report of the client, which has been on its way for `late_ms`."""
    end_ms = took_ms + late_ms
    story.add(late_ms, "n1", "attempt", "Write", "c1", message_id=CHAIN, outcome="n1")
    story.add(end_ms, "n1", "answer", "ok", "c1", cause=CHAIN, outcome="n1")
    story.add(end_ms, "n1", "call", "set", "c1", outcome="ok", took=took_ms / 1000)


def test_a_blocked_client_is_named_in_place_of_its_node(story):
    reported(story, 1500)
    story.add(1500, "n1", "note", "Stall", "c1", took=1.45)
    assert story.end(1) == "waited 1450 ms for c1: its own program was blocked or busy"


@pytest.mark.parametrize("late_ms", [0, 9, 300])
def test_late_records_put_no_answer_before_its_work(story, late_ms):
    story.trip("n3", 0, 1, 17)
    story.trip("n2", 0, 5, 1324.3)
    story.add(1341, "n1", "note", "set", cause=CHAIN, took=1.324, outcome="ok")
    reported(story, 1330, late_ms)
    *_, end, answer, _, why = story.show("--chain", "abc", "--tree")
    assert "n1 set: ok" in end
    assert "c1 has the answer" in answer
    assert why.startswith("waited 1324 ms for n2")


def test_attempts_that_were_lost_to_rivals_count_as_contention(story):
    story.trip("n3", 0, 1, 90)
    story.add(89, "n3", "wait", "disk", chain=0, cause=ROUND, took=0.088)
    story.add(100, "n1", "wait", "contention", cause=CHAIN, took=0.01)
    story.trip("n3", 100, 101, 102, NEXT_ROUND)
    assert story.end(102) == "waited 100 ms for other changes of the same key (contention)"


@pytest.mark.parametrize(
    ("node", "when"), [("n1", "before it read the call,"), ("n3", "around that time")]
)
def test_a_stall_behind_the_wait_for_a_commit_is_named(story, node, when):
    story.add(-2, node, "note", "Stall", chain=0, took=3.0)
    story.add(248, "n1", "wait", "the commit before", took=0.248)
    assert story.end(248) == (
        f"waited 248 ms for the commit before; {when} {node} stalled for 3000 ms or more"
    )

"""The story of made-up traces: which decisions share a line, and which are shown.

A story begins with a heading and a date. Each further line has the time, the duration in seconds if
there is one, the nodes, the actor, and what happened.

`run` returns the exit status, the printed lines and the error output of the command.
"""

import json
import random
from collections import Counter

import pytest

from actors._old_phrases import OLD_VOCABULARY
from actors._views import story
from tests.actors.kit.trace_files import add, log, run, save

MIDNIGHT_S = 1_700_006_400.0  # 2023-11-15


def record(at_s, node, what, peer="", amount=0, *, kind="decision", actor="", chain=0, took=0.0):
    """Return the node and a raw trace record, by default of a decision of its hint queue."""
    path = actor or f"/{node}/hint_queue"
    return node, (0, at_s, kind, path, 0, 0, 0, chain, what, 0, 0.0, took, peer, amount)


def lines_of(entries):
    vocabulary = OLD_VOCABULARY
    return story.gather(story.episodes_in(entries, vocabulary), vocabulary, 1000).episodes


@pytest.fixture
def show(tmp_path, capsys):
    """Return the lines of the story of some records, with single spaces."""

    def lines(*records, flags=()):
        logs = {node: log(node, anchor_s=MIDNIGHT_S, boot_id=0) for node, _ in records}
        for node, each in records:
            logs[node].append(each)
        files = [save(each, tmp_path) for each in logs.values()]
        _, printed, _ = run(capsys, *files, "--story", *flags)
        return [" ".join(line.split()) for line in printed]

    return lines


def test_equal_decisions_share_a_line_until_a_pause(show):
    assert show(
        record(-1, "n2", "keeps hints for", "n3", 1000),
        record(1, "n1", "keeps hints for", "n3", 2),
        record(4, "n2", "keeps hints for", "n3", 3),
        record(10, "n2", "keeps hints for", "n3", 4),
        record(11, "n2", "keeps hints for", "n4", 5),
        flags=["--all"],
    )[1:] == [
        "2023-11-14 UTC",
        "23:59:59.000 5.0 n2,n1 hint_queue keeps hints for n3: 1,005 (1,003 at n2, 2 at n1)",
        "2023-11-15 UTC",
        "00:00:10.000 1.0 n2 hint_queue keeps hints for n3,n4: 9",
    ]


def test_the_last_verdict_on_a_flapping_peer_stands_last(show):
    verdicts = ["suspects", "trusts", "suspects"]
    lines = show(*(record(at, "n1", what, "n3") for at, what in enumerate(verdicts)))
    assert [line.split()[-2] for line in lines[2:]] == verdicts


@pytest.mark.parametrize("seed", range(20))
def test_lines_say_what_the_records_say(seed):
    """No amount is lost, and the verdicts of each node on each peer keep their order."""
    rng = random.Random(seed)
    entries = []
    verdicts = {}
    amounts = Counter()
    for at_s in range(80):
        node, peer = rng.sample(["n1", "n2", "n3"], 2)
        what = rng.choice(["doubts", "trusts", "keeps", "drops"])
        amount = rng.randint(1, 9) if what in {"keeps", "drops"} else 0
        entries.append((at_s / 2, *record(at_s / 2, node, what, peer, amount)))
        amounts[what] += amount
        if not amount:
            verdicts.setdefault((node, peer), []).append(what)
    lines = lines_of(entries)
    assert len(lines) < len(entries)
    for what, amount in amounts.items():
        assert sum(each.amount for each in lines if each.what == what) == amount
    for (node, peer), said in verdicts.items():
        about = [each for each in lines if node in each.nodes and peer in each.peers]
        assert [each.what for each in about if not each.amount] == said


def test_faults_restarts_and_long_stalls_are_shown_and_requests_are_not(show):
    assert show(
        record(1, "net", "", "killed: crash n3", kind="fault", actor="n3", took=2),
        record(2, "net", "Ping", "dropped: cut", kind="fault", actor="n1>n2"),
        record(3, "n1", "Stall", kind="note", actor="/n1", took=0.1),
        record(6, "n1", "Stall", kind="note", actor="/n1", took=2),
        record(6, "n2", "Stall", kind="note", actor="/n2", took=1),
        record(6.1, "n1", "Stall", kind="note", actor="/n1", took=1),
        record(7, "n1", "", kind="restart"),
        record(8, "n1", "asks for a hint for", "n3", chain=7),
    )[2:] == [
        "00:00:01.000 2.0 n3 - is killed (fault: crash n3)",
        "00:00:02.000 n1 - has background messages dropped (fault: cut): 1",
        "00:00:04.000 2.1 n1 - stands still",
        "00:00:05.000 1.0 n2 - stands still",
        "00:00:07.000 n1 hint_queue restarts this actor: 1",
    ]


def test_times_and_a_count_choose_the_lines(show):
    records = [record(60 * minute, "n1", f"step-{minute}") for minute in range(5)]
    span = ["--since", "2023-11-15T00:01", "--until", "2023-11-15T01:03+01:00", "--json"]
    chosen = [json.loads(line)["what"] for line in show(*records, flags=span)]
    assert chosen == ["step-1", "step-2", "step-3"]
    cut, _, _, last = show(*records, flags=["1"])
    assert "omitted" in cut
    assert last.endswith("step-4")


def test_memory_is_bounded(show, monkeypatch):
    monkeypatch.setattr(story, "EPISODES_MAX", 2)
    cut, _, _, *lines = show(*(record(10 * at, "n1", f"step-{at % 3}") for at in range(6)))
    assert "omitted" in cut
    assert [line.split()[-1] for line in lines] == ["step-1", "step-2"]


@pytest.mark.parametrize(
    ("actor", "found"), [("peers", "abc"), ("peers/link-1", "c"), ("/n1/peers", "a"), ("eers", "")]
)
def test_a_name_finds_its_actor_at_all_nodes(show, actor, found):
    lines = show(
        record(1, "n1", "a", actor="/n1/peers"),
        record(2, "n2", "b", actor="/n2/peers"),
        record(3, "n2", "c", actor="/n2/peers/link-1"),
        record(4, "n2", "d", actor="/n2/peers_too"),
        flags=["--actor", actor],
    )
    assert "".join(line[-1] for line in lines[2:]) == found


def test_many_names_are_counted_and_text_cannot_control_a_terminal(show):
    *_, line = show(*(record(1, f"n{at}", "suspects", "\x1b[2J") for at in range(1, 9)))
    assert line.endswith(r"n1,n2,n3,n4,n5 and 3 more hint_queue suspects \x1b[2J")


@pytest.mark.parametrize(
    "flags",
    [
        "--chain 1 --tree --since 2023-11-15",
        "--story --since yesterday",
        "--story --since 2023-11-15 --until 2023-11-14",
        "--story --chain 1",
    ],
)
def test_flags_that_do_not_fit_are_refused(flags, capsys):
    with pytest.raises(SystemExit, match="2"):
        run(capsys, "n1.trace", *flags.split())


def test_each_boot_ends_once_however_many_files_it_has(tmp_path, capsys):
    files = []
    for at, boot_id, kind, actor in [
        (1, 1, "start", "door"), (2, 1, "stop", "door/session"), (3, 2, "stop", "door"),
        (4, 3, "start", "door"),
    ]:  # fmt: skip
        trace = log(boot_id=boot_id, anchor_s=0)
        add(trace, at, kind, f"/n1/{actor}", chain=0)
        (folder := tmp_path / str(at)).mkdir()
        files.insert(0, save(trace, folder))
    rows = [line.split() for line in run(capsys, *files, "--story")[1][1:]]
    assert [(float(row[0]), row[3]) for row in rows] == [
        (2, "disappears"),
        (3, "stops"),
        (4, "trace"),
    ]
    rows = map(json.loads, run(capsys, *files, "--story", "--json")[1])
    assert [row["kind"] for row in rows] == ["disappears", "stops", "trace_ends"]


@pytest.mark.parametrize(
    ("problem", "recovery"),
    [
        ("cannot reach", "reaches"),
        ("hears that clients cannot reach db from", "hears that clients reach db again from"),
    ],
)
@pytest.mark.parametrize("count", [4, 5, 6, 101, 102])
def test_a_flapping_problem_takes_one_line_and_its_end_another(show, problem, recovery, count):
    records = [record(10 * at, "n1", (problem, recovery)[at % 2], "n3") for at in range(count)]
    rows = [json.loads(line) for line in show(*records, flags=["--json"])]
    times = count // 2
    expected = [(problem, 0, 20 * (times - 1), times)]
    expected += [(each[8], each[1], each[1], 1) for _, each in records[2 * times - 1 :]]
    if times < 3:
        expected = [(each[8], each[1], each[1], 1) for _, each in records]
    assert [
        (x["what"], x["since_s"] - MIDNIGHT_S, x["until_s"] - MIDNIGHT_S, x["times"]) for x in rows
    ] == expected


def test_a_kind_has_no_names_or_figures(show):
    kinds = {
        "adopts ring 7 of": "adopts_ring",
        "evicts records, as its memory is full": "evicts_records",
        "hears that clients cannot reach db from": "hears_that_clients_cannot_reach",
        "hears that clients reach db again from": "hears_that_clients_reach",
    }
    lines = show(*(record(9 * at, "n1", what) for at, what in enumerate(kinds)), flags=["--json"])
    assert {row["what"]: row["kind"] for row in map(json.loads, lines)} == kinds


@pytest.mark.parametrize(("is_restarted", "end"), [(False, "exits after a crash"), (True, "stops")])
def test_a_crash_is_not_a_clean_stop(tmp_path, capsys, is_restarted, end):
    trace = log(boot_id=1, anchor_s=0)
    for _, each in (
        record(1, "n1", "ClientBatch", "KeyError", kind="fail", chain=7),
        *[record(1, "n1", "", kind="restart")] * is_restarted,
        record(4, "n1", "", kind="stop", actor="/n1/peers"),
    ):
        trace.append(each)
    _, (_, *lines), _ = run(capsys, save(trace, tmp_path), "--story")
    assert [line.split(None, 3)[3] for line in lines] == [
        "crashes: 1 (KeyError)",
        *["restarts this actor: 1"] * is_restarted,
        end,
    ]


@pytest.mark.parametrize(("lasts_s", "count"), [(1, 0), (3, 2)])
def test_a_brief_complaint_of_clients_blames_no_node(show, lasts_s, count):
    complaint = record(0, "n1", "hears that clients cannot reach n2 from", "host")
    withdrawal = record(lasts_s, "n1", "hears that clients reach n2 again from", "host")
    assert len(show(complaint, withdrawal, flags=["--json"])) == count


def test_a_takeover_is_not_merged_into_the_line_of_the_previous_leader(show):
    records = [record(1, "n3", "leads database 16"), record(4, "n1", "leads database 16")]
    assert [json.loads(line)["nodes"] for line in show(*records, flags=["--json"])] == [
        ["n3"],
        ["n1"],
    ]


@pytest.mark.parametrize("kind", ["decision", "problem"])
@pytest.mark.parametrize(
    ("starts", "expected"),
    [
        ([0, 10], [(0, 1, None), (10, 1, None)]),
        ([0, 188, 200], [(0, 1, None), (188, 1, None), (200, 1, None)]),
        ([0, 10, 20], [(0, 3, 20)]),
        ([0, 200, 400, 600, 1000], [(0, 4, 600), (1000, 1, None)]),
    ],
)
def test_only_frequent_occurrences_share_a_line_that_dates_the_last(show, kind, starts, expected):
    steps = [(0, 0), (5, 5)] if kind == "problem" else [(0, 0)]
    records = [
        record(at + after, "n1", "cannot reach", "n3", kind=kind, took=took)
        for at in starts
        for after, took in steps
    ]
    records.append(record(starts[-1] + 6, "n1", "reaches", "n3"))
    rows = lines_of([(raw[1], node, raw) for node, raw in records])
    assert [(x.since_s, x.times, x.last_since_s) for x in rows[:-1]] == expected
    if starts[-1] == 20:
        assert show(*records)[-2].endswith("00:00:20.000")


def test_a_flapping_suspicion_keeps_the_end_of_a_death(show):
    cycle = ["suspects", "declares alive"]
    verdicts = ["suspects", "declares dead", "declares alive", *cycle * 20]
    records = [record(at, "n1", what, "n3") for at, what in enumerate(verdicts)]
    rows = map(json.loads, show(*records, flags=["--json"]))
    assert [(x["what"], x["since_s"] - MIDNIGHT_S) for x in rows] == [
        ("suspects", 0),
        ("declares dead", 1),
        ("declares alive", 2),
        ("declares alive", 42),
    ]

"""`--slow`: the longest waits, handlings and noted times.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`. `handled` adds the three records of a message, which by default waits 1 ms and takes 2 ms.
"""

import json

from actors._views.slow import Slowest
from tests.actors.kit.trace_files import add, handled, log, run, save


def slow_file(tmp_path):
    trace = log()
    for number, ms in enumerate((3, 9, 1, 7, 5), start=1):
        handled(trace, number, "/n1/a", number, waited=ms / 1000, took=ms / 2000, chain=number)
    add(trace, 9.0, "note", "/n1/a", 0, chain=7, type_name="set", took=0.5, outcome="timeout")
    return save(trace, tmp_path)


def test_the_longest_come_first_with_where_and_why(capsys, tmp_path):
    status, lines, _ = run(capsys, slow_file(tmp_path), "--slow", "2")
    assert status == 0
    assert lines == [
        "longest waits in a mailbox",
        "   ms  since        node  actor    type  id  cause  chain  outcome",
        "9.000  1002.000000  n1    /n1/a.1  Put   2   -      2",
        "7.000  1004.000000  n1    /n1/a.1  Put   4   -      4",
        "",
        "longest handler runs",
        "   ms  since        node  actor    type  id  cause  chain  outcome",
        "4.500  1002.009000  n1    /n1/a.1  Put   2   -      2",
        "3.500  1004.007000  n1    /n1/a.1  Put   4   -      4",
        "",
        "longest durations recorded by the application",
        "     ms  since        node  actor    type  id  cause  chain  outcome",
        "500.000  1008.500000  n1    /n1/a.1  set   -   -      7      timeout",
    ]


def test_json_has_the_sort_the_seconds_and_the_record(capsys, tmp_path):
    _, lines, _ = run(capsys, slow_file(tmp_path), "--slow", "--json")
    rows = [json.loads(line) for line in lines]
    assert [row["slow"] for row in rows] == ["wait"] * 5 + ["handling"] * 5 + ["note"]
    assert (rows[0]["seconds"], rows[0]["chain_id"], rows[0]["waited"]) == (0.009, "2", 0.009)


def test_filters_hold(capsys, tmp_path):
    file = slow_file(tmp_path)
    _, lines, _ = run(capsys, file, "--slow", "--chain", "3")
    assert [line.split()[:1] for line in lines] == [
        ["longest"], ["ms"], ["1.000"], [], ["longest"], ["ms"], ["0.500"],
    ]  # fmt: skip


def test_of_equal_lengths_the_first_are_kept():
    slowest = Slowest(2)
    entries = [(float(n), "n1", n) for n in range(4)]
    for entry in entries:
        slowest.add(1.0, entry)
    assert [entry for _, entry in slowest.longest_first()] == entries[:2]


def test_failed_asks_are_listed_if_no_call_failed(tmp_path, capsys):
    trace = log()
    for at, (kind, outcome) in enumerate(
        [("reply", "ok"), ("reply", "failed"), ("expire", "timeout")]
    ):
        add(trace, at, kind, "/n1/store", outcome=outcome)
    _, (_, *lines), _ = run(capsys, save(trace, tmp_path), "--failed")
    assert [line.split()[-1] for line in lines] == ["timeout", "failed"]

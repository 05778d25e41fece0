"""`--follow`: files that grow, appear late, and are overwritten. Nothing here sleeps.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`.
"""

import gzip
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from actors._trace_files.entries import Filter
from actors._views import follow as follow_view
from actors._views.follow import LAST, follow
from actors.tracing import write_ring
from tests.actors.kit.trace_files import CHAIN, add, log, run

ROOT = Path(__file__).resolve().parents[3]


class Following:
    """A follower whose waits are steps of the test; `step` returns the records that one round
    shows.
    """

    def __init__(self, *paths, **wanted):
        self.complaints = []
        self.waits = []
        self._rounds = follow(
            [str(path) for path in paths],
            Filter(**wanted),
            self.waits.append,
            self.complaints.append,
        )

    def step(self):
        """Return the node and the message id of each record that the next round shows."""
        return [(node, record[5]) for _, node, record in next(self._rounds)]

    def close(self):
        self._rounds.close()


@pytest.fixture
def following():
    made = []

    def make(*paths, **wanted):
        made.append(Following(*paths, **wanted))
        return made[-1]

    yield make
    for each in made:
        each.close()


def write_and_read(trace, path):
    write_ring(trace, path)
    return path.read_bytes()


def add_sends(trace, ids, **more):
    for id_ in ids:
        add(trace, float(id_), "send", "/x/a", id_, **more)


def test_records_are_shown_as_they_are_written_whole(tmp_path, following):
    path = tmp_path / "f"
    one = log()
    add_sends(one, [1])
    first = write_and_read(one, path)
    add_sends(one, [2, 3])
    both = write_and_read(one, tmp_path / "g")
    follower = following(path)
    assert follower.step() == [("n1", 1)]
    assert follower.step() == []
    with path.open("ab") as file:
        file.write(both[len(first) : -4])  # the last record is only half there
        file.flush()
        assert follower.step() == [("n1", 2)]
        file.write(both[-4:])
    assert follower.step() == [("n1", 3)]
    assert follower.complaints == []
    assert set(follower.waits) == {follow_view.ROUND_S}


def test_several_files_are_merged_and_filtered(tmp_path, following):
    one, two = log("n1"), log("n2", prefix=2)
    add_sends(one, [1, 4])
    add_sends(two, [2, 3])
    add_sends(two, [5], chain=7)
    write_ring(one, tmp_path / "1")
    write_ring(two, tmp_path / "2")
    assert following(tmp_path / "1", tmp_path / "2", chain=CHAIN).step() == [
        ("n1", 1), ("n2", 2), ("n2", 3), ("n1", 4),
    ]  # fmt: skip
    assert following(tmp_path / "1", tmp_path / "2", node="n2", type="Put").step() == [
        ("n2", 2), ("n2", 3), ("n2", 5),
    ]  # fmt: skip


def test_only_the_last_of_what_was_there_is_shown(tmp_path, following):
    trace = log()
    add_sends(trace, range(1, 51))
    write_ring(trace, tmp_path / "f")
    assert following(tmp_path / "f").step() == [("n1", id_) for id_ in range(51 - LAST, 51)]


def test_a_file_that_comes_late_is_shown_from_its_start(tmp_path, following):
    path = tmp_path / "f"
    follower = following(path)
    assert [follower.step() for _ in range(3)] == [[], [], []]
    assert follower.complaints == [f"{path}: does not exist yet; waiting for it"]
    path.touch()
    assert follower.step() == []
    trace = log()
    add_sends(trace, range(1, 51))
    write_ring(trace, path)
    assert follower.step() == [("n1", id_) for id_ in range(1, 51)]


@pytest.mark.parametrize("more", [0, 1, 30])
@pytest.mark.parametrize("how", ["overwritten", "replaced"])
def test_a_node_that_restarts_begins_its_file_anew(tmp_path, following, how, more):
    path = tmp_path / "f"
    old, new = log(boot_id=1), log(boot_id=2)
    add_sends(old, range(1, 11))
    add_sends(new, range(100, 110 + more))
    write_ring(old, path)
    follower = following(path)
    assert len(follower.step()) == 10
    if how == "replaced":
        write_ring(new, tmp_path / "g")
        (tmp_path / "g").replace(path)
    else:
        write_ring(new, path)
    assert follower.step() == [("n1", id_) for id_ in range(100, 110 + more)]
    assert follower.step() == []
    assert follower.complaints == []


def test_records_written_to_a_removed_file_are_still_shown(tmp_path, following):
    path = tmp_path / "f"
    trace = log()
    add_sends(trace, [1])
    first = write_and_read(trace, path)
    add_sends(trace, [2])
    both = write_and_read(trace, tmp_path / "g")
    follower = following(path)
    assert follower.step() == [("n1", 1)]
    with path.open("ab") as file:
        path.unlink()
        file.write(both[len(first) :])
    assert follower.step() == [("n1", 2)]
    assert follower.complaints == []


def test_a_damaged_file_is_told_of_once_and_followed_again_when_begun_anew(tmp_path, following):
    path = tmp_path / "f"
    old, new = log(boot_id=1), log(boot_id=2)
    add_sends(old, [1])
    add_sends(new, [2])
    path.write_bytes(write_and_read(old, path) + b"\xc1")  # msgpack never uses this byte
    follower = following(path, tmp_path)
    assert follower.step() == [("n1", 1)]
    assert [follower.step() for _ in range(2)] == [[], []]
    [bad, directory] = follower.complaints
    assert "f: bad data at byte" in bad
    assert directory == f"{tmp_path}: Is a directory"
    write_ring(new, path)
    assert follower.step() == [("n1", 2)]
    path.write_text("no trace")
    assert [follower.step() for _ in range(2)] == [[], []]
    assert follower.complaints[2:] == [f"{path}: not a trace file"]
    path.write_bytes(gzip.compress(write_and_read(new, path)))
    assert [follower.step() for _ in range(2)] == [[], []]
    assert follower.complaints[3:] == [f"{path}: compressed with gzip; unpack it first"]


def test_a_large_file_does_not_keep_the_others_waiting(tmp_path, following, monkeypatch):
    monkeypatch.setattr(follow_view, "CHUNKS_MAX", 1)
    large, small = log("n1"), log("n2", prefix=2)
    path, other = tmp_path / "1", tmp_path / "2"
    follower = following(path, other)
    assert follower.step() == []
    add_sends(large, range(1, 2001))
    add_sends(small, [5])
    write_ring(large, path)
    write_ring(small, other)
    first = follower.step()
    assert ("n2", 5) in first
    assert len(first) < 2001
    waits = len(follower.waits)
    shown = list(first)
    while len(shown) < 2001:
        shown += follower.step()
    assert len(follower.waits) == waits, "while there is more to read, nothing waits"
    assert len(set(shown)) == 2001


def test_the_command_ends_with_ctrl_c(capsys, tmp_path, monkeypatch):
    trace = log()
    add_sends(trace, [1])
    write_ring(trace, tmp_path / "f")

    def interrupt(_):
        raise KeyboardInterrupt

    monkeypatch.setattr("time.sleep", interrupt)
    status, lines, error = run(capsys, tmp_path / "f", "--follow", "--json")
    assert (status, error) == (130, "")
    assert [json.loads(line)["message_id"] for line in lines] == ["1"]


@pytest.mark.slow
def test_a_real_process_shows_new_records_at_once_and_ends_with_a_signal(tmp_path):
    path = tmp_path / "f"
    process = subprocess.Popen(
        [sys.executable, "-m", "actors", path, "--follow"],
        cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, env={**os.environ},
    )  # fmt: skip
    with process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert "waiting for it" in process.stderr.readline()
        trace = log()
        add_sends(trace, [1])
        write_ring(trace, path)
        assert process.stdout.readline().endswith("id=1 chain=abc\n")
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
        assert process.stderr.read() == ""

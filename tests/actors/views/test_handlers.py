"""The view of handlers, on hand-made traces.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`. `handled` adds the three records of a message, which by default waits 1 ms and takes 2 ms.
"""

import pytest

from tests.actors.kit.trace_files import CHAIN, add, batched, handled, log, run, save

ROUND = 0x77
FLAGS = ("--chain", f"{CHAIN:x}", "--handlers")


def hop(trace, at, kind, subject, peer="", **more):
    """Add a record of which work, the `subject`, a message carries to or from a peer."""
    add(trace, at, kind, "", cause=subject, chain=0, outcome=peer, **more)


def words(lines):
    """Return the lines below the heading, with single spaces."""
    return [" ".join(line.split()) for line in lines[1:]]


def with_a_shared_round(folder, skew_s=0.0):
    """The round takes the key of the chain to n2, and those of other requests to n3."""
    one = log()
    add(one, 0.0, "note", "/n1/store", ROUND, cause=CHAIN, outcome="n2")
    peers = [log("n2", prefix=2, anchor_s=1000.0 + skew_s), log("n3", prefix=3)]
    for peer in peers:
        hop(one, 0.0, "carry", ROUND, peer.node)
        handled(one, 0.0, "/n1/link", one.new_id(), chain=0, waited=0.0)
        hop(peer, 0.006, "read", ROUND, "n1", took=0.001)
        handled(peer, 0.006, f"/{peer.node}/store", peer.new_id(), chain=0, waited=0.003)
        handled(peer, 0.011, f"/{peer.node}/store", peer.new_id(), chain=0)
    return [save(trace, folder) for trace in (*peers, one)]


def test_only_the_handlers_of_the_chain_are_shown_with_their_times(tmp_path, capsys):
    status, lines, _ = run(capsys, *with_a_shared_round(tmp_path), *FLAGS)
    assert status == 0
    assert words(lines) == [
        "0.00 n1 link Put 0.00 2.00 Put for n2",
        "5.00 n2 (reader) Put 0.00 1.00 from n1",
        "9.00 n2 store Put 3.00 2.00 Put from n1",
    ]


def test_a_clock_that_is_behind_does_not_put_an_arrival_before_its_sending(tmp_path, capsys):
    _, lines, _ = run(capsys, *with_a_shared_round(tmp_path, -0.4), *FLAGS)
    assert [line.split()[1] for line in lines[1:]] == ["n1", "n2", "n2"]


@pytest.mark.parametrize(
    ("kind", "ending"), [("drop", "drop: reject"), ("send", "not handled in this trace")]
)
def test_a_message_without_a_handler_is_shown_as_such(kind, ending, tmp_path, capsys):
    trace = log()
    hop(trace, 0.0, "carry", CHAIN)
    add(trace, 0.0, "drop", "/n1/store", 4, chain=0, outcome="drop_old")
    add(trace, 0.0, kind, "/n1/store", 5, chain=0, outcome="reject")
    _, lines, _ = run(capsys, save(trace, tmp_path), *FLAGS)
    assert words(lines) == [f"0.00 n1 store Put Put, {ending}"]


def test_files_without_hops_have_the_handlers_that_made_notes(tmp_path, capsys):
    _, lines, _ = run(capsys, *batched(tmp_path), *FLAGS)
    assert [line.split()[3] for line in lines[1:]] == ["ClientBatch", "PeerBatch", "PeerBatch"]


def test_other_views_leave_hops_out(tmp_path, capsys):
    _, lines, _ = run(capsys, *with_a_shared_round(tmp_path))
    assert {line.split()[2] for line in lines} == {"note", "send", "deliver", "handle"}


def test_a_limit_and_an_unknown_chain_are_reported(tmp_path, capsys, monkeypatch):
    files = with_a_shared_round(tmp_path)
    assert run(capsys, *files, "--handlers", "--chain", "123")[:2] == (1, [])
    monkeypatch.setattr("actors._calls.handlers.RECORDS_MAX", 2)
    assert "only part of it is shown" in run(capsys, *files, *FLAGS)[2]

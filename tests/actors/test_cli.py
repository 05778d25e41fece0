"""`python -m actors`: its output and exit codes.

`run` returns the exit status, the printed lines and the error output of the command. `add` takes a
trace, and the second, kind, actor and message id of a record, which by default is a `Put` of chain
`abc`.
"""

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import msgpack
import pytest

from actors import TraceLog
from actors.__main__ import main
from actors.tracing import write_ring
from tests.actors.kit.trace_files import add, run

ROOT = Path(__file__).resolve().parents[2]


@pytest.fixture
def files(tmp_path):
    """Write trace files of two nodes whose clocks differ by 100 s: n1 sends a batch to n2,
    which answers.
    """
    one = TraceLog("n1", prefix=1, clock=lambda: 0.0, anchor_s=1000.0)
    two = TraceLog("n2", prefix=2, clock=lambda: 0.0, anchor_s=1100.0)
    first, second = one.new_id(), two.new_id()
    add(one, 200.0, "send", "/n1/replicator", first, queue=1, size=100)
    add(one, 200.001, "deliver", "/n1/replicator", first, waited=0.001)
    add(one, 200.003, "handle", "/n1/replicator", first, took=0.002)
    add(one, 200.004, "send", "/n1/other", one.new_id(), chain=5, type_name="Tick")
    add(two, 100.005, "send", "/n2/replicator", second, cause=first)
    add(two, 100.006, "deliver", "/n2/replicator", second, cause=first, waited=0.001)
    add(two, 100.0065, "note", "/n2/replicator", 0, cause=second, type_name="Stored", outcome="ok")
    add(two, 100.007, "handle", "/n2/replicator", second, cause=first, took=0.001)
    paths = [str(tmp_path / name) for name in ("n2.trace", "n1.trace")]
    write_ring(two, paths[0])
    write_ring(one, paths[1])
    return paths


def test_files_are_merged_by_the_wall_clock(capsys, files):
    status, lines, _ = run(capsys, *files)
    assert status == 0
    assert [line.split()[:3] for line in lines] == [
        ["1200.000000", "n1", "send"],
        ["1200.001000", "n1", "deliver"],
        ["1200.003000", "n1", "handle"],
        ["1200.004000", "n1", "send"],
        ["1200.005000", "n2", "send"],
        ["1200.006000", "n2", "deliver"],
        ["1200.006500", "n2", "note"],
        ["1200.007000", "n2", "handle"],
    ]
    assert lines[0] == (
        "1200.000000 n1 send    /n1/replicator.1 Put id=10000000001 chain=abc queue=1 size=100"
    )


@pytest.mark.parametrize(
    ("options", "count"),
    [
        (["--chain", "0xABC"], 7),
        (["--chain", "5"], 1),
        (["--actor", "/n2"], 4),
        (["--actor", "/n2/replicator/"], 4),
        (["--type", "Put", "--node", "n1"], 3),
    ],
)
def test_filters(capsys, files, options, count):
    status, lines, _ = run(capsys, *files, *options)
    assert (status, len(lines)) == (0, count)


@pytest.mark.slow
def test_a_chain_is_found_in_every_form_that_is_shown(capsys, tmp_path):
    trace, chain = TraceLog("n1", prefix=1, clock=lambda: 0.0), 0x4DAC3450_0000004F
    short = 0x10  # found as hexadecimal 10 and as decimal 16
    for at, each in enumerate((chain, short)):
        add(trace, float(at), "note", "/n1/a", each, chain=each)
    write_ring(trace, tmp_path / "f")
    forms = [
        f"{chain:x}",
        f"{chain:#x}",
        f"{chain:X}",
        f"{chain:016x}",
        str(chain),
        f"chain={chain:x}",
    ]
    for form in forms:
        for view in ((), ("--tree",), ("--sequence",), ("--stats",)):
            status, lines, _ = run(capsys, tmp_path / "f", "--chain", form, *view)
            assert status == 0
            assert lines
        _, (line,), _ = run(capsys, tmp_path / "f", "--chain", form)
        assert f"chain={chain:x}" in line
    for form in ("10", "16"):
        _, (line,), _ = run(capsys, tmp_path / "f", "--chain", form)
        assert "chain=10" in line


@pytest.mark.parametrize(
    "wanted",
    [
        ("--chain", "77"),
        ("--actor", "/n2/repl"),
        ("--type", "Get"),
        ("--node", "n3"),
        ("--node", "n1", "--type", "Stored"),
    ],
)
def test_a_filter_that_matches_nothing_is_reported_and_exits_1(capsys, files, tmp_path, wanted):
    chosen = (*wanted, *(() if "--chain" in wanted else ("--chain", "abc")))
    out = tmp_path / "out.json"
    for view in ((), ("--json",), ("--stats",), ("--slow",), ("--tree",), ("--perfetto", out)):
        status, lines, error = run(capsys, *files, *chosen, *view)
        assert (status, lines) == (1, [])
        assert error.count("\n") == 1
        assert f"{wanted[0]} {wanted[1]}" in error
        assert "n1, n2" in error
    assert not out.exists()


def test_a_file_of_a_newer_format_is_refused_by_its_version(capsys, tmp_path):
    header = {"format": "actors-trace", "version": 2, "node": "n1", "boot_id": 1, "anchor_s": 0.0}
    (tmp_path / "f").write_bytes(msgpack.packb(header))
    status, lines, error = run(capsys, tmp_path / "f", "--type", "Put")
    assert (status, lines) == (2, [])
    assert f"{tmp_path}/f: format version 2, but this release reads 1: use the release" in error


def test_the_tree_of_one_request_over_both_nodes(capsys, files):
    status, lines, _ = run(capsys, *files, "--tree", "--chain", "abc")
    assert status == 0
    assert lines == [
        "chain abc at 1200.000000",
        "  +0.000ms n1 /n1/replicator Put id=10000000001 waited=1.000ms took=2.000ms size=100",
        "    +5.000ms n2 /n2/replicator Put id=20000000001 waited=1.000ms took=1.000ms",
        "      +6.500ms n2 /n2/replicator Stored note:ok",
    ]
    _, lines, _ = run(capsys, *files, "--tree", "--chain", "abc", "--json")
    assert [json.loads(line)["depth"] for line in lines] == [0, 1, 2]


def test_a_circle_of_causes_is_shown_and_ends(capsys, tmp_path):
    trace = TraceLog("n1", prefix=0, clock=lambda: 0.0)
    add(trace, 0.0, "send", "/n1/a", 1, cause=2)
    add(trace, 0.0, "send", "/n1/a", 2, cause=1)
    write_ring(trace, tmp_path / "f")
    status, lines, _ = run(capsys, tmp_path / "f", "--tree", "--chain", "abc")
    assert (status, len(lines)) == (0, 3), "a heading, and each message once"


def test_json_is_one_object_a_line_with_hexadecimal_ids(capsys, files):
    _, lines, _ = run(capsys, *files, "--json", "--node", "n2")
    first = json.loads(lines[0])
    assert first["cause_id"] == "10000000001"
    assert first["wall_s"] == 1200.005
    assert {"seq", "kind", "chain_id", "bytes"} <= set(first)


def test_a_bad_file_is_named_and_the_rest_is_shown(capsys, files, tmp_path):
    cut = tmp_path / "cut.trace"
    cut.write_bytes(Path(files[0]).read_bytes()[:-5])
    (tmp_path / "text").write_text("no trace")
    status, lines, error = run(capsys, cut, tmp_path / "text", tmp_path / "missing", files[1])
    assert status == 2
    assert len(lines) == 7, "all eight records but the one that was cut"
    assert "cut.trace: truncated in the middle of the record" in error
    assert "text: not a trace file" in error
    assert "missing: No such file" in error


def test_bad_arguments_are_refused(capsys, files):
    for options, complaint in (
        (["--tree"], "--tree shows one request: select it with --chain ID"),
        (["--sequence"], "--sequence shows one request"),
        (["--chain", "xyz"], "'xyz' is not an id: ids are hexadecimal"),
        (["--tree", "--stats"], "not allowed with"),
        (["--follow", "--slow=3"], "not allowed with"),
        (["--slow=0"], "'0' is not a number from 1 to 100,000"),
        (["--slow=12345678901"], "is not a number"),
        (["--slow=00000019999999"], "is not a number"),
        (["--sequence", "--chain=1", "--json"], "omit --json"),
        (["--perfetto=x", "--json"], "omit --json"),
        ([], "the following arguments are required: TRACE"),
    ):
        with pytest.raises(SystemExit) as caught:
            main(options + (files if options else []))
        assert caught.value.code == 2
        assert complaint in capsys.readouterr().err


@pytest.mark.parametrize("view", ["--slow", "--failed", "--story"])
def test_a_view_with_an_optional_count_may_precede_the_files(capsys, files, view):
    assert run(capsys, view, *files) == run(capsys, view, 20, *files) == run(capsys, *files, view)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs signals")
def test_ctrl_c_during_the_imports_ends_it_without_a_traceback(tmp_path):
    (tmp_path / "msgpack.py").write_text("import signal; signal.raise_signal(signal.SIGINT)")
    ended = subprocess.run(
        [sys.executable, "-m", "actors", "--help"],
        env=os.environ | {"PYTHONPATH": str(tmp_path)},
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
        capture_output=True,
        check=False,
    )
    assert (ended.returncode, ended.stderr) == (130, b"")


def test_names_in_a_file_cannot_give_orders_to_a_terminal(capsys, tmp_path):
    trace = TraceLog("n\x1b[2J", prefix=0, clock=lambda: 0.0)
    add(trace, 0.0, "drop", "/n1/a\nb", 1, type_name="\x07", outcome="tab\t")
    write_ring(trace, tmp_path / "f")
    for view in ((), ("--tree", "--chain", "abc"), ("--stats",), ("--json",)):
        _, lines, _ = run(capsys, tmp_path / "f", *view)
        assert all(line.isprintable() for line in lines), view
        assert len(lines) == (1 if view in {(), ("--json",)} else 2)


def test_an_empty_file_is_no_trace_and_one_without_records_is_one(capsys, tmp_path):
    (tmp_path / "empty").write_bytes(b"")
    write_ring(TraceLog("n1", prefix=0, clock=lambda: 0.0), tmp_path / "bare")
    assert run(capsys, tmp_path / "bare") == (0, [], "")
    status, _, error = run(capsys, tmp_path / "empty", tmp_path / "bare")
    assert (status, error) == (2, f"error: {tmp_path}/empty: not a trace file\n")


def test_a_damaged_file_of_another_node_is_told_of_all_the_same(capsys, files, tmp_path):
    cut = tmp_path / "cut.trace"
    cut.write_bytes(Path(files[0]).read_bytes()[:-5])
    for view in ((), ("--stats",), ("--slow",)):
        status, _, error = run(capsys, cut, files[1], "--node", "n1", *view)
        assert (status, error.count("truncated in the middle")) == (2, 1)


def test_ctrl_c_ends_it_without_a_traceback(capsys, files, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("actors._views.stats.sum_up", interrupt)
    assert run(capsys, *files, "--stats") == (130, [], "")  # 128 + SIGINT


@pytest.mark.slow
def test_a_reader_that_leaves_early_is_no_error(tmp_path):
    trace = TraceLog("n1", prefix=0, clock=lambda: 0.0)
    for _ in range(20_000):
        add(trace, 0.0, "send", "/n1/a", trace.new_id())
    write_ring(trace, tmp_path / "f")
    process = subprocess.Popen(
        [sys.executable, "-m", "actors", tmp_path / "f"],
        cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, env={**os.environ},
    )  # fmt: skip
    assert process.stdout is not None
    assert process.stderr is not None
    process.stdout.readline()
    process.stdout.close()
    assert process.stderr.read() == b""
    process.stderr.close()
    assert process.wait() == 141  # 128 + SIGPIPE


@pytest.mark.parametrize(
    ("called", "shown"),
    [("hypercache trace", "hypercache trace"), ("/lib/actors/__main__.py", "python -m actors")],
)
def test_the_usage_names_the_program_as_it_was_called(capsys, monkeypatch, called, shown):
    monkeypatch.setattr("sys.argv", [called, "n1.trace", "--tree"])
    with pytest.raises(SystemExit):
        main()
    said = capsys.readouterr().err
    assert said.startswith(f"usage: {shown} ")
    assert f"{shown}: error: --tree" in said

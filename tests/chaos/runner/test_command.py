"""The command `run`: output for people and programs, exit codes, and interrupts."""

import json
import shlex
import signal
import socket
import subprocess
import sys
import tempfile
import time
from unittest.mock import patch

import pytest

from chaos.__main__ import EXIT_INTERRUPTED, EXIT_PIPE, main
from chaos._selftest.swarm.kinds import DEFAULT_KINDS
from chaos._selftest.swarm.show import command as swarm_command
from chaos.history.result import Verdict
from chaos.runner.catalogue import built_in
from chaos.runner.command import folded
from chaos.runner.scenario import Scenario, command_of
from chaos.search import command
from tests.chaos.kit.playing import DIFFERS, HOLDS

EXIT_HELD, EXIT_VIOLATED, EXIT_USAGE, EXIT_FAILED = 0, 1, 2, 5

ONE_OF_EACH = """
import contextlib
from cluster.errors import Timeout
NODES = 1
async def scenario(world):
    async with world.client(timeout_s=0.2) as client:
        world.cut("n1", "c1")
        with contextlib.suppress(Timeout):
            await client.set("cart", "tea")
"""


@pytest.mark.slow
def test_the_command_tells_people_what_happened(written, capsys):
    path = written(HOLDS)
    assert main(["run", path, "--seed", "4"]) == EXIT_HELD
    told = capsys.readouterr().out
    assert "mine: HELD" in told
    assert "drop 0.05 of frames n* -> n*" in told
    assert f"again: python -m chaos run {path} --seed 4 --nodes 3" in told


def test_the_command_that_repeats_a_run_can_be_pasted():
    scenario = Scenario("mine", play=None, path="my scenarios/mine.py", nodes=3, options={})
    again = command_of(scenario, 1, 3, {"zone": "a b"})
    assert shlex.split(again)[4:] == [
        "my scenarios/mine.py", "--seed", "1", "--nodes", "3", "--option", "zone=a b"
    ]  # fmt: skip


@pytest.mark.slow
def test_the_command_shows_violations_and_where_to_look(written, capsys, tmp_path):
    assert main(["run", written(DIFFERS), "--trace", str(tmp_path / "kept")]) == EXIT_VIOLATED
    told = capsys.readouterr().out
    assert "VIOLATED convergence of key" in told
    assert "The newest version is of the set by c1 at " in told
    assert told.count("    look: python -m actors ") == 2, "both writes of which replicas are held"
    assert f"traces, log and history: {tmp_path / 'kept'}" in told


@pytest.mark.slow
def test_the_command_writes_json(written, capsys, tmp_path):
    arguments = ["run", written(DIFFERS), "--json", "--trace", str(tmp_path / "kept")]
    assert (
        main([*arguments, "--replication-factor", "3", "--option", "request_timeout_s=1.5"])
        == EXIT_VIOLATED
    )
    plain = json.loads(capsys.readouterr().out)
    assert plain["scenario"] == "mine"
    assert plain["command"].endswith(
        "--nodes 3 --option request_timeout_s=1.5 --option replication_factor=3"
    )


@pytest.mark.slow
def test_the_command_writes_a_report(written, capsys, tmp_path):
    report = tmp_path / "report.html"
    assert main(["run", written(HOLDS), "--report", str(report)]) == EXIT_HELD
    assert "<html" in report.read_text()
    out = capsys.readouterr().out
    assert "HELD" in out
    assert f"\n  report: {report}\n  again: " in out


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["run", "no_such_scenario"], "there is no file no_such_scenario"),
        (["run", "puase"], "did you mean pause? `python -m chaos list` shows the built-in"),
        (["run", "pause", "--trace", "/dev/null/traces"], "/dev/null is a file, not a directory"),
        (["run", "pause", "--processes", "--faults", "1"], "--faults"),
        (["swarm", "--seeds", "1", "--report", "/dev/null/a.html"], "there is no folder /dev/null"),
    ],
)
def test_usage_errors_are_one_line(arguments, words, capsys):
    assert main(arguments) == EXIT_USAGE
    captured = capsys.readouterr()
    assert words in captured.err
    assert captured.err.count("\n") == 1


@pytest.mark.slow
def test_the_list_has_a_summary_for_each_built_in_scenario(capsys):
    assert main(["list"]) == 0
    lines = dict(line.split(maxsplit=1) for line in capsys.readouterr().out.splitlines())
    assert list(lines) == list(built_in())


@pytest.mark.slow
def test_usage_and_replay_name_the_program_as_it_was_called(written, capsys, monkeypatch, tmp_path):
    monkeypatch.setattr(sys, "argv", ["hypercache chaos"])
    with pytest.raises(SystemExit):
        main(["run"])
    assert capsys.readouterr().err.startswith("usage: hypercache chaos run ")
    failing = f"{ONE_OF_EACH}    raise KeyError"
    assert main(["run", written(failing), "--trace", str(tmp_path / "kept")]) == EXIT_FAILED
    out = capsys.readouterr().out
    assert "\n    look: hypercache trace " in out
    assert "\n  again: hypercache chaos run " in out
    assert swarm_command(7, DEFAULT_KINDS) == "hypercache chaos swarm --from 7 --seeds 1"


@pytest.mark.slow
def test_one_node_operation_or_fault_is_named_in_the_singular(written, capsys):
    assert main(["run", written(ONE_OF_EACH)]) == EXIT_HELD
    out = capsys.readouterr().out
    assert ", 1 node, " in out
    assert "\n  1 operation: 1 unknown (1 set)\n  ports checked: websocket\n  1 fault\n" in out


@pytest.mark.slow
def test_a_run_without_any_success_says_that_nothing_was_compared(written, capsys):
    main(["run", written(ONE_OF_EACH)])
    assert "none of their operations succeeded" in capsys.readouterr().out


def test_an_unwritable_output_path_is_reported_before_the_run(written, tmp_path, capsys):
    (tmp_path / "file").touch()
    assert main(["run", written(HOLDS), "--trace", str(tmp_path / "file")]) == EXIT_USAGE
    assert (
        main(["run", written(HOLDS), "--report", str(tmp_path / "no" / "report.html")])
        == EXIT_USAGE
    )
    captured = capsys.readouterr()
    assert "is a file" in captured.err
    assert "there is no folder" in captured.err
    assert main(["run", written(HOLDS), "--report", str(tmp_path)]) == EXIT_USAGE
    assert "is a folder; name a file" in capsys.readouterr().err
    assert not captured.out


def test_a_file_system_for_reading_only_is_noticed_before_the_run(written, tmp_path, capsys):
    with patch("tempfile.TemporaryFile", side_effect=OSError(30, "Read-only file system")):
        assert main(["run", written(HOLDS), "--trace", str(tmp_path / "new")]) == EXIT_USAGE
        assert (
            main(["run", written(HOLDS), "--report", str(tmp_path / "report.html")]) == EXIT_USAGE
        )
    traces, report = capsys.readouterr().err.splitlines()
    assert traces == f"chaos: --trace: cannot write {tmp_path}/new: Read-only file system"
    assert report == f"chaos: --report: cannot write {tmp_path}/report.html: Read-only file system"


@pytest.mark.process
@pytest.mark.parametrize(
    "arguments", [["run", "SCENARIO", "--json"], ["swarm", "--from", "0", "--seeds", "1", "--plan"]]
)
def test_a_reader_that_leaves_is_no_error(written, arguments):
    arguments = [written(HOLDS) if each == "SCENARIO" else each for each in arguments]
    line = [sys.executable, "-m", "chaos", *arguments]
    with subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdout.close()  # long before there is anything to read
        assert process.stderr.read() == b""
    assert process.returncode == EXIT_PIPE


@pytest.mark.slow
def test_the_output_reports_skipped_checks(written, capsys):
    text = """
NODES = 5
async def scenario(world):
    async with world.client() as client:
        for number in range(20):
            await client.set(f"k{number}", client.new_value(), level="ALL")
    await world.crash("n1")
    await world.settle(timeout=5, idle_s=0)
"""
    assert main(["run", written(text)]) == EXIT_HELD
    assert "\n  not looked at: " in capsys.readouterr().out


@pytest.mark.slow
def test_text_of_users_stays_on_its_line_and_steers_no_terminal(written, capsys):
    text = HOLDS.replace("world.heal()", 'raise ValueError("[red]a\\x1b[2Jb")')
    assert text != HOLDS
    assert main(["run", written(text)]) == EXIT_FAILED
    assert r"ValueError: [red]a\e[2Jb" in capsys.readouterr().out


@pytest.mark.slow
def test_a_report_that_fails_after_the_run_does_not_take_its_verdict_along(written, capsys):
    full = OSError(28, "No space left on device", "report.html")
    with patch("chaos.report.page.write", side_effect=full):
        assert main(["run", written(HOLDS), "--report", "report.html"]) == EXIT_USAGE
    told = capsys.readouterr()
    assert "mine: HELD" in told.out
    assert told.err == "chaos: [Errno 28] No space left on device: 'report.html'\n"


def test_options_of_the_line_that_make_no_sense_end_with_code_2(capsys):
    with pytest.raises(SystemExit) as caught:
        main(["run", "pause", "--option", "colour"])
    assert caught.value.code == 2
    assert "NAME=VALUE" in capsys.readouterr().err


@pytest.mark.slow
def test_a_run_in_which_nothing_was_asked_for_does_not_hold(written, capsys):
    assert (
        main(["run", written("async def scenario(world):\n    await world.crash('n1')\n")])
        == EXIT_USAGE
    )
    assert "\n  nothing was tested: no client did anything" in capsys.readouterr().out


@pytest.mark.slow
def test_without_settle_it_is_said_what_that_leaves_out(written, capsys):
    words = "\n  not looked at: final reads, convergence, idle silence (no `world.settle()`)\n"
    text = HOLDS.replace("await world.settle(timeout=20, idle_s=5)", "pass")
    assert main(["run", written(text)]) == EXIT_HELD
    assert words in capsys.readouterr().out
    assert main(["run", written(HOLDS)]) == EXIT_HELD
    assert words not in capsys.readouterr().out


@pytest.mark.slow
def test_a_name_that_nobody_has_ends_the_run_with_trace_and_seed_kept(
    written, capsys, tmp_path, monkeypatch
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    path = written(HOLDS.replace("world.heal()", "await world.crash('n9')"))
    assert main(["run", path, "--seed", "7"]) == EXIT_USAGE
    out = capsys.readouterr().out
    (kept,) = tmp_path.glob("chaos-mine-seed7-*")
    assert "UnknownName: unknown node 'n9'; choose from n1, n2, n3\n" in out
    assert f"\n  traces, log and history: {kept}\n" in out
    assert out.endswith(f"\n  again: python -m chaos run {path} --seed 7 --nodes 3\n")
    assert len(list(kept.glob("n*.trace"))) == 3


@pytest.mark.parametrize("arguments", [["--nodes=-1"], ["--option", "replication_factor=abc"]])
def test_a_usage_error_before_there_are_nodes_leaves_no_folder(
    written, arguments, capsys, tmp_path, monkeypatch
):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    (tmp_path / "temporary").mkdir()
    path = written("async def scenario(world):\n    world.explode('n1')\n")
    assert main(["run", path, *arguments]) == EXIT_USAGE
    assert "mine: USAGE" in capsys.readouterr().out
    assert not list((tmp_path / "temporary").iterdir())


def test_the_help_of_run_tells_the_exit_codes(capsys):
    with pytest.raises(SystemExit):
        main(["run", "--help"])
    words = " ".join(capsys.readouterr().out.split())
    for each in Verdict:
        assert f"{each.exit_code} " in words.partition("Exit codes: ")[2]
    assert f"{EXIT_INTERRUPTED} interrupted" in words


def test_tasks_that_wait_are_told_once_each_with_the_scenario_first():
    waiting = [f"  /n{node}/a-{task} waits at a.py:1 in a" for node in (1, 2) for task in (1, 2)]
    others = [f"  {chr(ord('a') + number)} waits at b.py:1 in b" for number in range(26)]
    own = "  actors.testing._virtual._guarded waits at client.py:9 in get"
    first, second, third, *rest = folded("\n".join(["Stuck:", *waiting, own, *others]), "mine")
    assert first == "Stuck:"
    assert second == "  the scenario waits at client.py:9 in get"
    assert third == "  /n*/a-* waits at a.py:1 in a (x 4)"
    assert len(rest) == 18, "17 of the 26 other places, and a line that counts the rest"
    assert rest[-1] == "  ... and 9 more places"
    assert folded("", "mine") == []
    assert folded("one\ntwo", "mine") == ["one", "two"]


ENDLESS = """
import sys
async def scenario(world):
    async with world.workload(clients=2, keys=3, rate=20):
        print("begun", flush=True)
        while True:
            {step}
"""


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.parametrize("delay_s", [0.0, 0.05, 0.3])
@pytest.mark.parametrize("step", ["await world.sleep(1)", "pass"])
def test_an_interrupt_ends_a_run_at_once(written, step, delay_s):
    line = [sys.executable, "-m", "chaos", "run", written(ENDLESS.format(step=step))]
    with subprocess.Popen(
        line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout.readline() == "begun\n"
        time.sleep(delay_s)  # of a real process: anywhere in its work
        process.send_signal(signal.SIGINT)
        told = process.communicate(timeout=60)
    assert told == ("", "chaos: interrupted\n")
    assert process.returncode == EXIT_INTERRUPTED


@pytest.mark.process
@pytest.mark.parametrize(
    ("flags", "number"),
    [
        ((), signal.SIGINT),
        pytest.param((), signal.SIGTERM, marks=pytest.mark.nightly),
        pytest.param(("--processes",), signal.SIGINT, marks=pytest.mark.nightly),
        pytest.param(("--processes", "--seeds", "2"), signal.SIGTERM, marks=pytest.mark.nightly),
    ],
)
def test_an_interrupted_run_keeps_the_files_that_were_asked_for(written, tmp_path, flags, number):
    scenario, kept = written(ENDLESS.format(step="await world.sleep(1)")), tmp_path / "kept"
    line = [sys.executable, "-m", "chaos", "run", scenario, "--nodes", "1", *flags]
    line += ["--trace", kept, "--report", tmp_path / "report.html"]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "begun\n"
        process.send_signal(number)
        process.communicate(timeout=60)
    assert process.returncode == EXIT_INTERRUPTED
    assert json.loads((kept / "run.json").read_text())["verdict"] == "interrupted"
    assert any(kept.glob("n1*.trace"))
    assert (tmp_path / "report.html").exists()
    assert not any(tmp_path.glob("hypercache-chaos-*"))


@pytest.mark.parametrize(
    "flags",
    [
        ("--token", "secret"),
        ("--target", "127.0.0.1:1", "--processes"),
        ("--target", "127.0.0.1:1", "--nodes", "3"),
        ("--target", "127.0.0.1:1", "--faults", "outlast:c1:21ff2d40"),
    ],
)
def test_options_that_do_not_fit_existing_nodes_are_refused_first(written, flags):
    with patch.object(command, "load", side_effect=AssertionError("the run has begun")):
        assert main(["run", written(HOLDS), *flags]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("variable", ["HYPERCACHE_TARGET", "HYPERCACHE_URL"])
def test_a_variable_alone_selects_no_existing_nodes(written, monkeypatch, variable):
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        scheme = "hypercache://" * (variable == "HYPERCACHE_URL")
        monkeypatch.setenv(variable, f"{scheme}127.0.0.1:{held.getsockname()[1]}")
        assert main(["run", written(HOLDS)]) == 0


@pytest.mark.parametrize(
    "error", [KeyboardInterrupt(), BaseExceptionGroup("", [ValueError(), KeyboardInterrupt()])]
)
def test_an_interrupt_in_any_wrapping_is_one_line(written, capsys, error):
    with patch.object(command, "load", side_effect=error):
        assert main(["run", written(HOLDS)]) == EXIT_INTERRUPTED
    assert capsys.readouterr().err == "chaos: interrupted\n"

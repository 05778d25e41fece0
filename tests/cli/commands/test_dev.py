"""`hypercache dev`: its options, its output, and restarts of its nodes."""

import shlex
import shutil
import socket
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest
from rich.console import Console
from rich.live import Live

from cluster.cli.commands.dev import (
    RESP_OFFSET,
    _introduce,
    _print_above,
    _table,
    attend,
    check_kept,
    check_options,
    pick_resp,
    start_line,
)
from cluster.cli.main import parse_line
from cluster.errors import ConfigError
from cluster.launch import NodeProcess
from cluster.net.tls.files import TlsFiles
from cluster.node import EXIT_UNSAVED


def test_a_node_that_is_started_again_by_hand_gets_the_same_options_and_its_own_directory():
    """Otherwise its data would be out of date at the next start of the cluster."""
    node = NodeProcess("n2", (), Path(), Path(), print, ws="127.0.0.1:7947")
    line = start_line(node, ("--data-dir", "/data/{node}", "--memory-max", "64MiB"))
    assert line.endswith(
        "node --node-id n2 --bind 127.0.0.1:7947 --http off --data-dir /data/n2 --memory-max 64MiB"
    )


def test_the_printed_command_can_be_pasted_if_the_program_runs_as_a_module(monkeypatch):
    node = NodeProcess("n2", (), Path(), Path(), print, ws="127.0.0.1:7947")
    monkeypatch.setattr(shutil, "which", lambda _: None)
    monkeypatch.setattr(sys, "argv", ["/a b/cluster/__main__.py", "dev"])
    monkeypatch.setattr(sys, "executable", "/a b/python")
    assert start_line(node, ()).startswith("'/a b/python' -m cluster node --node-id n2 ")


def introduction(capsys, files):
    node = SimpleNamespace(id="n1", ws="127.0.0.1:7946", http="127.0.0.1:8946", pid=4711)
    node.resp, node.resp_ordered = "127.0.0.1:9946", "127.0.0.1:10946"
    _introduce(SimpleNamespace(nodes=[node], log_dir="logs"), files, None, "", "")
    return capsys.readouterr().out.splitlines()


def test_redirected_output_has_the_process_ids(capsys):
    assert "Process ids: n1 4711" in introduction(capsys, TlsFiles())


def test_redis_clients_are_offered_the_ordered_port_first(capsys):
    first, second = (each for each in introduction(capsys, TlsFiles()) if "redis://" in each)
    assert "ordered port" in first
    assert "redis://127.0.0.1:10946" in first
    assert "cache port" in second
    assert "redis://127.0.0.1:9946" in second


def test_the_first_commands_can_be_pasted_if_the_temporary_folder_has_a_blank(capsys):
    lines = introduction(capsys, TlsFiles(cert="n.pem", key="n.key", ca="/a b/ca.pem"))
    [status] = (each for each in lines if " status" in each)
    assert shlex.split(status)[-2:] == ["--tls-ca", "/a b/ca.pem"]


def test_words_after_two_dashes_are_options_of_all_nodes():
    parsed = parse_line(["dev", "--nodes", "1", "--", "--memory-max", "64MiB", "--no-hints"])
    assert parsed.options == ["--memory-max", "64MiB", "--no-hints"]
    check_options(parsed.options)
    assert parse_line(["dev"]).options == []


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (["--bind=:1"], "--bind cannot be set for all nodes: use --base-port"),
        (["--memory-max", "much"], "--memory-max"),
        (["3"], "takes options only, not '3'"),
    ],
)
def test_options_that_nodes_cannot_have_are_refused_before_any_starts(options, message):
    with pytest.raises(ConfigError, match=message):
        check_options(options)


def test_an_option_of_the_nodes_belongs_after_two_dashes():
    with pytest.raises(ConfigError) as refused:
        parse_line(["dev", "--memory-max", "64MiB"])
    assert str(refused.value) == (
        "dev: there is no option --memory-max; write node options after --, as in: -- --memory-max"
    )


def test_kept_data_needs_at_least_as_many_nodes_as_before(tmp_path):
    assert check_kept(str(tmp_path / "new"), 2) == str(tmp_path / "new")
    for node in ("n1", "n2", "n3"):
        (tmp_path / node).mkdir()
        (tmp_path / node / "journal-0000000001").touch()
        (tmp_path / node / "journal-0000000002").touch()
        assert check_kept(str(tmp_path), 3) == str(tmp_path)  # also after an interrupted start
    with pytest.raises(ConfigError, match="has the data of 3 nodes: use --nodes 3, or another"):
        check_kept(str(tmp_path), 2)


def test_clients_of_redis_are_served_if_possible_and_else_the_reason_is_told(monkeypatch):
    assert pick_resp(2, 0, is_required=False) == (["127.0.0.1:0"] * 2, "")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        base_port = taken.getsockname()[1] - RESP_OFFSET
        addresses, why = pick_resp(1, base_port, is_required=False)
        assert not addresses
        assert "is taken" in why
        with pytest.raises(ConfigError, match="is taken"):
            pick_resp(1, base_port, is_required=True)
    monkeypatch.setitem(sys.modules, "hiredis", None)
    assert "pip install hiredis" in pick_resp(1, 0, is_required=False)[1]


class Node(NodeProcess):
    """A node that ends with these exit codes, one after the other."""

    def __init__(self, *codes):
        super().__init__("n1", (), Path(), Path(), print, ws="127.0.0.1:7946")
        self.codes = list(codes)
        self.starts = 1

    @property
    def pid(self):
        return 100 + self.starts

    async def wait(self):
        return self.codes.pop(0)

    async def restart(self):
        self.starts += 1


@pytest.mark.parametrize(("restarts", "starts"), [(True, 3), (False, 1)])
async def test_a_killed_node_is_started_again_if_asked_until_it_stops_cleanly(
    restarts, starts, autojump_clock
):
    node, said = Node(-9, 1, 0), []
    await attend(node, (), said.append, restarts=restarts)
    assert node.starts == starts
    assert "to start it again, in another terminal" in said[-1]
    assert said[1::2] == [f"node n1 now has the process id {102 + n}" for n in range(starts - 1)]


async def test_a_node_that_was_stopped_with_unsaved_changes_stays_down(autojump_clock):
    node, said = Node(EXIT_UNSAVED, 0), []
    await attend(node, (), said.append, restarts=True)
    assert node.starts == 1
    assert said[0].startswith("node n1: the last changes could not be written")


def test_a_line_above_the_table_stays_text_and_the_table_keeps_its_colours():
    console = Console(force_terminal=True, force_interactive=True)
    table = _table([["n1", "", "", "", "[green]ready[/green]"]])
    with console.capture() as shown, Live(table, console=console, auto_refresh=False):
        _print_above(console)("--data-dir [red]")
    assert "--data-dir [red]" in shown.get()
    assert "ready" in shown.get()
    assert "[green]" not in shown.get()

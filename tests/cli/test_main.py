"""The command as a whole: usage errors, programs, and ports in use."""

import errno
import socket
import sys

import pytest

from cluster.cli import foreign_commands
from cluster.cli import main as cli
from cluster.cli.commands.dev import pick_binds
from cluster.cli.main import parse_line
from cluster.cli.shell import ClientOptions
from cluster.errors import ConfigError
from cluster.parsing.option_table import resolve

NO_DURATIONS = ("-1", "soon", "nan", "inf", "1w")


@pytest.fixture(autouse=True)
def no_variables(monkeypatch):
    monkeypatch.setattr(cli.os, "environ", {})


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ([], "COMMAND"),
        (["fly"], "there is no command 'fly'; hypercache --help lists all commands"),
        (["gte", "k"], "did you mean get?"),
        (["GET", "k"], "did you mean get?"),
        (["PING"], "there is no command 'PING'; use hypercache status"),
        (["flushall"], "use hypercache clear --all"),
        (["get", "k", "--port", "7947"], "there is no option --port; use --target HOST:PORT"),
        (["-p", "7947", "get", "k"], "there is no option -p; use --target HOST:PORT"),
        (["dev", "--port=7000"], "there is no option --port; use --base-port PORT"),
        (["clear", "user:"], "not 'user:'; write --prefix TEXT, or --all"),
        (["hget", "k", "f"], "a key holds one value: see get, set, and replace --expected"),
        (["get", "k", "more"], "get: 'more' is an unexpected argument (try hypercache get --help)"),
        (["set", "k", "two", "words"], "set: 'words' is an unexpected argument; quote a value "),
        (["set", "k", "v", "EX", "60"], "--ttl 60s lets the key expire"),
        (["keys", "user:*"], "keys: takes options only, not 'user:*'; to list keys that match a "),
        (["get", "k", "--jsno"], "there is no option --jsno; is it --json?"),
        (["status", "n1"], "status: takes options only, not 'n1'"),
        (
            ["get", "-k"],
            "there is no option -k; write a string that begins with a minus after --",
        ),
        (["get"], "KEY"),
        (["get", "k", "--fast"], "--fast"),
        (["get", "k", "--target", "nowhere:"], "--target: 'nowhere:' is not an address"),
        (["get", "k", "--target", "ws://h:5/x"], "write host:port, as in h:5"),
        (["get", "k", "--target", "http://h:8946"], "use the --bind port, not the HTTP port"),
        (["get", "k", "--target", "a!b"], "'a!b'"),
        (["get", "k", "--timeout", "0"], "--timeout"),
        (["get", "k", "--timeout", "2h"], "--timeout"),
        (["get", "k", "--consistency", "most"], "--consistency"),
        (["touch", "k"], "--ttl"),
        (["touch", "k", "--ttl", "never"], "--ttl: 'never' is not "),
        (["expire", "k"], "--ttl"),
        (["expire", "k", "--ttl", "0"], "--ttl: '0' is not a positive duration"),
        (
            ["set", "k", "v", "--ttl", "0"],
            "--ttl: '0' is not a positive duration; write 60, 60s or 5m",
        ),
        *((["set", "k", "v", f"--ttl={no}"], f"--ttl: '{no}' is not ") for no in NO_DURATIONS),
        *((["keys", f"--limit={no}"], f"--limit: '{no}' is ") for no in ("0", "x", "-1")),
        (["incr", "k", "many"], "AMOUNT"),
        (["--json", "node"], "node: write its options after the name"),
        (["--target", "a:1", "dev"], "dev: takes no --target"),
        (["incr", "k", "--consistency", "ONE"], "incr: takes no --consistency: it always has"),
        (["--consistency", "ONE", "add", "k", "v"], "add: takes no --consistency"),
        (["replace", "k", "v", "--consistency", "ALL"], "always has level LINEARIZABLE"),
        (["status", "--consistency", "ALL"], "status: takes no --consistency: it queries each"),
        (["dev", "--nodes", "0"], "--nodes"),
        (["dev", "--nodes", "17"], "--nodes"),
        (["dev", "--base-port", "65000"], "--base-port"),
    ],
)
def test_usage_errors_are_one_line_and_exit_2(arguments, part, capsys):
    assert cli.main(arguments) == 2
    err = capsys.readouterr().err
    assert err.startswith("hypercache: ")
    assert err.count("\n") == 1
    assert part in err


@pytest.mark.parametrize("command", ["add", "replace", "incr", "status", "doctor", "sync"])
def test_a_level_is_offered_only_where_it_counts(command, capsys):
    for name, offered in ((command, False), ("get", True)):
        with pytest.raises(SystemExit):
            cli.main([name, "--help"])
        assert ("--consistency" in capsys.readouterr().out) is offered


def test_an_unknown_variable(monkeypatch, capsys):
    monkeypatch.setattr(cli.os, "environ", {"HYPERCACHE_TARGETS": "a:1"})
    assert cli.main(["status"]) == 2
    assert "HYPERCACHE_TARGETS" in capsys.readouterr().err


@pytest.mark.slow
def test_a_command_exits_3_when_the_connection_is_refused(capsys):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        target = f"127.0.0.1:{closed.getsockname()[1]}"
        for command in (["get", "k"], ["status"]):
            assert cli.main([*command, "--target", target, "--timeout", "500ms"]) == 3
            assert target in capsys.readouterr().err


def test_a_program_gets_its_name_and_the_rest_of_the_line(tmp_path, monkeypatch, capsys):
    (tmp_path / "echoing.py").write_text("import sys\nprint(__name__, sys.argv)\nsys.exit(5)\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setitem(cli.PROGRAMS, "echo", "echoing")
    monkeypatch.setattr(cli.sys, "argv", ["x"])
    with pytest.raises(SystemExit) as ended:
        cli.main(["echo", "--help", "-x"])
    assert ended.value.code == 5
    assert capsys.readouterr().out == "__main__ ['hypercache echo', '--help', '-x']\n"


@pytest.mark.parametrize("arguments", [["get", "--help"], ["help", "get"], ["get", "k", "-h"]])
def test_help_of_a_command(arguments, capsys):
    with pytest.raises(SystemExit) as ended:
        cli.main(arguments)
    assert ended.value.code == 0
    text = capsys.readouterr().out
    assert text.startswith("usage: hypercache get ")
    assert "KEY" in text
    assert "--timeout" in text


@pytest.mark.parametrize("command", [name for names in cli.MODULES.values() for name in names])
def test_every_command_has_help_whatever_it_requires(command, capsys):
    for arguments in ([command, "--help"], ["help", command], [command, "-h"]):
        with pytest.raises(SystemExit) as ended:
            cli.main(arguments)
        assert ended.value.code == 0
        assert capsys.readouterr().out.startswith(f"usage: hypercache {command} ")


def test_every_command_is_declared_where_it_is_looked_for():
    for module, names in cli.MODULES.items():
        assert list(cli.declared_commands([module])) == list(names)


def test_commands_known_elsewhere_lead_to_those_that_there_are():
    known = [*cli.PROGRAMS, *(name for names in cli.MODULES.values() for name in names)]
    for here, names in foreign_commands._SAME.items():
        assert here.split()[0] in (*known, "--version")
        assert not set(names.split()) & {*known}, "a command that is here needs no hint"


def test_help_lists_every_command(capsys):
    with pytest.raises(SystemExit) as ended:
        cli.main(["help"])
    assert ended.value.code == 0
    text = capsys.readouterr().out
    for name in [*cli.PROGRAMS, *(name for names in cli.MODULES.values() for name in names)]:
        assert text.count(f"\n    {name} ") == 1, "each command belongs into one of GROUPS"
    starts = ["\nRun nodes:\n    dev ", "\nRead and write keys:\n    get ", "--target HOST:PORT"]
    assert sorted(starts, key=text.index) == starts


def test_ports_of_a_local_cluster():
    assert pick_binds(2, 0) == [("127.0.0.1:0", "127.0.0.1:0")] * 2
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        port = other.getsockname()[1]
        other.listen()
        with pytest.raises(ConfigError, match=f"port {port} is taken") as caught:
            pick_binds(1, port)
    assert "--base-port 0" in str(caught.value)


@pytest.mark.parametrize(
    ("call", "number"), [("bind", errno.EADDRNOTAVAIL), ("connect", errno.ENETUNREACH)]
)
def test_dev_says_in_one_line_that_loopback_is_missing_or_down(call, number, monkeypatch, capsys):
    def fail(*_):
        raise OSError(number, "the reason")

    monkeypatch.setattr(socket.socket, call, fail)
    assert cli.main(["dev", "--base-port", "0"]) == 2
    [line] = capsys.readouterr().err.splitlines()
    assert "cannot use 127.0.0.1: the reason; bring the loopback interface up" in line


def test_a_tilde_is_the_home_directory_for_the_folders_of_dev(monkeypatch):
    monkeypatch.setenv("HOME", "/home/ada")
    parsed = parse_line(["dev", "--keep=~/data", "--log-dir=~"])
    assert (parsed.keep, parsed.log_dir) == ("/home/ada/data", "/home/ada")


def test_a_target_may_be_a_port_or_a_host_alone():
    options = resolve(ClientOptions, {}, {"HYPERCACHE_TARGET": "7947,localhost,[::1]"})
    assert options.targets == ("127.0.0.1:7947", "localhost:7946", "[::1]:7946")


def test_the_help_imports_no_command(monkeypatch):
    prefix = "cluster.cli.commands."
    for module in cli.MODULES:
        monkeypatch.setitem(sys.modules, prefix + module, None)  # importing it now fails
    with pytest.raises(SystemExit) as ended:
        parse_line(["--help"])
    assert ended.value.code == 0

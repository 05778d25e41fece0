"""The node's entry point: exit codes, one-line error messages, and text and JSON logs."""

import contextlib
import errno
import json
import logging
import socket
import sys
import warnings

import pytest
from loguru import logger

from cluster import node
from cluster.assembly import boots
from cluster.assembly.node import Node
from cluster.config import Config
from cluster.errors import ClusterError
from cluster.net.addresses import parse_address
from cluster.net.simulation.faulty_transport import FaultyTransport
from cluster.net.websocket.transport import LinkTransport
from cluster.process.descriptors import ConnectionBudget


@pytest.fixture(autouse=True)
def restored_logging(monkeypatch):
    monkeypatch.setattr(node.os, "environ", {})
    root = logging.getLogger()
    handlers, level = root.handlers[:], root.level
    yield
    logging.captureWarnings(False)
    logging.basicConfig(handlers=handlers, level=level, force=True)
    logger.remove()
    logger.configure(extra={}, patcher=None)
    logger.add(sys.stderr)


def failing(error):
    async def serve(_config):
        raise error

    return serve


def test_a_bad_option_is_one_line_and_exit_2(capfd):
    assert node.main(["--weight", "heavy"]) == 2
    out, err = capfd.readouterr()
    assert (out, err) == ("", "hypercache: --weight: 'heavy' is not a number\n")


@pytest.mark.parametrize(
    ("options", "named"),
    [
        (("--bind", "host:port"), "--bind"),
        (("--virtual-nodes", "1000"), "--virtual-nodes"),
        (("--replication-factor", "0"), "--replication-factor"),
        (("--seed", "host:0"), "--seed"),
        (("--bind", "0.0.0.0:0"), "--advertise"),
        (("--frame-max", "64KiB"), "--frame-max"),
        (("--config", "/no/such/file"), "/no/such/file"),
    ],
)
def test_the_line_names_what_to_mend(options, named, capfd):
    assert node.main(options) == 2
    out, err = capfd.readouterr()
    assert out == ""
    assert len(err.splitlines()) == 1, err
    assert named in err


async def test_only_with_chaos_is_there_a_way_to_break_a_node():
    environment, faults = boots._environment(
        Config(node_id="n1"), ConnectionBudget(clients=7, peers=3)
    )
    assert type(environment.transport) is LinkTransport
    assert faults is None
    environment, faults = boots._environment(Config(node_id="n1", chaos=True), ConnectionBudget())
    assert type(environment.transport) is FaultyTransport
    faults.clock.skew_ms = 1
    assert environment.skew_ms == 1
    for chaos, stutter_actors in ((None, 0), (faults, 1)):
        tree = Node(Config(node_id="n1"), environment, faults=chaos).system.introspect()
        assert str(tree).count("/n1/stutter'") == stutter_actors


def test_the_exit_code_is_that_of_the_node(monkeypatch):
    seen = []

    async def serve(config):
        seen.append(config)
        return 0

    monkeypatch.setattr(node, "serve", serve)
    assert node.main(["--node-id", "n7"]) == 0
    assert seen[0].node_id == "n7"


@pytest.mark.parametrize(
    "error",
    [
        OSError(errno.EADDRINUSE, "cannot listen on a:1: taken"),
        ClusterError("cannot listen on a:1: taken"),
        ExceptionGroup("g", [ExceptionGroup("h", [OSError(98, "cannot listen on a:1: taken")])]),
    ],
)
def test_an_error_that_an_operator_can_fix_prints_one_line_and_exits_1(error, monkeypatch, capfd):
    monkeypatch.setattr(node, "serve", failing(error))
    assert node.main(["--node-id", "n7"]) == 1
    err = capfd.readouterr().err
    assert err.count("\n") == 1
    assert "n7" in err
    assert "cannot listen on a:1: taken" in err
    assert "Traceback" not in err


@pytest.mark.slow
@pytest.mark.parametrize("flags", [["--bind"], ["--http"], ["--bind", "--http", "--resp"]])
def test_one_line_gives_a_free_port_for_each_taken_one(flags, monkeypatch, capfd):
    async def serve(config):
        with contextlib.closing(await boots.Boots.open(config, ConnectionBudget())) as opened:
            await (await opened._new_boot(None)).run()

    monkeypatch.setattr(node, "serve", serve)
    with contextlib.ExitStack() as stack:
        ports = {"--bind": "127.0.0.1:0", "--http": "127.0.0.1:0"}
        for flag in flags:
            taken = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            ports[flag] = f"127.0.0.1:{taken.getsockname()[1]}"
        assert node.main([f"{flag}={address}" for flag, address in ports.items()]) == 1
        [line] = [each for each in capfd.readouterr().err.splitlines() if " ERROR " in each]
        advised = line.rpartition("use: ")[2].split()
        advised_flags, free_addresses = advised[::2], advised[1::2]
        assert advised_flags == flags
        for address in free_addresses:
            stack.enter_context(socket.create_server(parse_address(address)))


def test_a_bug_shows_its_traceback_but_no_values(monkeypatch, capfd):
    async def serve(_config):
        secret = "value of a user"
        raise RuntimeError(f"planted {len(secret)}")

    monkeypatch.setattr(node, "serve", serve)
    assert node.main(["--node-id", "n7"]) == 1
    err = capfd.readouterr().err
    assert "the node failed" in err
    assert "planted 15" in err
    assert "value of a user'" not in err


def test_a_likely_mistake_is_one_warning(monkeypatch, capfd):
    async def serve(_config):
        return 0

    monkeypatch.setattr(node, "serve", serve)
    assert node.main(["--node-id", "n7", "--seed", "node2:7946"]) == 0
    err = capfd.readouterr().err
    assert err.count("\n") == 1
    assert "WARNING n7" in err
    assert "node2:7946 appears to be remote" in err


@pytest.mark.slow
def test_options_that_every_user_can_change_are_refused(monkeypatch, capfd, tmp_path):
    async def serve(_config):
        return 0

    monkeypatch.setattr(node, "serve", serve)
    file = tmp_path / "node.toml"
    file.write_text('node_id = "n7"')
    for mode, code, lines in ((0o644, 0, 0), (0o646, node.EXIT_USAGE, 1)):
        file.chmod(mode)
        assert node.main(["--config", str(file)]) == code
        err = capfd.readouterr().err
        assert err.count("\n") == lines
        assert err.count(f"every user of this machine can change {file}") == lines


def test_text_lines(capsys):
    node.set_up_logging(Config(node_id="n7", log_level="warning"))
    logger.info("not shown")
    logger.bind(op="get").warning("braces {{}} and <tags> in {}", "{x} <red>")
    (line,) = capsys.readouterr().err.splitlines()
    assert " WARNING n7 " in line
    assert line.endswith("braces {} and <tags> in {x} <red> op=get")


def test_text_from_a_peer_cannot_forge_log_lines_or_control_the_terminal(capsys):
    node.set_up_logging(Config(node_id="n7"))
    logger.info("it ended: {}", "bye\n2026-12-18 all is well\x1b[2J\r")
    first, second = capsys.readouterr().err.splitlines()
    assert first.endswith("it ended: bye")
    assert second == r"    2026-12-18 all is well\x1b[2J\r"


def test_json_lines(capsys):
    node.set_up_logging(Config(node_id="n7", log_format="json"))
    logger.bind(op="get").info("hello {}", 5)
    logger.opt(exception=ValueError("planted")).error("failed")
    first, second = map(json.loads, capsys.readouterr().err.splitlines())
    assert first.pop("at").count(":") >= 2
    assert first == {
        "level": "info", "module": __name__, "message": "hello 5", "node": "n7", "op": "get",
    }  # fmt: skip
    assert second["error"] == "ValueError('planted')"
    assert "ValueError: planted" in second["text"]


def test_warnings_of_libraries_are_log_lines_like_all_others(capsys):
    for _ in range(2):
        node.set_up_logging(Config(node_id="n7", log_format="json"))
    actors = logging.getLogger("actors")
    actors.warning("%d records {lost}", 5)
    try:
        raise ValueError("planted")  # noqa: TRY301 - to have a traceback
    except ValueError:
        actors.exception("a hook failed")
    with warnings.catch_warnings():
        warnings.simplefilter("always")
        warnings.warn("old", DeprecationWarning, stacklevel=1)
    out, err = capsys.readouterr()
    first, second, third = map(json.loads, err.splitlines())
    assert out == ""
    assert (first["level"], first["module"], first["node"]) == ("warning", "actors", "n7")
    assert first["message"] == "5 records {lost}"
    assert second["error"] == "ValueError('planted')"
    assert (third["level"], third["module"]) == ("warning", "py.warnings")
    assert "DeprecationWarning: old" in third["message"]

"""A new user starts nodes by hand, and does what the help and the messages say."""

import os
import re
import shlex
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from cluster.client.blocking import connect
from tests.kit.certificates import Office
from tests.kit.ports import free_ports
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

FREE = ("--bind", "127.0.0.1:0", "--http", "off")


def hypercache(*arguments, **more):
    command = [sys.executable, "-m", "cluster", *arguments]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=PATIENCE_S, check=False, **more
    )


@contextmanager
def node(*options):
    """Run a node; its `stdout` has the log, too."""
    command = [sys.executable, "-m", "cluster.node", *options]
    with subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def lines_until(process, part):
    lines = []
    for line in process.stdout:
        lines.append(line.strip())
        if part in line:
            return lines
    pytest.fail(f"the node has ended: {lines}")


def test_the_example_of_the_help_keeps_three_replicas():
    lines = re.findall(
        r"^  hypercache node (.*)", hypercache("node", "--help").stdout, re.MULTILINE
    )
    readme = (Path(__file__).parents[3] / "README.md").read_text()
    assert re.findall(r"^python -m cluster.node (.*)", readme, re.MULTILINE) == lines
    usual = ["7946", "7947", "7948", "8946", "8947", "8948"]
    ports = dict(zip(usual, map(str, free_ports(len(usual))), strict=True))
    with ExitStack() as stack, pytest.MonkeyPatch.context() as patch:
        patch.setenv("HYPERCACHE_BIND", ports["7946"])  # in place of the defaults
        patch.setenv("HYPERCACHE_HTTP", ports["8946"])
        commands = [[ports.get(word, word) for word in line.split()] for line in lines]
        nodes = [stack.enter_context(node(*command)) for command in commands]
        output = [line for each in nodes for line in lines_until(each, "ready node=")]
        with connect(f"127.0.0.1:{ports['7946']}", timeout=PATIENCE_S) as cache:
            ring = cache.control("ring")
    assert [each["copies"] for each in ring["nodes"]] == [1024] * 3, "each has all partitions"
    assert not [line for line in output if "holds no keys" in line]


def test_the_ordered_port_does_not_open_without_a_choice_about_the_disk():
    options = (*FREE, "--resp-ordered", "127.0.0.1:0")
    refused = hypercache("node", *options)
    assert (refused.returncode, refused.stdout) == (2, "")
    with node(*options, refused.stderr.split()[-1]) as started:
        assert "resp_ordered=" in lines_until(started, "listening node=")[-1]


@pytest.mark.nightly
def test_a_node_starts_with_the_ports_that_its_error_gives():
    flags = ["--bind", "--http", "--resp", "--resp-ordered"]
    with ExitStack() as stack:
        options = ["--memory-only"]
        for flag in flags:
            taken = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
            options += [flag, str(taken.getsockname()[1])]
        refused = hypercache("node", *options)
        assert refused.returncode == 1
        advised = refused.stderr.rpartition("use: ")[2].split()
        assert advised[::2] == flags
        with node("--memory-only", *advised) as second:
            lines_until(second, "listening node=")


@pytest.mark.nightly
def test_the_command_in_the_warning_of_an_idle_node_works_with_tls_and_tokens(tmp_path):
    files, auth = Office(tmp_path).files(), tmp_path / "auth.toml"
    token = hypercache(
        "token", "ops", "--scopes", "read,write,admin", "--file", auth
    ).stdout.strip()
    options = (*FREE, "--auth-file", auth, "--tls-ca", files.ca)
    options += ("--tls-cert", files.cert, "--tls-key", files.key)
    with node("--node-id", "n1", *options) as first:
        address = re.search(r"ws=(\S+)", lines_until(first, "listening node=")[-1])[1]
        with node("--node-id", "n2", "--seed", address, *options) as second:
            warning = lines_until(second, "holds no keys")[-1]
            assert "with a token of scope admin in HYPERCACHE_TOKEN" in warning
            command = shlex.split(warning.rpartition(": hypercache ")[2])
            ran = hypercache(*command, env=os.environ | {"HYPERCACHE_TOKEN": token})
    assert ran.returncode == 0, ran.stderr
    assert "done: n2 joins" in ran.stdout


def test_hypercache_trace_is_the_program_for_traces():
    ran = hypercache("trace", "--help")
    assert ran.returncode == 0
    assert "--slow" in ran.stdout


@pytest.mark.nightly
def test_hypercache_chaos_runs_a_scenario_that_imports_from_the_working_directory(tmp_path):
    (tmp_path / "my_shop.py").write_text("ITEM = 'milk'")
    (tmp_path / "checks").mkdir()
    (tmp_path / "checks/cart.py").write_text(
        "from my_shop import ITEM\n"
        "async def scenario(world):\n"
        "    async with world.cache() as cache:\n"
        "        await cache.set('cart', ITEM)\n"
    )
    script = Path(sys.executable).with_name("hypercache")
    command = [script, "chaos", "run", "checks/cart.py"]
    ran = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "cart: HELD" in ran.stdout, ran.stderr

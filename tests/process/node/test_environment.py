"""The environment of a node process: signals, and output without a reader."""

import contextlib
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
import urllib.request

import pytest
import trio

from cluster.client import connect
from cluster.launch import NODE_COMMAND, launch_cluster
from tests.kit.sockets import unix_socket_path
from tests.kit.waiting import until
from tests.process.kit.raw import PATIENCE_S, PATIENT_HTTP

pytestmark = pytest.mark.process

TRACE_BYTES = 100 << 10
WRITES = 400
"""Enough writes for the trace file to reach its limit."""


def started_by(script):
    """Return the command of a shell script that starts a node as `"$@"`."""
    return ("bash", "-c", script, "bash", *NODE_COMMAND)


def metrics(node):
    with urllib.request.urlopen(f"http://{node.http}/metrics", timeout=PATIENCE_S) as reply:
        return reply.read().decode()


@pytest.fixture
def heeded_hangup():
    """Undo the effect of `nohup`, which the started nodes would inherit from these tests."""
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, before)


@pytest.mark.usefixtures("heeded_hangup")
async def test_only_signals_that_mean_the_end_end_a_node(tmp_path):
    with trio.fail_after(PATIENCE_S):
        async with launch_cluster(1, log_dir=tmp_path) as cluster:
            [node] = cluster.nodes
            for number in (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGPIPE):
                os.kill(node.pid, number)
            os.kill(node.pid, signal.SIGTSTP)
            os.kill(node.pid, signal.SIGCONT)
            await until(lambda: "SIGUSR2" in node.log_path.read_text())
            async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
                await cache.set("key", 1)
            os.kill(node.pid, signal.SIGTERM)
            os.kill(node.pid, signal.SIGINT)
            assert await node.wait() == 0
    log = node.log_path.read_text()
    assert log.count("SIGHUP: no file to reload") == 1
    assert log.count("shutting down cleanly") == 1
    assert "Traceback" not in log


async def test_a_service_manager_hears_when_a_node_is_ready_and_when_it_stops(tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, unix_socket_path() as path:
        manager.bind(path)
        manager.settimeout(PATIENCE_S)
        command = ("env", f"NOTIFY_SOCKET={path}", *NODE_COMMAND)
        async with launch_cluster(1, command=command, log_dir=tmp_path):
            while (state := manager.recv(999)).startswith(b"STATUS="):
                pass
            assert state == b"READY=1\nSTATUS="
        assert manager.recv(99) == b"STOPPING=1"


def test_a_service_manager_hears_what_a_node_waits_for():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager, unix_socket_path() as path:
        manager.bind(path)
        manager.settimeout(PATIENCE_S)
        options = ("--bind", "127.0.0.1:0", "--http", "off", "--bootstrap-expect", "3")
        deadline = time.monotonic() + PATIENCE_S
        with subprocess.Popen(["env", f"NOTIFY_SOCKET={path}", *NODE_COMMAND, *options]) as node:
            try:
                while not (state := manager.recv(999)).startswith(b"STATUS=no ring yet"):
                    assert time.monotonic() < deadline, state
            finally:
                node.terminate()


async def test_a_node_whose_output_nobody_takes_serves_and_ends_in_order(tmp_path):
    """Its log goes to a full pipe, and its trace to a file that has reached its limit."""
    pipe = tmp_path / "log"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    writer = os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)
    for size in (1 << 12, 1):
        while True:
            try:
                os.write(writer, b"." * size)
            except BlockingIOError:
                break
    os.close(writer)
    command = started_by(f'ulimit -f 100; exec "$@" 2>"{pipe}"')
    trace = tmp_path / "n1.trace"
    with trio.fail_after(2 * PATIENCE_S):
        async with launch_cluster(
            1, command=command, options=("--trace", str(trace), *PATIENT_HTTP), log_dir=tmp_path
        ) as cluster:
            [node] = cluster.nodes
            async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
                for number in range(WRITES):
                    await cache.set(f"key-{number}", number)
            await until(lambda: "hypercache_dist_trace_failures_total 1" in metrics(node))
            assert trace.stat().st_size == TRACE_BYTES
            text = os.read(reader, 1 << 20)
            os.kill(node.pid, signal.SIGTERM)
            assert await node.wait() == 0
            while more := os.read(reader, 1 << 20):
                text += more
    os.close(reader)
    log = text.decode().lstrip(".")
    assert log.count(f"tracing to {trace} stopped: File too large") == 1
    assert "SIGTERM: shutting down cleanly" in log
    assert "Traceback" not in log


async def test_a_node_that_is_given_little_lets_itself_be_looked_at(tmp_path):
    """It has no standard error, and fewer descriptors than there are connections.

    Of its 48 descriptors, 17 are left for clients. `/metrics` answers although 60 connect.
    """
    command = started_by('ulimit -n 48; exec "$@" 2>&- <&-')
    async with launch_cluster(
        1, command=command, options=PATIENT_HTTP, log_dir=tmp_path
    ) as cluster:
        [node] = cluster.nodes
        host, port = node.ws.split(":")
        with contextlib.ExitStack() as stack:
            for _ in range(60):
                stack.enter_context(socket.create_connection((host, int(port)), PATIENCE_S))
            assert 'connections_max{kind="client"} 17' in await trio.to_thread.run_sync(
                metrics, node
            )
        assert await node.terminate(PATIENCE_S) == 0


@pytest.mark.nightly
@pytest.mark.parametrize("options", [[], ["--tls"]], ids=["plain", "tls"])
async def test_a_local_cluster_that_is_interrupted_twice_leaves_nothing(options):
    command = [sys.executable, "-m", "cluster", "dev", "--base-port", "0", "--nodes", "1", *options]
    with trio.fail_after(2 * PATIENCE_S):
        process = await trio.lowlevel.open_process(
            command, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        said = b""
        while b"Ctrl-C stops it" not in said:
            said += await process.stdout.receive_some()
        assert re.search(rb"Python client: 127.*\nRedis clients, ordered port: rediss?://127", said)
        assert re.search(rb"\nRedis clients, cache port .*: rediss?://127.*\nConsole", said)
        (status_command,) = [
            shlex.split(line) for line in said.decode().splitlines() if " status" in line
        ]
        assert b"ready" in (await trio.run_process(status_command, capture_stdout=True)).stdout
        children = await trio.run_process(
            ["ps", "-o", "pid=", "--ppid", str(process.pid)], capture_stdout=True
        )
        process.send_signal(signal.SIGINT)
        process.send_signal(signal.SIGINT)
        assert await process.stderr.receive_some() == b""
        assert await process.wait() == 0
    pids = [int(each) for each in children.stdout.split()]
    assert len(pids) == 2, "the node, and the process that ends it if the command dies"
    assert ("--tls-ca" in status_command) is bool(options)
    assert not any(os.access(word, os.F_OK) for word in status_command if word.endswith(".pem"))
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


HANGING_LOOKUP = """
import socket
from pathlib import Path
from time import sleep

real = socket.getaddrinfo

def getaddrinfo(host, *rest, **named):
    flags = named.get("flags", rest[4] if len(rest) > 4 else 0)
    if host in ("slow", b"slow") and not flags & socket.AI_NUMERICHOST:
        Path(__file__).with_name("asked").touch()
        sleep(600)
    return real(host, *rest, **named)

socket.getaddrinfo = getaddrinfo
"""


@pytest.mark.nightly
@pytest.mark.parametrize("option", ["--http", "--bind", "--seed"])
async def test_a_node_stops_though_no_name_server_answers(option, tmp_path):
    (tmp_path / "sitecustomize.py").write_text(HANGING_LOOKUP)
    paths = os.pathsep.join(filter(None, [str(tmp_path), os.environ.get("PYTHONPATH")]))
    free = {"--bind": "127.0.0.1:0", "--http": "127.0.0.1:0"}
    command = [
        *NODE_COMMAND,
        *(part for pair in (free | {option: "slow:1"}).items() for part in pair),
    ]
    with trio.fail_after(PATIENCE_S):
        process = await trio.lowlevel.open_process(
            command, env=os.environ | {"PYTHONPATH": paths}, stdout=subprocess.DEVNULL
        )
        await until((tmp_path / "asked").exists)
        process.terminate()
        assert await process.wait() == 0

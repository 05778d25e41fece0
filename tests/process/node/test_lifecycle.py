"""A node process from its first output line to its exit code."""

import itertools
import os
import signal
import socket
import subprocess
import sys

import pytest
import trio
import trio.lowlevel

from cluster.client import connect
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

FREE = ("--bind", "127.0.0.1:0", "--http", "127.0.0.1:0", "--node-id", "n1")


async def run_node(*options):
    """Run a node that is expected to end by itself; return exit code, output and log."""
    kept = {name: text for name, text in os.environ.items() if not name.startswith("HYPERCACHE_")}
    with trio.fail_after(PATIENCE_S):
        ended = await trio.run_process(
            [sys.executable, "-m", "cluster.node", *options],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            env=kept,
        )
    return ended.returncode, ended.stdout.decode(), ended.stderr.decode()


async def test_it_says_where_it_listens_and_when_it_is_ready(shared_cluster):
    for node in shared_cluster.nodes:
        assert node.out_path.read_text().splitlines() == [
            f"listening node={node.id} ws={node.ws} http={node.http}",
            f"ready node={node.id}",
        ]


@pytest.mark.nightly
async def test_it_stops_in_order_while_a_client_writes(local_cluster):
    """The signal is SIGINT; other tests use SIGTERM."""
    first = local_cluster.nodes[0]
    done, unclear, failed = [], [], []

    async def writer(cache, name):
        for turn in range(150):
            key = f"{name}-{turn}"
            try:
                await cache.set(key, turn, ttl=None, timeout=20)
                done.append(key)
            except Timeout:
                unclear.append(key)
            except ClusterError as error:
                failed.append(error)
            await trio.sleep(0.002)

    async with connect(*local_cluster.addresses, timeout=PATIENCE_S) as cache:
        async with trio.open_nursery() as nursery:
            for name in "abcd":
                nursery.start_soon(writer, cache, name)
            await trio.sleep(0.1)
            os.kill(first.pid, signal.SIGINT)
            with trio.fail_after(PATIENCE_S):
                assert await first.wait() == 0
        assert len(done) + len(unclear) + len(failed) == 600
        assert len(unclear) <= 4, "at most what was in flight"
        assert not failed
        found = await cache.get_many(done)
        assert len(found) == len(done)
    assert "SIGINT: shutting down cleanly" in first.log_path.read_text()
    assert "Traceback" not in first.log_path.read_text()


async def test_a_single_node_that_stops_under_load_gives_clear_errors(tmp_path):
    outcomes = []

    async def writer(cache, name):
        for turn in itertools.count():
            try:
                await cache.set(f"{name}-{turn}", turn, ttl=None, timeout=5)
                outcomes.append("done")
            except ClusterError as error:
                outcomes.append(f"{type(error).__name__}: {error}")
                return
            await trio.lowlevel.checkpoint()

    async with launch_cluster(1, log_dir=tmp_path) as cluster:
        [node] = cluster.nodes
        async with (
            connect(node.ws, timeout=PATIENCE_S) as cache,
            trio.open_nursery() as nursery,
        ):
            for name in "abcd":
                nursery.start_soon(writer, cache, name)
            await trio.sleep(0.2)
            assert await node.terminate() == 0
    errors = [each for each in outcomes if each != "done"]
    assert len(errors) == 4
    for error in errors:
        assert error.split(":")[0] in ("Unavailable", "Timeout", "Draining"), error


@pytest.mark.nightly
async def test_before_the_others_are_there_it_is_not_ready_and_ends_by_a_signal_too():
    command = [sys.executable, "-m", "cluster.node", *FREE, "--bootstrap-expect", "3"]
    for number in (signal.SIGTERM, signal.SIGINT):
        process = await trio.lowlevel.open_process(
            command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
        with trio.fail_after(PATIENCE_S):
            printed = ""
            while not printed.endswith("\n"):
                printed += (await process.stdout.receive_some()).decode()
            assert printed.startswith("listening node=n1 ")
            async with connect(printed.split("ws=")[1].split()[0], timeout=PATIENCE_S) as cache:
                status = await cache.control("status")
                assert not status["ready"]
                assert "1 members known, 3 expected" in status["reason"]
                with pytest.raises(Unavailable):
                    await cache.set("key", 1)
            process.send_signal(number)
            assert await process.wait() == 0
            assert await process.stdout.receive_some() == b"", "it never said that it is ready"
        await process.stdout.aclose()


@pytest.mark.nightly
@pytest.mark.parametrize("option", ["--bind", "--http"])
async def test_a_port_that_is_taken_is_one_clear_line_and_exit_code_1(option):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        options = list(FREE)
        options[options.index(option) + 1] = address
        code, out, log = await run_node(*options)
    assert code == 1
    assert "listening" not in out
    lines = [line for line in log.splitlines() if " ERROR " in line or "Traceback" in line]
    assert len(lines) == 1, log
    assert address in lines[0]
    assert "in use" in lines[0]


async def test_a_bad_option_is_one_clear_line_and_exit_code_2():
    code, out, log = await run_node("--frobnicate")
    assert (code, out) == (2, "")
    assert len(log.strip().splitlines()) == 1, log
    assert "--frobnicate" in log

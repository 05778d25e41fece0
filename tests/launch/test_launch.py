"""The launcher, with a script in place of a node: its output is all that the launcher sees."""

import os
import shlex
import signal
import socket
import sys
import textwrap
from pathlib import Path

import pytest
import trio
from loguru import logger

from cluster.cli.commands import dev
from cluster.launch import LaunchError, NodeProcess, launch_cluster
from cluster.net.tls.files import TlsFiles

PATIENCE_S = 30.0

NODE = """
import argparse, signal, socket, sys, threading
parser = argparse.ArgumentParser()
for name in ("--node-id", "--bind", "--http", "--bootstrap-expect", "--mode"):
    parser.add_argument(name)
parser.add_argument("--seed", action="append", default=[])
options = parser.parse_args()
if options.mode == "broken":
    sys.exit("no such option: --frobnicate")
if options.mode == "stubborn":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
else:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
listener = socket.create_server((options.bind.split(":")[0], int(options.bind.split(":")[1])))
ws = "{}:{}".format(*listener.getsockname())
http = "off" if options.http == "off" else "127.0.0.1:1"
print("seeds", *options.seed, flush=True)
print(flush=True)
print("listening node=someone-else ws=1.1.1.1:1 http=off", flush=True)
print(f"listening node={options.node_id} ws={ws} http={http}", flush=True)
print("hello from", options.node_id, file=sys.stderr, flush=True)
if options.mode == "dies-before-ready":
    sys.exit(7)
if options.mode != "never-ready":
    print(f"ready node={options.node_id}", flush=True)
signal.pause()
"""


@pytest.fixture
def command(tmp_path):
    script = tmp_path / "node.py"
    script.write_text(textwrap.dedent(NODE))
    return (sys.executable, "-I", str(script))


def alive(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


@pytest.mark.slow
async def test_nodes_are_up_within_the_block_and_gone_after_it(command, tmp_path):
    async with launch_cluster(3, command=command, log_dir=tmp_path) as cluster:
        assert [node.id for node in cluster.nodes] == ["n1", "n2", "n3"]
        assert all(map(alive, cluster.pids))
        assert len(set(cluster.addresses)) == 3
        assert all(not address.endswith(":0") for address in cluster.addresses)
        assert cluster.node("n2") is cluster.nodes[1]
        assert cluster.nodes[0].http == "127.0.0.1:1"
    assert not any(map(alive, cluster.pids))
    assert not any(node.running for node in cluster.nodes)


@pytest.mark.slow
async def test_the_first_node_is_the_seed_of_the_others(command, tmp_path):
    async with launch_cluster(3, command=command, log_dir=tmp_path) as cluster:
        first = cluster.addresses[0]
    printed = [(tmp_path / f"n{n}.out").read_text().splitlines()[0] for n in (1, 2, 3)]
    assert printed == ["seeds", f"seeds {first}", f"seeds {first}"]


@pytest.mark.slow
async def test_output_is_kept_in_files(command, tmp_path):
    async with launch_cluster(1, command=command, log_dir=tmp_path / "logs") as cluster:
        [node] = cluster.nodes
        assert "ready node=n1" in node.log_tail()
    assert (tmp_path / "logs" / "n1.log").read_text() == "hello from n1\n"


@pytest.mark.slow
async def test_a_directory_of_its_own_goes_with_the_block(command):
    async with launch_cluster(1, command=command) as cluster:
        assert cluster.log_dir.is_dir()
    assert not cluster.log_dir.exists()


async def test_a_directory_that_cannot_be_made_is_told(command, tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(LaunchError, match=r"cannot keep logs in .*file: File exists"):
        async with launch_cluster(1, command=command, log_dir=tmp_path / "file"):
            pytest.fail("it started")


@pytest.mark.slow
async def test_http_can_be_off(command):
    async with launch_cluster(1, command=command, binds=[("127.0.0.1:0", "off")]) as cluster:
        assert cluster.nodes[0].http == ""


@pytest.mark.slow
async def test_a_node_that_ends_at_once_is_told_with_its_last_lines(command):
    with pytest.raises(LaunchError, match=r"(?s)n1 ended with exit code 1 .*--frobnicate"):
        async with launch_cluster(2, command=command, options=("--mode", "broken")):
            pytest.fail("it started")


@pytest.mark.slow
async def test_a_node_that_ends_before_it_is_ready_is_told(command):
    with pytest.raises(LaunchError, match="exit code 7 before it was ready"):
        async with launch_cluster(1, command=command, options=("--mode", "dies-before-ready")):
            pytest.fail("it started")


@pytest.mark.slow
async def test_a_node_that_is_not_ready_in_time_is_told_and_ended(command, tmp_path):
    mode = ("--mode", "never-ready")
    with pytest.raises(LaunchError, match=r"n1 was not \w+ in time"):
        async with launch_cluster(
            1, command=command, options=mode, ready_timeout_s=0.5, log_dir=tmp_path
        ):
            pytest.fail("it started")


@pytest.mark.slow
async def test_kill_is_sigkill_and_restart_comes_back_at_the_same_address(command, tmp_path):
    async with launch_cluster(3, command=command, log_dir=tmp_path) as cluster:
        second = cluster.nodes[1]
        address, pid = second.ws, second.pid
        await second.kill()
        assert not second.running
        assert await second.wait() == -signal.SIGKILL
        await second.restart()
        assert second.running
        assert second.ws == address
        assert second.pid != pid
        seeds = second.out_path.read_text().splitlines()[-5]  # the first line of the second start
        assert seeds.split()[1:] == [cluster.addresses[0], cluster.addresses[2]]
    assert not any(map(alive, [pid, *cluster.pids]))


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="others let nobody listen beside a keeper")
async def test_the_port_of_a_node_that_is_away_is_given_to_nobody_else(command):
    async with launch_cluster(1, command=command) as cluster:
        [node] = cluster.nodes
        place = ("127.0.0.1", int(node.ws.rpartition(":")[2]))
        await node.kill()
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(place)
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(place)
        await node.restart()
        socket.create_connection(place).close()
    socket.create_server(place).close()


@pytest.mark.slow
async def test_terminate_waits_and_gives_the_exit_code(command):
    async with launch_cluster(1, command=command) as cluster:
        assert await cluster.nodes[0].terminate() == 0
        await cluster.nodes[0].restart()
        assert cluster.nodes[0].running


async def stopped(pid):
    """Wait until Linux shows the process as stopped by a signal."""
    with trio.fail_after(60):
        while True:
            state = (await trio.Path(f"/proc/{pid}/stat").read_text()).rsplit(")", 1)[1].split()[0]
            if state == "T":
                return
            await trio.sleep(0.005)


@pytest.mark.slow
@pytest.mark.skipif(not Path("/proc/self").is_dir(), reason="looks at Linux's /proc")
async def test_a_paused_node_stands_still_and_ends_all_the_same(command):
    async with launch_cluster(1, command=command) as cluster:
        [node] = cluster.nodes
        node.pause()
        await stopped(node.pid)
        node.resume()
        node.pause()
        await stopped(node.pid)
        assert await node.terminate() == 0
        node.pause()
        node.resume()


@pytest.mark.slow
async def test_a_node_is_added_and_ended_with_the_others(command, tmp_path):
    async with launch_cluster(2, command=command, log_dir=tmp_path) as cluster:
        first_two = cluster.addresses
        added = await cluster.add("n3")
        assert cluster.node("n3") is added
        assert added.running
        assert added.ws not in first_two
    assert not any(map(alive, cluster.pids))
    assert (tmp_path / "n3.out").read_text().splitlines()[0] == f"seeds {' '.join(first_two)}"


@pytest.mark.slow
async def test_a_node_that_ignores_sigterm_is_killed_after_the_grace(command):
    async with launch_cluster(1, command=command, options=("--mode", "stubborn")) as cluster:
        assert await cluster.nodes[0].terminate(grace_s=0.05) == -signal.SIGKILL


@pytest.mark.slow
async def test_a_failure_in_the_block_ends_the_nodes_and_is_itself(command):
    pids = []

    async def fail():
        async with launch_cluster(2, command=command) as cluster:
            pids.extend(cluster.pids)
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await fail()
    assert len(pids) == 2
    assert not any(map(alive, pids))


@pytest.mark.slow
async def test_a_cancelled_block_ends_the_nodes(command):
    with trio.CancelScope() as scope:
        async with launch_cluster(2, command=command) as cluster:
            scope.cancel()
            await trio.sleep_forever()
    assert not any(map(alive, cluster.pids))


@pytest.mark.slow
async def test_options_for_a_node_of_the_user_do_not_leak(tmp_path, monkeypatch):
    script = tmp_path / "node.py"
    script.write_text("import os, sys; sys.exit('seen: ' + str(sorted(os.environ)))")
    monkeypatch.setenv("HYPERCACHE_SEED", "10.0.0.1:7946")
    with pytest.raises(LaunchError, match="seen: ") as raised:
        async with launch_cluster(1, command=(sys.executable, "-I", str(script))):
            pytest.fail("it started")
    assert "HYPERCACHE_SEED" not in str(raised.value)


KILLED_LAUNCHER = """
import os, signal, sys, trio
from cluster.launch import launch_cluster
async def main():
    async with launch_cluster(2, command=sys.argv[1:]) as cluster:
        print(*cluster.pids, flush=True)
        os.kill(os.getpid(), signal.SIGKILL)
trio.run(main)
"""


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "pidfd_open"), reason="the test waits on Linux's pidfd")
async def test_nodes_do_not_outlive_a_launcher_that_was_killed(command):
    launcher = [sys.executable, "-c", KILLED_LAUNCHER, *command]
    ended = await trio.run_process(launcher, capture_stdout=True, check=False)
    assert ended.returncode == -signal.SIGKILL
    pids = [int(pid) for pid in ended.stdout.split()]
    assert len(pids) == 2
    with trio.fail_after(60):
        for pid in pids:
            await wait_for_end(pid)


async def wait_for_end(pid):
    """A process that is no child of ours has ended when its descriptor is readable."""
    try:
        descriptor = os.pidfd_open(pid)
    except ProcessLookupError:
        return
    try:
        await trio.lowlevel.wait_readable(descriptor)
    finally:
        os.close(descriptor)


@pytest.mark.slow
async def test_dev_says_which_nodes_end_and_ends_after_the_last(monkeypatch, command, capsys):
    monkeypatch.setattr(sys, "argv", ["hypercache", "dev"])
    logger.remove()
    log = logger.add(sys.stderr, format="{message}")
    try:
        async with launch_cluster(2, command=command) as cluster:
            for pid in cluster.pids:
                os.kill(pid, signal.SIGKILL)
            with trio.fail_after(PATIENCE_S):
                with pytest.raises(LaunchError, match=r"all nodes have exited(.|\n)*hello from n1"):
                    await dev._watch(cluster, (), TlsFiles(), restarts=False)
    finally:
        logger.remove(log)
        logger.add(sys.__stderr__)
    lines = capsys.readouterr().err.splitlines()
    assert len(lines) == 2
    first, second = cluster.nodes
    for node, other in ((first, second), (second, first)):
        said, line = next(each for each in lines if f"node {node.id} " in each).split("terminal: ")
        assert "exited with code -9; to start it again" in said
        own = ["--node-id", node.id, "--bind", node.ws, "--http", node.http]
        assert shlex.split(line)[1:] == ["node", *own, "--seed", other.ws]


@pytest.mark.process
async def test_real_nodes_all_start_before_the_first_listens(tmp_path, monkeypatch):
    started = []

    async def give_up(_node, _timeout_s):
        started.extend(sorted(path.stem for path in tmp_path.glob("*.log")))
        raise LaunchError("not listening")

    monkeypatch.setattr(NodeProcess, "wait_listening", give_up)
    with pytest.raises(LaunchError):
        async with launch_cluster(3, log_dir=tmp_path):
            pass
    assert started == ["n1", "n2", "n3"]

"""`hypercache top` on a real terminal: it reacts to keys, and leaves the terminal as it was."""

import os
import pty
import select
import subprocess
import sys
import termios

import pytest
import trio

from cluster.client import connect
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process


def read_until(terminal, wanted):
    """Return all output up to this text."""
    seen = b""
    while wanted not in seen:
        ready, _, _ = select.select([terminal], [], [], PATIENCE_S)
        assert ready, f"{wanted} does not come after {seen}"
        seen += os.read(terminal, 65_536)
    return seen


def press_keys(address):
    """Sort by keys, then quit; return the output, and whether the terminal is as before."""
    terminal, program_end = pty.openpty()
    termios.tcsetwinsize(terminal, (12, 80))  # the keys are shown nevertheless
    before = termios.tcgetattr(program_end)
    command = [sys.executable, "-m", "cluster", "top", "--target", address]
    streams = {"stdin": program_end, "stdout": program_end, "stderr": program_end}
    environment = os.environ | {"TERM": "xterm"}
    with subprocess.Popen(command, **streams, env=environment) as process:
        first_page = read_until(terminal, b"q quit")
        os.write(terminal, b"k")
        read_until(terminal, b"q quit")
        os.write(terminal, b"q")
        read_until(terminal, b"\x1b[?1049l")  # leaves the alternate screen
        assert process.wait(PATIENCE_S) == 0
    is_as_before = termios.tcgetattr(program_end) == before
    os.close(terminal)
    os.close(program_end)
    return first_page, is_as_before


async def test_keys_sort_and_quit(shared_cluster):
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        await cache.set("key of top", 1)
    page, is_as_before = await trio.to_thread.run_sync(press_keys, shared_cluster.addresses[0])
    assert b"HyperCache default" in page  # on a busy machine, findings take the lines below
    assert b"requests" in page
    assert is_as_before


async def test_real_nodes_report_their_load_and_their_clients(shared_cluster):
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        with trio.fail_after(PATIENCE_S):
            while True:
                for _ in range(100):
                    await cache.get("key of top")
                rows = (await cache.control("overview"))["nodes"]
                clients = (await cache.control("busiest_clients"))["clients"]
                if clients and all(row["busy"] is not None for row in rows):
                    break
                await trio.sleep(1)  # the first sample comes after five seconds
    assert [each["client"] for each in clients] == ["127.0.0.1"]
    for row in rows:
        assert 0 < row["busy"] <= 1
        assert row["cpu_cores"] > 0
        assert 10 << 20 < row["resident_bytes"] < row["container_bytes"]

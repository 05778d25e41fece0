"""A paused or killed lock holder behaves the same as a real process and as a simulated worker."""

import inspect
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from cluster import local
from cluster.client.blocking import connect
from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.process

EXPECTED = {
    "pause": ["locked", "taken over", "continues, is_held=False", "LockLost", "finally"],
    "crash": ["locked", "taken over"],
}
IMPORTS = """
import sys, time
from pathlib import Path
from cluster.client.blocking import connect
"""


def note(log, line):
    with Path(log).open("a") as file:
        file.write(f"{line}\n")


def wait_for(log, line):
    deadline = time.monotonic() + 120
    while line not in Path(log).read_text():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def hold(address, log):
    try:
        with connect(address, timeout=30) as cache, cache.lock("job", ttl=2) as lock:
            note(log, "locked")
            wait_for(log, "taken over")
            note(log, f"continues, is_held={lock.is_held}")
    except Exception as error:  # noqa: BLE001 - its type is the result
        note(log, type(error).__name__)
    finally:
        note(log, "finally")


def take_over(address, log):
    with connect(address, timeout=30) as cache, cache.lock("job", ttl=60):
        note(log, "taken over")


@pytest.fixture
def log(tmp_path):
    (tmp_path / "log").touch()
    return tmp_path / "log"


@pytest.mark.parametrize("fault", EXPECTED)
def test_a_real_process(fault, log):
    source = (
        IMPORTS + "".join(map(inspect.getsource, (note, wait_for, hold))) + "hold(*sys.argv[1:])"
    )
    with (
        local.node(virtual_nodes=256) as node,
        subprocess.Popen([sys.executable, "-c", source, node.address, log]) as holder,
    ):
        try:
            wait_for(log, "locked")
            holder.send_signal(signal.SIGSTOP if fault == "pause" else signal.SIGKILL)
            take_over(node.address, log)
            holder.send_signal(signal.SIGCONT)
            holder.wait(120)
        finally:
            holder.kill()
    assert log.read_text().splitlines() == EXPECTED[fault]


@pytest.mark.parametrize("fault", EXPECTED)
def test_a_simulated_worker(fault, log):
    async def scenario(world):
        holder = world.start_worker(hold, "127.0.0.1:1", log)
        await world.run_worker(wait_for, log, "locked")
        if fault == "pause":
            world.pause(holder.name)
        else:
            await world.crash(holder.name)
        await world.run_worker(take_over, "127.0.0.1:1", log)
        world.resume(holder.name)
        await holder.wait()
        assert log.read_text().splitlines() == EXPECTED[fault]

    holds(scenario)

"""Compares the CPU time per seed of the README's `chaos.test` example with an earlier commit.

    python -m tests.measure.simulated_test COMMIT [--seeds 50]

Each side runs in a pytest process of its own, and they take turns seed by seed, so that other load
slows both alike. The example's assertion is left out, since its failure would end the search.
Starting pytest does not count, and neither does a first seed that imports the simulation.
"""

import argparse
import os
import socket
import subprocess
import sys
import tempfile
from contextlib import closing
from itertools import islice, pairwise
from pathlib import Path
from statistics import fmean

from tests.measure.markdown import print_head, print_row

ROOT = Path(__file__).resolve().parents[2]

EXAMPLE = """
import time
from contextlib import suppress

import chaos
from cluster.client.blocking import connect
from cluster.errors import ClusterError


def deposit(bank):
    with suppress(ClusterError), connect("cache:7946") as cache, cache.lock("account"):
        balance = bank["balance"]
        time.sleep(0.1)
        bank.update(balance=balance + 1, deposits=bank["deposits"] + 1)


@chaos.test(seeds=50)
async def test_no_deposit_is_lost(world):
    bank = {"balance": 0, "deposits": 0}
    async with world.random_faults():
        await world.run_workers(deposit, bank, count=2)
"""
CONFTEST = """
import os
import socket
import time

import pytest

import chaos

assert chaos.__file__.startswith(os.environ["PYTHONPATH"]), chaos.__file__
parent = socket.socket(fileno=int(os.environ["PARENT_FD"]))


@pytest.fixture(autouse=True)
def wait_for_turn():
    parent.sendall(b"%f\\n" % time.process_time())
    parent.recv(1)
"""


def ms_per_seed(source, folder, seeds):
    """Yield the CPU milliseconds of each seed, which runs only when its value is requested."""
    # The installed plugin is a copy, which would be the same for both sides.
    command = [sys.executable, "-m", "pytest", "-p", "chaos.search.pytest_plugin", "example.py"]
    ours, theirs = socket.socketpair()
    environment = os.environ | {
        "PYTHONPATH": str(source),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PARENT_FD": str(theirs.fileno()),
    }
    with theirs:
        process = subprocess.Popen(
            [*command, f"--hypercache-seeds={seeds + 2}"],
            cwd=folder, env=environment, pass_fds=[theirs.fileno()], stdout=subprocess.PIPE,
        )  # fmt: skip
    with process, ours, ours.makefile() as lines:
        try:
            for before_s, after_s in pairwise(start_times(lines, ours)):
                yield 1000 * (after_s - before_s)
            sys.exit(process.stdout.read().decode())
        finally:
            process.kill()


def start_times(lines, connection):
    """Yield the CPU time at the start of each seed, and then let that seed run."""
    for line in lines:
        yield float(line)
        connection.sendall(b".")


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit")
    parser.add_argument("--seeds", type=int, default=50)
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as earlier, tempfile.TemporaryDirectory() as folder:
        archive = subprocess.check_output(["git", "archive", given.commit], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", earlier], input=archive, check=True)
        Path(folder, "example.py").write_text(EXAMPLE)
        Path(folder, "conftest.py").write_text(CONFTEST)
        with (
            closing(ms_per_seed(earlier, folder, given.seeds)) as before,
            closing(ms_per_seed(ROOT, folder, given.seeds)) as now,
        ):
            pairs = list(islice(zip(before, now, strict=True), 1, given.seeds + 1))
    before_ms, now_ms = map(fmean, zip(*pairs, strict=True))
    print_head("", "before", "now", "now / before")
    print_row("CPU time per seed, ms", before_ms, now_ms, now_ms / before_ms)


if __name__ == "__main__":
    main()

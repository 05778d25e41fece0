"""Compares the executions per CPU second of simulated tests with an earlier commit and simloom.

    python -m tests.measure.simulated_test COMMIT [--seeds 100] [--programs coupon ...]

Each side runs in a pytest process of its own, and they take turns, so that other load slows all
alike. The programs are correct or have no assertion, since a failure would end the search. Starting
pytest does not count, and neither does a first turn that imports the simulation.

simloom runs only asyncio code: `pip install simloom==0.5.0`. Its column is
empty if it is not installed. Its test uses its own Redis stand-in, and injects no faults.
"""

import argparse
import os
import socket
import subprocess
import sys
import tempfile
from contextlib import ExitStack, closing
from importlib.util import find_spec
from itertools import islice, pairwise
from pathlib import Path
from statistics import fmean

from tests.measure.markdown import print_head, print_row

ROOT = Path(__file__).resolve().parents[2]
TURN = 10
"""Executions per turn. Switching after each one would measure cold CPU caches."""

LOCK = """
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


@chaos.test(seeds=SEEDS)
async def test_no_deposit_is_lost(world):
    begin()
    bank = {"balance": 0, "deposits": 0}
    async with world.random_faults():
        await world.run_workers(deposit, bank, count=2)
"""
COUPON = """
from contextlib import suppress

import redis

import chaos

store = redis.from_url("redis://127.0.0.1:1")


def redeem(code):
    with suppress(redis.RedisError):
        if store.get(code) and store.delete(code):
            return "redeemed"


@chaos.test(redis=True, seeds=SEEDS)
async def test_a_coupon_is_redeemed_once(world):
    begin()
    await world.run_worker(store.set, "coupon:7", 1)
    async with world.random_faults():
        results = await world.run_workers(redeem, "coupon:7", count=2)
    assert results.count("redeemed") <= 1
"""
ON_ASYNCIO = """
import asyncio
from contextlib import suppress

import redis.asyncio


def connect():
    return redis.asyncio.from_url("redis://127.0.0.1:1", protocol=2)  # simloom has no RESP3


async def issue(code):
    async with connect() as store:
        await store.set(code, 1)


async def redeem(code):
    with suppress(redis.RedisError):
        async with connect() as store:
            if await store.get(code) and await store.delete(code):
                return "redeemed"
"""
COUPON_ON_ASYNCIO = f"""{ON_ASYNCIO}
import chaos


@chaos.test(redis=True, seeds=SEEDS)
async def test_a_coupon_is_redeemed_once(world):
    begin()
    await world.run_worker(lambda: asyncio.run(issue("coupon:7")))
    async with world.random_faults():
        results = await world.run_workers(lambda: asyncio.run(redeem("coupon:7")), count=2)
    assert results.count("redeemed") <= 1
"""
COUPON_IN_SIMLOOM = f"""{ON_ASYNCIO}
import simloom


@simloom.test(runs=SEEDS)
async def test_a_coupon_is_redeemed_once(world):
    begin()
    await world.run_service(simloom.SimRedis(), host="127.0.0.1", port=1)
    await issue("coupon:7")
    results = await asyncio.gather(redeem("coupon:7"), redeem("coupon:7"))
    assert results.count("redeemed") <= 1
"""
PROGRAMS = {
    "coupon": (COUPON, None),
    "coupon-asyncio": (COUPON_ON_ASYNCIO, COUPON_IN_SIMLOOM),
    "lock": (LOCK, None),
}
"""Each for `chaos.test`, and for simloom."""
TURNS = f"""
import os
from itertools import count

parent, executions = int(os.environ["PARENT_FD"]), count()
SEEDS = int(os.environ["SEEDS"])


def begin():
    if next(executions) % {TURN} == 0:  # simulators replace sockets and `time`, but not these
        usage = __import__("resource").getrusage(0)
        os.write(parent, b"%f\\n" % (usage.ru_utime + usage.ru_stime))
        os.read(parent, 1)
"""
CONFTEST = """
import os

import chaos

assert chaos.__file__.startswith(os.environ["PYTHONPATH"]), chaos.__file__
"""


def seconds_per_turn(program, plugin, source, turns):
    """Yield the CPU time of each turn, which runs only when its value is requested."""
    ours, theirs = socket.socketpair()
    environment = os.environ | {
        "PYTHONPATH": str(source),
        "PYTHONHASHSEED": "0",
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PARENT_FD": str(theirs.fileno()),
        "SEEDS": str((turns + 2) * TURN),
    }
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "turns.py").write_text(TURNS)
        Path(folder, "example.py").write_text(f"from turns import SEEDS, begin\n{program}")
        Path(folder, "conftest.py").write_text(CONFTEST if source else "")
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-m", "pytest", "-p", plugin, "example.py"],
                cwd=folder, env=environment, pass_fds=[theirs.fileno()], stdout=subprocess.PIPE,
            )  # fmt: skip
        with process, ours, ours.makefile() as lines:
            try:
                for before_s, after_s in pairwise(start_times(lines, ours)):
                    yield after_s - before_s
                sys.exit(process.stdout.read().decode())
            finally:
                process.kill()


def start_times(lines, connection):
    """Yield the CPU time at the start of each turn, and then let that turn run."""
    for line in lines:
        yield float(line)
        connection.sendall(b".")


def rates(name, earlier, turns):
    """Return the executions per CPU second of the earlier commit, today's code and simloom."""
    ours, theirs = PROGRAMS[name]
    # The installed plugin is a copy, which would be the same for both commits.
    sides = [(ours, "chaos.search.pytest_plugin", source) for source in (earlier, ROOT)]
    if theirs and find_spec("simloom"):
        sides.append((theirs, "simloom._pytest_plugin", ""))
    with ExitStack() as stack:
        runs = [stack.enter_context(closing(seconds_per_turn(*side, turns))) for side in sides]
        rows = list(islice(zip(*runs, strict=True), 1, turns + 1))
    return [TURN / fmean(column) for column in zip(*rows, strict=True)]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit")
    parser.add_argument("--seeds", type=int, default=100)
    parser.add_argument("--programs", nargs="+", choices=PROGRAMS, default=[*PROGRAMS])
    given = parser.parse_args()
    with tempfile.TemporaryDirectory() as earlier:
        packages = "actors", "chaos", "cluster"
        archive = subprocess.check_output(["git", "archive", given.commit, *packages], cwd=ROOT)
        subprocess.run(["tar", "-x", "-C", earlier], input=archive, check=True)
        print_head("executions per CPU second", "before", "now", "ratio", "simloom", "ratio")
        for name in given.programs:
            before, now, *others = rates(name, earlier, max(1, given.seeds // TURN))
            beside = (others[0], now / others[0]) if others else ("", "")
            print_row(name, before, now, now / before, *beside)


if __name__ == "__main__":
    main()

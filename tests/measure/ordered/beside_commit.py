"""Measures what the ordered port costs in this checkout, beside an earlier commit.

    python -m tests.measure.ordered.beside_commit COMMIT [ROW ...]

Each side has three nodes of its own, and fills them itself. CPU time and bytes are those of all
nodes for one call, unless a row says otherwise. The row `script` installs BullMQ into `build/`. The
rows `sidekiq` and `celery` need `haproxy`, and the first also `sidekiq`. These two compare files
for HAProxy, so both sides run this checkout. tests/README.md describes the method.
"""

import argparse
import itertools
import random
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import trio

from cluster.redis.core.ordered.leading.term import UPKEEP_S
from tests.measure.capacity.loads import LOADS
from tests.measure.capacity.rounds import ROUNDS, at_rate
from tests.measure.markdown import print_head, print_row
from tests.measure.ordered import bullmq_worker, script_runs
from tests.measure.ordered.comparing import Callers, add_slice_options, alternating, compare
from tests.measure.ordered.servers import file_at, open_nodes
from tests.measure.ordered.sessions import CONNECTIONS, fill, gets, session_keys, sets
from tests.process.cluster.test_rolling_upgrade import ROOT, lay_out, python_with
from tests.redis.applications.balancer import CONFIGURATION, haproxy
from tests.redis.applications.run import emptied

FEW_KEYS = 1_000
SMALL_BYTES = 100
DATABASES = 16
LARGE_BYTES = 1_000_000
LARGE_READS = {
    "by a script": [("EVAL", "return redis.call('GET', KEYS[1])", 1, "large")],
    "beside an `EXPIRE`": [("GET", "large"), ("EXPIRE", "large", 600)],
    "by `GETEX`": [("GETEX", "large", "EX", 600)],
}
LARGE_READS_A_SLICE = 10
BULLMQ = "bullmq==3.4.4"
BULLMQ_FOLDER = ROOT / "build" / "bullmq"
LARGEST_SCRIPT = BULLMQ_FOLDER / "bullmq/commands/moveToFinished-14.lua"
JOB_RATES = {"sidekiq": 30, "celery": 20}
SPREADING_RELEASE = "d251ea40"
"""0.4.0, whose file for HAProxy spreads the connections over all nodes."""


def print_pair(title, before, now):
    print_row(title, before, now, before / now if now else "")


@asynccontextmanager
async def open_both(given, *, has_disks):
    """Yield the nodes of the earlier commit, and those of this checkout."""
    async with (
        open_nodes(given.earlier, has_disks=has_disks) as before,
        open_nodes(ROOT, has_disks=has_disks) as now,
    ):
        yield before, now


async def among_sessions(given):
    keys = session_keys(given.sessions)
    among = f"among {given.sessions:,} sessions, with disks"
    async with open_both(given, has_disks=True) as both:
        await fill(both, keys)
        loads = {nodes: await gets(nodes, keys) for nodes in both}
        before, now = await compare(loads, given.slices, given.seconds)
        print_pair(f"sequential `GET` {among}: rounds between nodes", before.rounds, now.rounds)
        print_pair("the same: CPU, µs", before.cpu_us, now.cpu_us)
        titles = {1: "sequential `SET`", CONNECTIONS: f"`SET` from {CONNECTIONS} connections"}
        for connections, title in titles.items():
            loads = {nodes: await sets(nodes, keys, connections) for nodes in both}
            before, now = await compare(loads, given.slices, given.seconds)
            journal_kb = before.journal_bytes / 1000, now.journal_bytes / 1000
            print_pair(f"{title} among them: journals, kB", *journal_kb)
            print_pair("the same: CPU, µs", before.cpu_us, now.cpu_us)


async def read_large(client, pipeline, value, _seconds):
    for _ in range(LARGE_READS_A_SLICE):
        answer, *_ = await client.ask({0: pipeline})
        assert answer == value
    return LARGE_READS_A_SLICE


async def large_reads(given):
    value = random.randbytes(LARGE_BYTES)
    async with open_both(given, has_disks=True) as both:
        for way, pipeline in LARGE_READS.items():
            for place, where in enumerate(("at the leader", "at another node")):
                loads = {}
                for nodes in both:
                    addresses = await nodes.addresses()
                    writer = await nodes.connect(addresses[0])
                    await writer.ask({0: [("SET", "large", value, "EX", 600)]})
                    reader = await nodes.connect(addresses[place])
                    loads[nodes] = partial(read_large, reader, pipeline, value)
                costs = await compare(loads, 1, given.seconds)
                journal_kb = [cost.journal_bytes / 1000 for cost in costs]
                print_pair(f"a read of 1 MB {way}, {where}: journals, kB", *journal_kb)


async def set_with_disks(given):
    keys = session_keys(FEW_KEYS)
    async with open_both(given, has_disks=True) as both:
        await fill(both, keys, SMALL_BYTES)
        loads = {nodes: await sets(nodes, keys, value_bytes=SMALL_BYTES) for nodes in both}
        before, now = await compare(loads, given.slices, given.seconds)
    title = f"sequential `SET` of {SMALL_BYTES} bytes among {FEW_KEYS:,} keys, with disks: CPU, µs"
    print_pair(title, before.cpu_us, now.cpu_us)


async def gets_in_databases(nodes, count):
    """Return a load of sequential `GET`s that go to so many databases in turn, at their leader."""
    leader, *_ = await nodes.addresses()
    clients = [await nodes.connect(leader, database) for database in range(count)]
    for client in clients:
        await client.set(b"key", bytes(SMALL_BYTES))
    return Callers((client, ("GET", "key")) for client in itertools.cycle(clients))


async def many_databases(given):
    async with (
        open_both(given, has_disks=False) as with_one,
        open_both(given, has_disks=False) as with_many,
    ):
        loads = {nodes: await gets_in_databases(nodes, 1) for nodes in with_one}
        loads |= {nodes: await gets_in_databases(nodes, DATABASES) for nodes in with_many}
        await trio.sleep(2 * UPKEEP_S)  # the upkeep after a takeover is no cost of a GET
        costs = await compare(loads, given.slices, given.seconds)
    one_before, one_now, many_before, many_now = (cost.cpu_us for cost in costs)
    print_pair("sequential `GET` with one database in use: CPU, µs", one_before, one_now)
    print_pair(f"the same with {DATABASES}", many_before, many_now)
    print_pair(f"{DATABASES} relative to one", many_before / one_before, many_now / one_now)


class Program:
    """A process that works for one slice for each line of input, and prints its number of calls."""

    def __init__(self, process):
        self._process = process
        self.pids = [process.pid]

    async def load(self, seconds):
        self._process.stdin.write(f"{seconds}\n")
        return int(await trio.to_thread.run_sync(self._process.stdout.readline))

    async def counters(self):
        """It has none, if it is measured in the place of servers."""
        return Counter()


@contextmanager
def running(packages, module, *arguments):
    """Run a module as a `Program` that imports from the folder `packages` first."""
    command = [*python_with(packages), module.__file__, *map(str, arguments)]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, text=True, bufsize=1, **pipes) as process:
        try:
            yield Program(process)
        finally:
            process.kill()


def install_bullmq():
    if not LARGEST_SCRIPT.exists():
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-warn-conflicts"]
        subprocess.run([*pip, "--target", BULLMQ_FOLDER, BULLMQ], check=True)


async def largest_script(given):
    install_bullmq()
    with (
        running(given.earlier, script_runs, LARGEST_SCRIPT) as earlier,
        running(ROOT, script_runs, LARGEST_SCRIPT) as current,
    ):
        loads = {earlier: earlier.load, current: current.load}
        before, now = await compare(loads, given.slices, given.seconds)
    title = "BullMQ's largest script, a run without a node that finds no job: CPU, µs"
    print_pair(title, before.cpu_us, now.cpu_us)

    before, now = await calls_of_script(given, place=0)
    print_pair("a call of it that ends a job, at the leader: CPU, µs", before.cpu_us, now.cpu_us)
    before, now = await calls_of_script(given, place=1)
    print_pair("the same at another node", before.cpu_us, now.cpu_us)
    peer_kb = before.peer_bytes / 1000, now.peer_bytes / 1000
    print_pair("the same: kB between nodes, with those of its commit", *peer_kb)


async def calls_of_script(given, place):
    """Return the costs of a call at the node in this place of `Nodes.addresses`."""
    jobs = (1 + given.slices) * bullmq_worker.JOBS_A_SLICE
    async with open_both(given, has_disks=False) as both:
        with ExitStack() as stack:
            loads = {}
            for nodes in both:
                addresses = await nodes.addresses()
                worker = running(BULLMQ_FOLDER, bullmq_worker, addresses[0], addresses[place], jobs)
                loads[nodes] = stack.enter_context(worker).load
            return await compare(loads, given.slices, given.seconds)


def play_jobs(name, files, seconds):
    """Return the median CPU time of a job in µs, given the text of HAProxy's file by its nodes."""
    rate = JOB_RATES[name]
    with ExitStack() as stack:
        loads = {}
        for nodes, text in files.items():
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            port = stack.enter_context(haproxy(nodes.cluster.nodes, folder, text=text))
            load = LOADS[name].start(emptied(folder / "load"), port, workers=1)
            loads[nodes] = stack.enter_context(load)
            at_rate(loads[nodes], nodes.pids, rate, seconds)  # to warm up
        cpu_ms = {nodes: [] for nodes in loads}
        for nodes in alternating(loads, ROUNDS):
            cpu_ms[nodes].append(at_rate(loads[nodes], nodes.pids, rate, seconds).total_cpu_ms)
    return [1000 * statistics.median(each) for each in cpu_ms.values()]


async def behind_haproxy(name, given):
    earlier_file = file_at(SPREADING_RELEASE, CONFIGURATION.relative_to(ROOT))
    async with open_nodes(has_disks=True) as before, open_nodes(has_disks=True) as now:
        files = {before: earlier_file, now: CONFIGURATION.read_text()}
        seconds = given.slices * given.seconds
        cpu_us = await trio.to_thread.run_sync(play_jobs, name, files, seconds)
    title = f"a job of {name.title()} behind HAProxy, with the file of 0.4.0 and today's: CPU, µs"
    print_pair(title, *cpu_us)


ROWS = {
    "sessions": among_sessions,
    "reads": large_reads,
    "set": set_with_disks,
    "databases": many_databases,
    "script": largest_script,
    "sidekiq": partial(behind_haproxy, "sidekiq"),
    "celery": partial(behind_haproxy, "celery"),
}


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit")
    parser.add_argument("rows", nargs="*", help=f"of {', '.join(ROWS)}; default: all")
    parser.add_argument("--sessions", type=int, default=100_000, help="of the row with that name")
    add_slice_options(parser)
    given = parser.parse_args()
    if not {*given.rows} <= {*ROWS}:
        parser.error(f"the rows are {', '.join(ROWS)}")
    with tempfile.TemporaryDirectory() as folder:
        lay_out(Path(folder), given.commit)
        given.earlier = Path(folder, "earlier")
        print_head("", "before", "now", "before / now")
        for row in given.rows or ROWS:
            trio.run(ROWS[row], given)


if __name__ == "__main__":
    main()

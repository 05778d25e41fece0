"""Measures ordered databases beside an ordinary one, and Celery on them beside a real Redis.

    python -m tests.measure.ordered.beside_cache [write] [crowd] [backlog] [celery] [--disk]

The loads of a part take turns in short slices, so that a busy machine slows them alike. For each
it prints the wall time and the CPU time of all nodes for one command or task, and both as multiples
of the first load's. A queue alternates pushes and pops. `celery` needs a `redis-server`.
"""

import argparse
import itertools
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import AsyncExitStack, ExitStack, contextmanager
from hashlib import md5

import celery
import trio

from cluster.bench.accounting import cpu_seconds
from cluster.bench.nodes.statistics import read_metrics
from cluster.client import connect
from cluster.launch import launch_cluster
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from tests.measure.markdown import print_head, print_row
from tests.measure.ordered.comparing import Callers, add_slice_options, alternating, say
from tests.measure.ordered.servers import TAKEOVERS
from tests.measure.redis_client import connect_redis
from tests.redis.differential import real_redis

CONNECTIONS = 50
HAND_OVER_COMMITS = OrderedLimits(value_max=0, timeout_s=0).hand_over_commits
BACKLOGS = {17: 100, 18: 100_000}
"""Elements, by the database that has them."""
FILLED_AT_ONCE = 100
TASKS_AT_ONCE = 100
VALUE = bytes(100)
TIMEOUT_S = 120
OPTIONS = (
    *("--resp", "127.0.0.1:0", "--request-timeout", "30s"),
    *("--probe-interval", "5s", "--probe-timeout", "5s"),
)
INCR = [("INCR", "counter")]
QUEUE = [("LPUSH", "queue", VALUE), ("RPOP", "queue")]
BLOCKING_QUEUE = [("LPUSH", "queue", VALUE), ("BRPOP", "queue", 10)]


def repeating(clients, commands):
    """Return a caller that goes through the connections and the commands again and again."""
    return zip(itertools.cycle(clients), itertools.cycle(commands))


class Bench:
    """A cluster, and the connections to it. The first of `nodes` leads database 16."""

    def __init__(self, cluster, stack, given):
        self.cluster, self.stack, self.given = cluster, stack, given
        self.nodes = cluster.nodes

    async def connection(self, node, database):
        client = await self.stack.enter_async_context(connect_redis([node.resp]))
        await client.ask({0: [("SELECT", database), ("EXISTS", "queue")]})
        return client

    async def settle(self):
        """Use database 16 until its leader has had the time to hand over, and look for that."""
        client = await self.connection(self.nodes[0], 16)
        for _ in range(2 * HAND_OVER_COMMITS):
            await client.ask({0: INCR})
        takeovers = await self.takeovers()
        self.nodes = sorted(self.nodes, key=lambda node: not takeovers[node.id])
        if takeovers[self.nodes[1].id]:
            self.nodes[:2] = self.nodes[1::-1]

    async def takeovers(self):
        async with connect(*self.cluster.addresses, timeout=TIMEOUT_S) as cache:
            metrics = {node.id: await read_metrics(cache, node.id) for node in self.nodes}
        return {node: each[TAKEOVERS]["series"][0]["value"] for node, each in metrics.items()}

    async def load(self, nodes, database, commands):
        """Return a load with a connection to each of these nodes, which repeats the commands."""
        clients = [await self.connection(node, database) for node in nodes]
        return Callers(*[repeating([client], commands) for client in clients])

    async def sequential(self, node, database, commands):
        """Return a load that repeats the commands at one node.

        A few go to the leader, which would otherwise hand over to that node.
        """
        client = await self.connection(node, database)
        at_leader = await self.connection(self.nodes[0], database)
        return Callers(repeating([client] * (HAND_OVER_COMMITS // 2) + [at_leader], commands))

    async def compare(self, title, loads):
        """Run each load, a function of seconds that returns a count, and print what it took."""
        totals = {name: [0, 0.0, 0.0] for name in loads}
        for load in loads.values():
            await load(self.given.seconds)
        for name in alternating(loads, self.given.slices):
            began_s, cpu_s = time.perf_counter(), cpu_seconds(self.cluster.pids)
            count = await loads[name](self.given.seconds)
            took = count, time.perf_counter() - began_s, cpu_seconds(self.cluster.pids) - cpu_s
            totals[name] = [*map(sum, zip(totals[name], took, strict=True))]
        print_head(title, "per second", "relative time", "node CPU, µs", "relative CPU")
        each_us = {name: (1e6 * wall / n, 1e6 * cpu / n) for name, (n, wall, cpu) in totals.items()}
        first_wall, first_cpu = next(iter(each_us.values()))
        for name, (wall, cpu) in each_us.items():
            relative_cpu = "" if title.startswith("Celery") else cpu / first_cpu
            print_row(name, 1e6 / wall, wall / first_wall, cpu, relative_cpu)


async def write(bench):
    for where, node in zip(("the leader", "another node"), bench.nodes, strict=False):
        loads = {
            "INCR, ordinary": await bench.load([node], 0, [("INCR", node.id)]),
            "SET, ordered": await bench.sequential(node, 16, [("SET", "key", VALUE)]),
            "LPUSH and RPOP, ordered": await bench.sequential(node, 16, QUEUE),
        }
        await bench.compare(f"one connection to {where}", loads)


async def crowd(bench):
    for where, nodes in (("the leader", bench.nodes[:1]), ("all nodes", bench.nodes)):
        spread = [*itertools.islice(itertools.cycle(nodes), CONNECTIONS)]
        loads = {
            "INCR of one counter, ordinary": await bench.load(spread, 0, INCR),
            "LPUSH and RPOP, ordered": await bench.load(spread, 16, QUEUE),
            "LPUSH and BRPOP, ordered": await bench.load(spread, 16, BLOCKING_QUEUE),
        }
        await bench.compare(f"{CONNECTIONS} connections to {where}", loads)


def field(number):
    """Fields lie all over the hash, as the ids of tasks do."""
    return md5(b"%d" % number).hexdigest()


def replacing_fields(client, size):
    for oldest in itertools.count():
        yield client, ("HSET", "hash", field(oldest + size), VALUE)
        yield client, ("HDEL", "hash", field(oldest))


async def backlog(bench):
    lists, hashes = {}, {}
    for database, size in BACKLOGS.items():
        client = await bench.connection(bench.nodes[0], database)
        for start in range(0, size, FILLED_AT_ONCE):
            pairs = [word for n in range(FILLED_AT_ONCE) for word in (field(start + n), VALUE)]
            await client.ask({0: [("LPUSH", "queue", *pairs[1::2]), ("HSET", "hash", *pairs)]})
        lists[f"{size:,} elements"] = Callers(repeating([client], QUEUE))
        hashes[f"{size:,} fields"] = Callers(replacing_fields(client, size))
    await bench.compare("LPUSH and RPOP with a backlog", lists)
    await bench.compare("HSET and HDEL with a backlog", hashes)


def negate(number):
    return -number


def celery_app(url):
    app = celery.Celery(broker=url, backend=url, set_as_current=False)
    app.task(name="negate", shared=False)(negate)
    return app


def produce(url):
    """For each line of seconds, send tasks and get their results for so long; prints how many."""
    app = celery_app(url)
    for line in sys.stdin:
        count, until = 0, time.perf_counter() + float(line)
        while time.perf_counter() < until:
            results = [app.send_task("negate", [number]) for number in range(TASKS_AT_ONCE)]
            assert all(each.get(TIMEOUT_S) == -number for number, each in enumerate(results))
            count += TASKS_AT_ONCE
        say(count)


@contextmanager
def celery_load(url, workers):
    """Run workers with two processes each, and as many producers; yields their load."""

    def start(role, **pipes):
        command = [sys.executable, "-m", __spec__.name, role, url]
        process = stack.enter_context(subprocess.Popen(command, text=True, bufsize=1, **pipes))
        stack.callback(process.terminate)
        return process

    async def load(seconds):
        for each in producers:
            each.stdin.write(f"{seconds}\n")
        return sum(int(each.stdout.readline()) for each in producers)

    with ExitStack() as stack:
        producers = []
        for _ in range(workers):
            start("--worker", stdout=subprocess.DEVNULL)
            producers.append(start("--producer", stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        yield load


async def tasks(bench):
    for workers in bench.given.workers:
        with (
            real_redis(bench.given.redis) as real,
            real_redis(bench.given.redis) as syncing,
            celery_load(f"redis://{real}/0", workers) as at_redis,
            celery_load(f"redis://{syncing}/0", workers) as at_syncing,
            celery_load(f"redis://{bench.nodes[0].resp}/16", workers) as at_leader,
        ):
            async with connect_redis([syncing]) as client:
                await client.ask(
                    {0: [("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always")]}
                )
            loads = {
                "Redis": at_redis,
                "Redis, appendfsync always": at_syncing,
                "ordered": at_leader,
            }
            await bench.compare(f"Celery with results, workers: {workers}", loads)


PARTS = {"write": write, "crowd": crowd, "backlog": backlog, "celery": tasks}


async def main(given):
    async with AsyncExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="hypercache-"))
        options = (*OPTIONS, *(("--data-dir", f"{folder}/{{node}}") if given.disk else ()))
        cluster = await stack.enter_async_context(launch_cluster(given.nodes, options=options))
        say(f"{given.nodes} nodes, {'with' if given.disk else 'without'} disks")
        bench = Bench(cluster, stack, given)
        await bench.settle()
        for part in given.parts or PARTS:
            before = await bench.takeovers()
            await PARTS[part](bench)
            if part != "backlog" and await bench.takeovers() != before:
                say("another node has taken over meanwhile")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", help=f"of {', '.join(PARTS)}; default: all")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--disk", action="store_true", help="give the nodes a --data-dir")
    add_slice_options(parser)
    parser.add_argument("--redis", default="redis-server", help="its path; default: from PATH")
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 4], help="of Celery")
    parser.add_argument("--worker", help=argparse.SUPPRESS)
    parser.add_argument("--producer", help=argparse.SUPPRESS)
    given = parser.parse_args()
    if given.worker:
        name = f"--hostname=worker{os.getpid()}"
        celery_app(given.worker).worker_main(["worker", "--concurrency", "2", name])
    elif given.producer:
        produce(given.producer)
    elif not {*given.parts} <= {*PARTS}:
        parser.error(f"the parts are {', '.join(PARTS)}")
    elif "celery" in (given.parts or PARTS) and shutil.which(given.redis) is None:
        parser.error(f"{given.redis} was not found: install Redis, or give its path with --redis")
    else:
        trio.run(main, given)

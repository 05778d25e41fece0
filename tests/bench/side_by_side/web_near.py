"""Measures near caches under the load of `web.py`.

    python tests/bench/side_by_side/web_near.py caches [--only ROW ...]
    python tests/bench/side_by_side/web_near.py polls

`caches` compares each configuration with Redis 7.4 or later, in alternating slices. `polls` shows
what writes by other programs cost the users of a shared cache in a cluster of twelve nodes.
Both print JSON. docs/benchmarks.md and docs/internals/measurements.md describe the method.
"""

import argparse
import json
import math
import random
import statistics
import sys
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path

import attrs
import programs
import web
import web_worker
from web import Column, results_of
from web_worker import Client

from cluster.client.blocking import Near
from tests.measure.published.tables import cache_cells

WORKERS = 8
PACED_CALLS_PER_S = 400
PACED_SLICES = 2
LEASED_CALLS_PER_S = 4000
"""The call rate assumed when preloading caches with a lease. A higher one gives them more hits."""
LARGE_CLUSTER = 12
OTHER_WRITES_PER_S = (0, 1000, 5000, 20_000)
SHARED = Near(shared=True, bytes=128 << 20)


@attrs.frozen
class Row:
    label: str
    near: Near | None = None
    hosts: int = 0
    write_share: float = web_worker.WRITE_SHARE
    is_cold: bool = False
    is_tracking: bool = False

    @property
    def staleness(self):
        if self.near is None:
            return "no bound" if self.is_tracking else "none"
        return f"{self.near.age if self.hosts else self.near.lease:g} s"

    def column(self, address, pids):
        client = Client(address, self.is_tracking, (("near", self.near),), self.is_tracking)
        return Column(self.label, client, pids, self.hosts)


ROWS = {
    "plain": Row("no near cache"),
    "lease": Row("`near=60`", Near(60)),
    "one": Row("shared, one host", SHARED, 1),
    "two": Row("shared, two hosts", SHARED, 2),
    "four": Row("shared, four hosts", SHARED, 4),
    "small": Row("shared, one host, default size", Near(shared=True), 1),
    "cold": Row("shared, one host, cold start", SHARED, 1, is_cold=True),
    "plain-writes": Row("50 % writes, no near cache", write_share=0.5),
    "writes": Row("50 % writes, shared, two hosts", SHARED, 2, write_share=0.5),
    "tracking": Row("Redis with redis-py's client-side cache", is_tracking=True),
}


def chance_of_being_cached(row, rank):
    """Return the fraction of time for which one cache holds a key in the steady state.

    An entry lasts until a write invalidates it or its lease ends, and returns with its next use.
    """
    caches = row.hosts or WORKERS
    calls = LEASED_CALLS_PER_S * web_worker.popularity_of(rank)
    writes = calls * row.write_share
    if row.is_tracking:  # redis-py does not cache its own writes
        fills, removals = (calls - writes) / caches, writes
    else:
        fills, removals = calls / caches, writes * (caches - 1) / caches
    if row.near and not row.hosts:
        removals /= 1 - math.exp(-removals * row.near.lease)
    return fills / (fills + removals)


def steady_ranks(row, cache):
    rng, ranks = random.Random(cache), reversed(range(web_worker.KEYS))
    return [rank for rank in ranks if rng.random() < chance_of_being_cached(row, rank)]


@contextmanager
def connected(workers, row, column):
    """Give each worker a new client, whose cache is in its steady state unless the row is cold."""
    clients = [(worker, column.client_of(at)) for at, worker in enumerate(workers)]
    results_of(worker.submit(web_worker.warm_up, client) for worker, client in clients)
    if (row.near or row.is_tracking) and not row.is_cold:
        results_of(
            worker.submit(web_worker.preload, client, steady_ranks(row, cache))
            for cache, (worker, client) in enumerate(clients[: row.hosts or WORKERS])
        )
        web.measure(workers, [column], math.inf, ["warm"], row.write_share)
    yield
    results_of(worker.submit(web_worker.close, client) for worker, client in clients)


def figures_of(counts):
    figures = {
        "calls_per_s": counts.calls / counts.elapsed_s,
        "hit_rate": counts.hits / len(counts.reads),
        "polls_per_s": counts.polls / counts.elapsed_s,
        "read_p50_ms": statistics.median(counts.reads) * 1000,
        "read_p99_ms": statistics.quantiles(counts.reads, n=100)[-1] * 1000,
        "worker_cpu_us": counts.worker_cpu_s / counts.calls * 1e6,
        "server_cpu_us": counts.server_cpu_s / counts.calls * 1e6,
    }
    return {name: float(f"{value:.4g}") for name, value in figures.items()}


def start_redis(processes, workers, options):
    [port, *_], pids = programs.start_redis(processes, options.programs)
    column = Column("Redis", Client(f"127.0.0.1:{port}", is_redis=True), pids)
    web.prepare(workers, [column])
    return column


def start_nodes(processes, count):
    ports = programs.free_ports(count)
    [address, *_], pids = programs.start_nodes(processes, "n", ports, ports)
    web_worker.fill(Client(address))
    web_worker.close(Client(address))
    return address, pids


def gets_served(client):
    """Return how many reads have reached Redis, since redis-py does not count its hits."""
    return web_worker.store_of(client).info("commandstats")["cmdstat_get"]["calls"]


def compare(workers, row, column, redis, slices):
    def pair(calls_per_s, numbers):
        before = gets_served(column.client) if row.is_tracking else 0
        own, other = web.measure(workers, [column, redis], calls_per_s, numbers, row.write_share)
        if row.is_tracking:
            own.hits = len(own.reads) - (gets_served(column.client) - before)
        return {"own": figures_of(own), "redis": figures_of(other)}

    with connected(workers, row, column):
        paced = pair(PACED_CALLS_PER_S, range(-PACED_SLICES, 0))
        saturated = [pair(math.inf, [number]) for number in range(slices)]
    return {"label": row.label, "staleness": row.staleness, "paced": paced, "saturated": saturated}


def measure_caches(processes, workers, options):
    workers = workers[:WORKERS]
    redis = start_redis(processes, workers, options)
    nodes = start_nodes(processes, programs.MEMBERS)
    rows = []
    for row in map(ROWS.get, options.only or ROWS):
        servers = nodes
        if row.is_tracking:  # writes to the baseline must not invalidate its entries
            second = start_redis(processes, workers, options)
            servers = second.client.address, second.pids
        rows.append(compare(workers, row, row.column(*servers), redis, options.slices))
        sys.stderr.write(" | ".join(cache_cells(rows[-1]).values()) + "\n")
    release = web_worker.store_of(redis.client).info("server")["redis_version"]
    return {"redis": release, "redis_py": version("redis"), "rows": rows}


def measure_polls(processes, workers, options):
    *workers, writer = workers
    address, pids = start_nodes(processes, LARGE_CLUSTER)
    plain, shared = ROWS["plain"], ROWS["one"]
    columns = [plain.column(address, pids), shared.column(address, pids)]
    rows = []
    with connected(workers, plain, columns[0]), connected(workers, shared, columns[1]):
        # The two do not alternate, since the changes during a pause would burden the next polls.
        for row, column in ((shared, columns[1]), (plain, columns[0])):
            for rate in OTHER_WRITES_PER_S:
                load = Client(address), options.slices * web.SLICE_S, rate
                writing = writer.submit(web_worker.write_other_keys, *load)
                slices = [f"{rate}/{number}" for number in range(options.slices)]
                [counts] = web.measure(workers, [column], PACED_CALLS_PER_S, slices)
                achieved = round(writing.result(web.PATIENCE_S))
                rows.append({"label": row.label, "writes_per_s": achieved, **figures_of(counts)})
    return {"rows": rows}


def main():
    parts = {"caches": measure_caches, "polls": measure_polls}
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("part", choices=parts)
    add("--programs", type=Path, metavar="FOLDER", help="has redis-server, if PATH does not")
    add("--slices", type=int, choices=range(1, 21), default=5, metavar="N", help="of 1 s each")
    add("--only", nargs="+", choices=ROWS, help="rows of `caches`")
    options = parser.parse_args()
    with web.processes_and_workers(WORKERS + 1) as (processes, workers):
        try:
            results = parts[options.part](processes, workers, options)
        except programs.NotInstalled:
            parser.error("redis-server was not found: install it, or use --programs")
    sys.stdout.write(json.dumps(results) + "\n")


if __name__ == "__main__":
    main()

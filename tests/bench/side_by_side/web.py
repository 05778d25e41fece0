"""The load of a web application on HyperCache and on Redis with two replicas, as Markdown.

    pip install -e . "redis[hiredis]"  # and the program redis-server
    python tests/bench/side_by_side/web.py [--programs FOLDER]

The stores take turns in short slices, so that a machine that gets slower affects all alike. A
second set of servers stands behind `relay.py`. `web_worker.py` has the load.
"""

import argparse
import math
import multiprocessing
import statistics
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import attrs
import programs
import relay
import web_worker
from web_worker import Client, Counts

from cluster.bench.accounting import cpu_seconds, machine

DELAY_S = 0.0003
"""What the network adds to each round trip."""
PINGS = 300
HOLDS_TRIED = 16
SLICE_S = 1.0
PATIENCE_S = 300
AT_ONE = (("read_consistency", "ONE"),)


@attrs.frozen
class Column:
    name: str
    client: Client
    pids: list
    hosts: int = 0
    """The number of shared near caches among which the workers are divided."""

    def client_of(self, worker):
        if not self.hosts:
            return self.client
        near = attrs.evolve(dict(self.client.options)["near"], shared=f"host{worker % self.hosts}")
        return attrs.evolve(self.client, options=(("near", near),))


def columns_of(addresses, pids, redis_port, redis_pids):
    return [
        Column("HyperCache", Client(addresses[0]), pids),
        Column("with reads at `ONE`", Client(addresses[0], options=AT_ONE), pids),
        Column("Redis", Client(f"{relay.HOST}:{redis_port}", is_redis=True), redis_pids),
    ]


def start_far(processes, redis_port, redis_pids):
    """Start nodes behind a relay, which also leads to Redis; return columns and the hold."""
    ports = programs.free_ports(2 * programs.MEMBERS + 1)
    own = ports[: programs.MEMBERS]
    relayed = ports[programs.MEMBERS :]
    hold_file = processes.folder / "hold"
    hold_file.write_bytes(bytes(8))
    pairs = [f"{port}:{to}" for port, to in zip(relayed, [*own, redis_port], strict=True)]
    processes.start("relay", [sys.executable, relay.__file__, hold_file, *pairs])
    nodes = programs.start_nodes(processes, "far", own, relayed[:-1])
    return columns_of(*nodes, relayed[-1], redis_pids), relay.shared_hold(hold_file)


def added_delay_s(near, far):
    """Return how much longer a PING takes through the relay."""

    def ping_s(client):
        began = time.perf_counter()
        web_worker.store_of(client).ping()
        return time.perf_counter() - began

    return statistics.median(ping_s(far) - ping_s(near) for _ in range(PINGS))


def adjust(hold, near, far):
    """Let the relay add `DELAY_S`, its own work included; return what it then adds.

    The shortest sleep of a machine takes much longer than none, so corrections would only swing.
    """

    def error_s(hold_s):
        hold[0] = hold_s
        return abs(added_delay_s(near, far) - DELAY_S)

    hold[0] = min((DELAY_S / 2 * step / HOLDS_TRIED for step in range(HOLDS_TRIED)), key=error_s)
    return added_delay_s(near, far)


def results_of(futures):
    return [each.result(PATIENCE_S) for each in list(futures)]


def prepare(workers, columns):
    for column in columns:
        if not column.client.options:
            web_worker.fill(column.client)
        results_of(each.submit(web_worker.warm_up, column.client) for each in workers)


def measure(workers, columns, calls_per_s, slices, write_share=web_worker.WRITE_SHARE):
    """Return the counts of each column. All get the same calls in the slice of the same number."""
    totals = [Counts() for _ in columns]
    for number in slices:
        for column, total in zip(columns, totals, strict=True):
            cpu_s = cpu_seconds(column.pids)
            began = time.monotonic()
            load = SLICE_S, calls_per_s / len(workers), write_share
            for counts in results_of(
                worker.submit(web_worker.serve, column.client_of(at), *load, f"{number}/{at}")
                for at, worker in enumerate(workers)
            ):
                total.add(counts)
            total.elapsed_s += time.monotonic() - began
            total.server_cpu_s += cpu_seconds(column.pids) - cpu_s
    return totals


def ms(latencies, share=0.5):
    return f"{sorted(latencies)[int(len(latencies) * share)] * 1000:.2f}" if latencies else "none"


def cpu_rows(totals):
    return {
        "server CPU per call, in µs": [
            f"{each.server_cpu_s / each.calls * 1e6:,.0f}" for each in totals
        ],
        "worker CPU per call, in µs": [
            f"{each.worker_cpu_s / each.calls * 1e6:,.0f}" for each in totals
        ],
    }


def table(columns, rows):
    lines = [f"| | {' | '.join(each.name for each in columns)} |", "|---|" + "--:|" * len(columns)]
    lines += [f"| {name} | {' | '.join(cells)} |" for name, cells in rows.items()]
    return "\n".join(lines) + "\n"


def beside_redis(processes, workers, options):
    [redis_port, *_], redis_pids = programs.start_redis(processes, options.programs)
    columns = columns_of(*programs.start_hypercache(processes, None), redis_port, redis_pids)
    far_columns, hold = start_far(processes, redis_port, redis_pids)
    prepare(workers, columns + far_columns)
    slices = range(options.slices)
    delay_s = adjust(hold, columns[-1].client, far_columns[-1].client)
    paced = measure(workers, columns + far_columns, options.rate, slices)
    near = paced[: len(columns)]
    far = paced[len(columns) :]
    busy = measure(workers, columns, math.inf, slices[::2])
    rows = {
        "read, median latency in ms": [ms(each.reads) for each in near],
        "read, p99 latency in ms": [ms(each.reads, 0.99) for each in near],
        "write, median latency in ms": [ms(each.writes) for each in near],
        "read over a network, median latency in ms": [ms(each.reads) for each in far],
        "write over a network, median latency in ms": [ms(each.writes) for each in far],
        "round trip added by the network, in ms": [f"{delay_s * 1000:.2f}"] * len(far),
        **cpu_rows(near),
        "calls per second, saturated": [f"{e.calls / e.elapsed_s:,.0f}" for e in busy],
    }
    release = web_worker.store_of(columns[-1].client).info("server")["redis_version"]
    return f"{table(columns, rows)}\nRedis {release}.\n"


@contextmanager
def processes_and_workers(count):
    with ExitStack() as stack:
        processes = programs.Processes(Path(stack.enter_context(tempfile.TemporaryDirectory())))
        stack.callback(processes.end)
        spawning = multiprocessing.get_context("spawn")
        yield (
            processes,
            [stack.enter_context(ProcessPoolExecutor(1, spawning)) for _ in range(count)],
        )


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    add = parser.add_argument
    add("--programs", type=Path, metavar="FOLDER", help="has redis-server, if PATH does not")
    add("--workers", type=int, choices=range(1, 51), default=8, metavar="N", help="processes")
    add("--rate", type=int, choices=range(50, 10**5), default=400, metavar="N", help="calls/s")
    add("--slices", type=int, choices=range(1, 101), default=12, metavar="N", help="of 1 s each")
    options = parser.parse_args()
    with processes_and_workers(options.workers) as (processes, workers):
        try:
            text = beside_redis(processes, workers, options)
        except programs.NotInstalled:
            parser.error("redis-server is not there: install it, or use --programs")
    sys.stdout.write(text + "\nPython {python}, {cpu_count} cores.\n".format(**machine()))


if __name__ == "__main__":
    main()

"""Measures how many jobs and requests with sessions three nodes serve, and how fast.

    python -m tests.measure.capacity.table [LOAD ...] [--beside COMMIT] [--picture FILE]

Three nodes with disks run behind the manual's HAProxy, beside a Redis with `appendonly yes`. Each
has workers of its own, and they take turns. The highest rate and the CPU time for a call are the
medians of three rounds at full speed. Latencies are those at half of the nodes' highest rate. Last,
the leader is killed, and new workers use the two other nodes.

Workers and producers share the machine with the servers, so they limit the rates, above all those
of Redis. It needs `haproxy`, `redis-server` and `sidekiq`.
"""

import argparse
import tempfile
from contextlib import AsyncExitStack, ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple

import redis
import trio

from tests.kit.ports import free_port
from tests.measure.capacity.loads import LOADS
from tests.measure.capacity.picture import draw
from tests.measure.capacity.rounds import ROUNDS, Round, at_full_speed, at_rate
from tests.measure.markdown import print_head, print_row, rounded
from tests.measure.ordered.comparing import alternating
from tests.measure.ordered.servers import open_nodes
from tests.process.cluster.test_rolling_upgrade import ROOT, lay_out
from tests.redis.applications.application import JOB_S
from tests.redis.applications.balancer import haproxy, wait_for_nodes
from tests.redis.applications.run import emptied
from tests.redis.differential import redis_process

NODES, REDIS, NODE_LOST = "three nodes", "Redis", "one node lost"
TABLE_SHARE = 0.5
PICTURE_SHARES = 0.25, TABLE_SHARE, 0.75, 1.0
"""Latencies are measured at these shares of the highest rate of three nodes."""
COLUMNS = (
    *("workers", "servers", "peak rate per second", "busiest server's CPU, ms", "total CPU, ms"),
    *("paced rate", "median latency, ms", "p99 latency, ms"),
)


class Side(NamedTuple):
    """Servers that are measured: the port of their clients, and their processes."""

    port: int
    pids: list[int]


class Result(NamedTuple):
    """The rounds of one side with one number of workers."""

    fastest: list[Round]
    by_share: dict[float, Round]

    @property
    def highest_rate(self):
        return median(each.rate for each in self.fastest)


def play(load, workers, sides, seconds, shares, full_rate=None):
    """Print and return the `Result` of each side. By default, `full_rate` is that of the nodes."""
    open_calls = workers * load.calls_per_worker
    results = {name: Result([], {}) for name in sides}
    with ExitStack() as stack:
        begin = {}
        for name, side in sides.items():
            with redis.Redis("127.0.0.1", side.port, socket_timeout=JOB_S) as client:
                client.flushdb()
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            begin[name] = stack.enter_context(load.start(folder, side.port, workers))
            at_full_speed(begin[name], side.pids, open_calls, seconds / 2)  # to warm up
        for name in alternating(sides, ROUNDS):
            played = at_full_speed(begin[name], sides[name].pids, open_calls, seconds)
            results[name].fastest.append(played)
        full_rate = full_rate or results[NODES].highest_rate
        for share in shares:
            for name, side in sides.items():
                played = at_rate(begin[name], side.pids, share * full_rate, seconds)
                results[name].by_share[share] = played
    for name, result in results.items():
        print_row(load.title, str(workers), name, *cells_of(result, full_rate))
    return results


def cells_of(result, full_rate):
    calm = result.by_share[TABLE_SHARE]
    return (
        with_range([each.rate for each in result.fastest]),
        median(each.busiest_cpu_ms for each in result.fastest),
        with_range([each.total_cpu_ms for each in result.fastest]),
        TABLE_SHARE * full_rate,
        calm.median_ms,
        calm.p99_ms,
    )


def with_range(figures):
    return f"{rounded(median(figures))} ({rounded(min(figures))} to {rounded(max(figures))})"


async def kill_leader(nodes):
    """Return the processes that remain."""
    address, *_ = await nodes.addresses()
    (leader,) = [node for node in nodes.cluster.nodes if node.resp_ordered == address]
    await leader.kill()
    return [node.pid for node in nodes.cluster.nodes if node is not leader]


async def measure(load, sources, given, folder):
    """Print the rows of a load; returns its chart."""
    in_thread = trio.to_thread.run_sync
    shares = PICTURE_SHARES if given.picture else [TABLE_SHARE]
    async with AsyncExitStack() as stack:
        clusters, sides = {}, {}
        for name, source in sources.items():
            nodes = await stack.enter_async_context(open_nodes(source, has_disks=True))
            port = stack.enter_context(haproxy(nodes.cluster.nodes, emptied(folder / name)))
            clusters[name] = nodes
            sides[name] = Side(port, nodes.pids)
        port = free_port()
        disk = "--dir", emptied(folder / REDIS), "--appendonly", "yes"
        server = stack.enter_context(redis_process(given.redis, port, *disk))
        sides[REDIS] = Side(port, [server.pid])

        if not given.only_many:
            await in_thread(play, load, load.few_workers, sides, given.seconds, [TABLE_SHARE])
        results = await in_thread(play, load, load.many_workers, sides, given.seconds, shares)
        full_rate = results[NODES].highest_rate
        if not given.only_many:
            pids = await kill_leader(clusters[NODES])
            await in_thread(wait_for_nodes, folder / NODES, len(pids))
            remaining = {NODE_LOST: Side(sides[NODES].port, pids)}
            results |= await in_thread(
                play, load, load.many_workers, remaining, given.seconds, shares, full_rate
            )
    return {
        name: {share * full_rate: played for share, played in result.by_share.items()}
        for name, result in results.items()
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("loads", nargs="*", help=f"of {', '.join(LOADS)}; default: all")
    parser.add_argument("--beside", metavar="COMMIT", help="also measure nodes of this commit")
    parser.add_argument("--picture", metavar="FILE", type=Path, help="draw latency by rate as SVG")
    parser.add_argument("--only-many", action="store_true", help="only many workers, no lost node")
    parser.add_argument("--redis", metavar="PATH", default="redis-server", help="of that program")
    parser.add_argument("--seconds", type=float, default=2, help="of a round")
    given = parser.parse_args()
    if not {*given.loads} <= {*LOADS}:
        parser.error(f"the loads are {', '.join(LOADS)}")
    charts = {}
    with tempfile.TemporaryDirectory() as folder:
        sources = {NODES: ROOT}
        if given.beside:
            lay_out(Path(folder), given.beside)
            sources[f"nodes of {given.beside}"] = Path(folder, "earlier")
        print_head("load", *COLUMNS)
        for name in given.loads or LOADS:
            load = LOADS[name]
            charts[load.title] = trio.run(measure, load, sources, given, Path(folder))
    if given.picture:
        given.picture.write_text(draw(charts))


if __name__ == "__main__":
    main()

"""Counts the bytecodes per call in simulated clusters of several sizes.

    python -m tests.measure.steps.cluster_size [--nodes 3 12 48] [--functions LOAD]

Only HyperCache's own Python code counts, without trio and the simulated network. The busiest node
limits a cluster, so its count gives the estimated throughput relative to the smallest cluster.
Nodes' counts include their background work. Clients find the table of owners already computed,
which a new process has to do once.
"""

import argparse
import sys
from collections import Counter, defaultdict
from contextlib import contextmanager
from functools import cache, partial
from typing import NamedTuple

import trio
from loguru import logger

from actors.testing import run_virtual
from tests.cluster.kit.memory_cluster import QUIET
from tests.measure.steps.under_load import is_product
from tests.redis.port.ports import ports, say

START = "connect, `get`, close"
PAUSED = "`incr` of one key after a pause"
PAUSE_S = 0.6
"""Long enough for the client to probe a node before it writes."""

CLIENT = "client"


class Cost(NamedTuple):
    """Bytecodes per call. The client's are listed by function."""

    client: Counter
    all_nodes: float
    busiest_node: float


@contextmanager
def counted(counts):
    """Add to `counts[process][function]`. The current task must have started the cluster."""
    caller = trio.lowlevel.current_task()
    nodes = caller.child_nurseries[0]

    @cache
    def process_of(task):
        if task is caller or task.parent_nursery is None:
            return CLIENT
        return task if task.parent_nursery is nodes else process_of(task.parent_nursery.parent_task)

    def on_call(frame, *_):
        module = frame.f_globals.get("__name__", "")
        if not is_product(module) or not trio.lowlevel.in_trio_task():
            return None
        functions = counts[process_of(trio.lowlevel.current_task())]
        name = f"{module}.{frame.f_code.co_qualname}"

        def on_step(_frame, event, _):
            if event == "opcode":
                functions[name] += 1

        frame.f_trace = on_step  # first, or Python omits the opcodes of a function's first call
        frame.f_trace_opcodes = True
        frame.f_trace_lines = False
        return on_step

    previous = sys.gettrace()
    sys.settrace(on_call)
    try:
        yield
    finally:
        sys.settrace(previous)


async def cost_of(call, times, pause_s=0.0):
    """Return the average cost of `call(number)`. The pauses between calls do not count."""
    counts = defaultdict(Counter)
    await call(times)
    for number in range(times):
        await trio.sleep(pause_s)
        with counted(counts):
            await call(number)
    client = Counter({name: count / times for name, count in counts.pop(CLIENT, {}).items()})
    nodes = [functions.total() / times for functions in counts.values()]
    return Cost(client, sum(nodes), max(nodes))


async def start_client(cluster, number):
    async with cluster.client("n1") as client:
        await client.get(f"k{number}")
        await trio.sleep(0.02)  # include the remaining handshakes


async def measure(size, loads=None):
    """Return the cost of the named loads, or of all. It needs virtual time."""
    async with ports(size, **QUIET) as (cluster, connect), cluster.client("n1") as client:
        keys = [f"k{number}" for number in range(1000)]
        await client.set_many(dict.fromkeys(keys, 1))
        await client.get_many(keys)
        links = [await connect(name) for name in cluster.names]
        queue = await connect("n1")
        await say(queue, "SELECT 16")
        calls = {
            "`get`": (lambda n: client.get(keys[n % 1000]), 1000),
            "Redis `SET`": (lambda n: say(links[n % size], f"SET r{n} 1"), 480),
            "`get_many` of 1,000": (lambda _: client.get_many(keys), size),
            "`get_many` of 20": (lambda n: client.get_many(keys[n::50]), 48),
            "`LPUSH` to one queue": (lambda _: say(queue, "LPUSH jobs 1"), 20),
            PAUSED: (lambda _: client.incr("counter"), 5, PAUSE_S),
            START: (partial(start_client, cluster), 3),
        }
        return {load: await cost_of(*calls[load]) for load in loads or calls}


def table(clusters):
    """Return a Markdown table of the costs in each cluster, in thousands of bytecodes."""
    lines = ["| call | Python client | all nodes | relative throughput |", "|---|--:|--:|--:|"]
    for load in clusters[0]:
        costs = [each[load] for each in clusters]
        columns = (
            [cost.client.total() / 1000 for cost in costs],
            [cost.all_nodes / 1000 for cost in costs],
            [costs[0].busiest_node / cost.busiest_node for cost in costs],
        )
        cells = [" / ".join(f"{x:,.{int(x < 10)}f}" for x in each) for each in columns]
        lines.append(f"| {load} | {' | '.join(cells)} |")
    return "\n".join(lines)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 12, 48])
    parser.add_argument("--functions", nargs="+", metavar="LOAD", help="break down the client cost")
    options = parser.parse_args()
    logger.remove()
    clusters = [run_virtual(partial(measure, size, options.functions)) for size in options.nodes]
    print(table(clusters))  # noqa: T201
    for load in options.functions or ():
        print(f"\n{load}")  # noqa: T201
        for name, _ in clusters[-1][load].client.most_common(25):
            print(*(f"{each[load].client[name]:9,.0f}" for each in clusters), name)  # noqa: T201


if __name__ == "__main__":
    main()

"""Measures the keys per second that clusters of several sizes serve.

    python -m tests.measure.growth [--nodes 3 6 12 24] [--seconds 3]

The rates are derived from the nodes' CPU time per key, because all nodes share this machine. The
clusters run at the same time and take turns, so that a slowdown of the machine affects all alike.
Each node needs about 70 MB of memory. The output is JSON.
"""

import argparse
import json
from collections import defaultdict
from contextlib import AsyncExitStack

import trio

from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.workload import Access, Data, Measurement, fill, measure
from cluster.client import connect
from cluster.launch import launch_cluster
from tests.measure.redis_client import connect_redis

SERVED = "Thousand keys a second, if each node has a core that is half busy"
BUSY_US = 500_000
SLICES = 3
LOADS = {
    "set_many of 1,000": ("python", Measurement(Access.SET, 1, 1_000)),
    "get_many of 100": ("python", Measurement(Access.GET, 1, 100)),
    "32 sets in flight": ("python", Measurement(Access.SET, 32, 0)),
    "sequential set": ("python", Measurement(Access.SET, 1, 0)),
    "pipeline of 1,000 SET": ("redis", Measurement(Access.SET, 1, 1_000)),
    "MGET of 100": ("redis", Measurement(Access.GET, 1, 100)),
}


async def start(stack, size, data):
    """Start and fill a cluster. Return its process ids and a client for each protocol."""
    enter = stack.enter_async_context
    cluster = await enter(launch_cluster(size, options=("--resp", "127.0.0.1:0")))
    cache = await enter(connect(*cluster.addresses, timeout=30))
    await fill(cache, data)
    redis = await enter(connect_redis([cluster.nodes[0].resp]))
    return cluster.pids, {"python": cache, "redis": redis}


async def rates(clusters, data, protocol, cell, seconds):
    """Return thousands of keys per second, by cluster size."""
    slices, slice_s = defaultdict(list), seconds / SLICES
    for _ in range(SLICES):
        for size, (pids, clients) in clusters.items():
            counts = await measure(clients[protocol], data, cell, slice_s / 10, slice_s, pids)
            slices[size].append(counts)
    return {
        size: size * BUSY_US / SliceCounts.merge(each).figures().node_cpu_us / 1000
        for size, each in slices.items()
    }


async def curves(sizes, seconds, settle_s=35):
    data = Data.make(10_000, 100, 100, 1)
    async with AsyncExitStack() as stack:
        clusters = {size: await start(stack, size, data) for size in sizes}
        await trio.sleep(settle_s)  # anti-entropy compares the records that were just written
        return [
            {"table": SERVED, "name": name, "values": await rates(clusters, data, *load, seconds)}
            for name, load in LOADS.items()
        ]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 12, 24])
    parser.add_argument("--seconds", type=float, default=3, help="for each load and size")
    options = parser.parse_args()
    print(json.dumps({"curves": trio.run(curves, options.nodes, options.seconds)}))  # noqa: T201

"""Compares writes from asyncio with 12 nodes and with 3, for keys that exist and for new ones.

    python tests/bench/growth/twelve_nodes.py [slices]

prints CPU time of all nodes and their received frames for a key: medians of alternating slices.
"""

import asyncio
import itertools
import sys
from statistics import median

import trio

from cluster.bench.accounting import cpu_seconds
from cluster.bench.nodes.statistics import read_metrics, received_but_heartbeats
from cluster.client.asyncio import connect
from cluster.launch import launch_cluster

VALUE = bytes(100)


async def batches(cache, keys):
    for _ in range(10):
        await cache.set_many(dict.fromkeys(itertools.islice(keys, 1000), VALUE))
    return 10_000


async def in_flight(cache, keys):
    async def caller():
        for _ in range(60):
            await cache.set(next(keys), VALUE)

    await asyncio.gather(*(caller() for _ in range(32)))
    return 32 * 60


async def cost(cluster, cache, load, keys):
    async def frames():
        metrics = [await read_metrics(cache, node.id) for node in cluster.nodes]
        return sum(map(received_but_heartbeats, metrics))

    before, used_s = await frames(), cpu_seconds(cluster.pids)
    count = await load(cache, keys)
    took_s = cpu_seconds(cluster.pids) - used_s
    return took_s / count * 1e6, (await frames() - before - len(cluster.nodes)) / count


async def compare(small, large, slices):
    sources = {
        "existing": map("old:{}".format, itertools.cycle(range(10_000))),
        "new": map("new:{}".format, itertools.count()),
    }
    async with (
        connect(*small.addresses, timeout=30) as one,
        connect(*large.addresses, timeout=30) as other,
    ):
        for (name, keys), load in itertools.product(sources.items(), (batches, in_flight)):
            rows = [
                (*await cost(small, one, load, keys), *await cost(large, other, load, keys))
                for _ in range(1 + slices)
            ]
            us, frames, large_us, large_frames = map(median, zip(*rows[1:], strict=True))
            print(  # noqa: T201 - its output
                f"{load.__name__}, {name} keys: {us:.0f} and {large_us:.0f} µs "
                f"({large_us / us:.1f} times); {frames:.3f} and {large_frames:.3f} frames"
            )


async def main(slices):
    async with launch_cluster(3) as small, launch_cluster(12) as large:
        await trio.to_thread.run_sync(asyncio.run, compare(small, large, slices))


if __name__ == "__main__":
    trio.run(main, int(sys.argv[1]) if sys.argv[1:] else 9)

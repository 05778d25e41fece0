"""Measures the CPU time that a killed node adds to the others, at a fixed rate of calls.

    python tests/measure/load/headroom.py [LOAD ...] [--nodes 3] [--rates 100 400] [--seconds 8]

Two clusters get the same calls in the same seconds, so that a noisy machine affects both alike. One
of them has lost a node. Calls of eight clients begin at random times, whether earlier ones have
ended or not. For each load and rate it prints the CPU time of a node in both clusters.
"""

import argparse
import itertools
import random
import sys
from contextlib import AsyncExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))

import trio

from cluster.bench.accounting import cpu_seconds
from cluster.client import connect
from cluster.launch import launch_cluster

CLIENTS = 8
KEYS = [f"key {number}" for number in range(5_000)]
VALUE = b"x" * 100
LOADS = {
    "get": lambda cache, key: cache.get(key),
    "set": lambda cache, key: cache.set(key, VALUE),
    "incr": lambda cache, key: cache.incr(f"count {key}"),
}


async def start(stack, nodes):
    """Return a new cluster that has all keys, and its clients."""
    cluster = await stack.enter_async_context(launch_cluster(nodes))
    clients = (connect(*cluster.addresses, timeout=30) for _ in range(CLIENTS))
    caches = [await stack.enter_async_context(each) for each in clients]
    await caches[0].set_many(dict.fromkeys(KEYS, VALUE))
    for cache in caches:
        await cache.get_many(KEYS[:100])  # from now on it uses the direct path
    return cluster, caches


async def offer(load, clients, rate, seconds):
    """Make the same calls in each cluster; `clients` has a list for each. Failures end the run."""
    chance = random.Random(1)
    due = trio.current_time()
    async with trio.open_nursery() as nursery:
        for _ in range(round(rate * seconds)):
            due += chance.expovariate(rate)
            await trio.sleep_until(due)
            key = chance.choice(KEYS)
            for caches in clients:
                nursery.start_soon(load, chance.choice(caches), key)


async def measure(options):
    async with AsyncExitStack() as stack:
        whole, whole_caches = await start(stack, options.nodes)
        reduced, reduced_caches = await start(stack, options.nodes)
        groups = [whole.pids, reduced.pids[:-1]]
        clients = [whole_caches, reduced_caches]
        await reduced.nodes[-1].kill()
        for name, rate in itertools.product(options.loads, options.rates):
            await offer(LOADS[name], clients, rate, 2)
            before_s = [cpu_seconds(pids) for pids in groups]
            await offer(LOADS[name], clients, rate, options.seconds)
            whole_us, reduced_us = (
                1e6 * (cpu_seconds(pids) - began_s) / len(pids) / (rate * options.seconds)
                for pids, began_s in zip(groups, before_s, strict=True)
            )
            sys.stdout.write(
                f"{name}, {options.nodes} nodes, {rate}/s: a node takes {whole_us:.0f} us for a "
                f"call, after the loss {reduced_us:.0f} us: {reduced_us / whole_us:.2f} times\n"
            )
            sys.stdout.flush()


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("loads", nargs="*", default=[*LOADS], help=f"of {', '.join(LOADS)}")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rates", type=int, nargs="+", default=[100, 400])
    parser.add_argument("--seconds", type=float, default=8.0)
    trio.run(measure, parser.parse_args())


if __name__ == "__main__":
    main()

"""Measures the CPU time that a killed node adds to the others, at a fixed rate of calls.

    python tests/measure/load/headroom.py [LOAD ...] [--nodes 3] [--rates 400 800] [--seconds 8]

Calls of eight clients begin at random times, whether earlier ones have ended or not. For each load
and rate it prints the CPU time of the surviving nodes for a call: with all nodes, and as a multiple
of that in the seconds after the kill and once the node is known to be dead.
"""

import argparse
import random
import sys
from contextlib import AsyncExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[3]))

import trio

from cluster.bench.accounting import cpu_seconds
from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster

CLIENTS = 8
KEYS = [f"key {number}" for number in range(5_000)]
VALUE = b"x" * 100
LOADS = {
    "get": lambda cache, key: cache.get(key),
    "set": lambda cache, key: cache.set(key, VALUE),
    "incr": lambda cache, key: cache.incr(f"count {key}"),
}


class Calls:
    """Makes the calls of one load, and counts those that fail."""

    def __init__(self, caches, load, rate):
        self.caches = caches
        self.load = load
        self.rate = rate
        self.chance = random.Random(1)
        self.failed = 0

    async def call(self):
        try:
            await self.load(self.chance.choice(self.caches), self.chance.choice(KEYS))
        except ClusterError:
            self.failed += 1

    async def cpu_for_a_call(self, pids, seconds):
        """Make the calls of some seconds. Returns the CPU seconds of one process for each."""
        before_s = cpu_seconds(pids)
        count = round(self.rate * seconds)
        due = trio.current_time()
        async with trio.open_nursery() as nursery:
            for _ in range(count):
                due += self.chance.expovariate(self.rate)
                if due > trio.current_time():
                    await trio.sleep_until(due)
                nursery.start_soon(self.call)
        return (cpu_seconds(pids) - before_s) / len(pids) / count


async def measure(name, nodes, rate, seconds):
    async with launch_cluster(nodes) as cluster, AsyncExitStack() as stack:
        caches = [
            await stack.enter_async_context(connect(*cluster.addresses)) for _ in range(CLIENTS)
        ]
        await caches[0].set_many(dict.fromkeys(KEYS, VALUE), timeout=30)
        for cache in caches:
            await cache.get_many(KEYS[:100], timeout=30)  # from now on it uses the direct path
        calls = Calls(caches, LOADS[name], rate)
        survivors = cluster.pids[:-1]
        await calls.cpu_for_a_call(survivors, 2)
        well_s = await calls.cpu_for_a_call(survivors, seconds)
        await cluster.nodes[-1].kill()
        first_s = await calls.cpu_for_a_call(survivors, seconds)
        later_s = await calls.cpu_for_a_call(survivors, seconds)
    sys.stdout.write(
        f"{name}, {nodes} nodes, {rate}/s: {well_s * 1e6:.0f} us for a call at each node "
        f"({well_s * rate:.2f} cores); after the kill {first_s / well_s:.2f} times that, "
        f"later {later_s / well_s:.2f}; {calls.failed} calls failed\n"
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("loads", nargs="*", default=[*LOADS], help=f"of {', '.join(LOADS)}")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--rates", type=int, nargs="+", default=[400, 800])
    parser.add_argument("--seconds", type=float, default=8.0)
    options = parser.parse_args()
    for name in options.loads:
        for rate in options.rates:
            trio.run(measure, name, options.nodes, rate, options.seconds)


if __name__ == "__main__":
    main()

"""Measures reads that a client serves from its own memory, in each kind of program.

    python tests/measure/near_hits.py

A hit may take 10 microseconds at most, a tenth of the time of a GET from one Redis on the same
machine. For comparison there is a read from a fake node that only looks into a dict.
"""

import asyncio
import sys
import time
from pathlib import Path

import trio

ROOT = Path(__file__).parents[2]
sys.path.insert(0, str(ROOT))

from cluster.client import asyncio as on_asyncio  # noqa: E402
from cluster.client import blocking  # noqa: E402
from cluster.client import trio as on_trio  # noqa: E402
from tests.client.kit.threaded_nodes import nodes_beside  # noqa: E402
from tests.measure.markdown import print_head, print_row  # noqa: E402

HIT_US_MAX = 10.0
HITS, READS = 50_000, 300
VALUES = {"a 100-byte string": "x" * 100, "a small dict": {"name": "Ada", "age": 36}}


def shown(program, value, hit_us, read_us):
    print_row(f"{program}, {value}", hit_us, read_us)
    return hit_us <= HIT_US_MAX


def in_threads(addresses):
    with blocking.connect(*addresses, near=3600) as cache:
        for name, value in VALUES.items():
            cache.set("k", value)
            begun = time.perf_counter()
            for _ in range(HITS):
                cache.get("k")
            hit = time.perf_counter()
            for _ in range(READS):
                cache.get_entry("k")
            end = time.perf_counter()
            yield name, (hit - begun) / HITS * 1e6, (end - hit) / READS * 1e6


async def in_tasks(connect, addresses):
    found = []
    async with connect(*addresses, near=3600) as cache:
        for name, value in VALUES.items():
            await cache.set("k", value)
            begun = time.perf_counter()
            for _ in range(HITS):
                await cache.get("k")
            hit = time.perf_counter()
            for _ in range(READS):
                await cache.get_entry("k")
            end = time.perf_counter()
            found.append((name, (hit - begun) / HITS * 1e6, (end - hit) / READS * 1e6))
    return found


def main():
    with nodes_beside() as town:
        rows = {
            "threads": list(in_threads(town.addresses)),
            "asyncio": asyncio.run(in_tasks(on_asyncio.connect, town.addresses)),
            "trio": trio.run(in_tasks, on_trio.connect, town.addresses),
        }
    print_head("client and value", "hit, µs", "read from a fake node, µs")
    slow = [row for program in rows for row in rows[program] if not shown(program, *row)]
    return not slow


if __name__ == "__main__":
    sys.exit(not main())

"""Measures a failover, a restart and a copy of a large ordered database, on three real nodes.

    python -m tests.measure.ordered.failover [--keys N]

One client writes sessions all the time, through a node that keeps running.
"""

# ruff: noqa: T201 - a command

import argparse
import random
import shutil
import tempfile
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from cluster.bench.accounting import resident_bytes
from cluster.bench.nodes.statistics import total_of
from tests.measure.ordered.servers import open_nodes
from tests.measure.ordered.sessions import SESSION_BYTES, fill, session_keys, storing

STEP_CPU = "hypercache_dist_step_cpu_max_seconds"
RESTART_S = 300


@asynccontextmanager
async def writing(client, keys, what):
    """Write during a block, and print its duration and the longest wait for an answer."""
    began, waits, has_ended = trio.current_time(), [], trio.Event()

    async def write():
        while not has_ended.is_set():
            asked = trio.current_time()
            await client.ask({0: [storing(random.choice(keys), SESSION_BYTES)]})
            waits.append(trio.current_time() - asked)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        yield
        has_ended.set()
    took_s = trio.current_time() - began
    print(f"{what}: {took_s:.1f} s, {len(waits):,} writes, the slowest in {max(waits):.2f} s")


async def print_steps(servers, what):
    steps = [f"{1000 * total_of(x, STEP_CPU):.0f}" for x in (await servers.metrics()).values()]
    print(f"longest step on each node {what}: {', '.join(steps)} ms of CPU time")


async def measure(count, folder):
    options = "--data-dir", str(folder / "{node}"), "--watch-steps"
    async with open_nodes(has_disks=False, options=options) as servers:
        keys, empty_bytes = session_keys(count), servers.resident_bytes()
        await fill([servers], keys)
        resident = [(resident_bytes(pid) - empty_bytes) // count for pid in servers.pids]
        print(f"bytes per key: {await servers.memory_bytes() / count:.0f}, resident {resident}")
        await print_steps(servers, "while filling")
        by_port = {node.resp_ordered: node for node in servers.cluster.nodes}
        leader, other, _ = map(by_port.get, await servers.addresses())
        client = await servers.connect(other.resp_ordered)
        async with writing(client, keys, "the leader is killed"):
            await trio.sleep(1)
            await leader.kill()
            await trio.sleep(3)
        async with writing(client, keys, "it restarts"):
            await leader.restart(RESTART_S)
        await leader.kill()
        shutil.rmtree(folder / leader.id)
        async with writing(client, keys, "it restarts with an empty disk"):
            await leader.restart(RESTART_S)
        await print_steps(servers, "at the end")
        assert await client.ask({0: [("DBSIZE",)]}) == [count]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    with tempfile.TemporaryDirectory(prefix="hypercache-") as name:
        trio.run(measure, parser.parse_args().keys, Path(name))

"""Measures the cost of TLS, compression and disks, and the duration of a restart.

    python -m tests.measure.option_costs [tls] [compression] [disk] [restart]

Two clusters differ only in the option. They do the same work in alternating slices, so that a
slowdown of the machine affects both alike.
"""

import argparse
import random
import shutil
import tempfile
from contextlib import AsyncExitStack
from pathlib import Path

import attrs
import trio

from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.generator import DataShape, open_generator
from cluster.bench.load.workload import Access, Data, Measurement, fill, measure
from cluster.client import connect
from cluster.launch import launch_cluster
from cluster.launch.certificate import make_certificate
from cluster.wire.formats.frame_compression import FrameCompressor
from tests.measure.markdown import print_head, print_row

KEYS = 1_000
SLICES = 8
WARM_S = 0.2
MIXED = Measurement(Access.MIXED, 32, 0)
WRITES = Measurement(Access.SET, 32, 0), Measurement(Access.SET, 1, 0)
WORDS = (
    *("user", "name", "mail", "street", "city", "order", "price", "amount", "total", "created"),
    *("true", "false", "null", "example", "shipped", "pending", "paid", "open", "closed", "of"),
)


def values_of(size):
    return Data.make(KEYS, size, size, 1)


def text_of(seed, size):
    """Return words as in a JSON document."""
    rng = random.Random(seed)
    words = (f'"{rng.choice(WORDS)}": {rng.randrange(10_000)}, ' for _ in range(size // 8 + 1))
    return "".join(words).encode()[:size]


async def compare(flags, loads, seconds, tls=None):
    """Print the ratios for each load, which is a title, its data and its calls."""
    async with AsyncExitStack() as stack:
        sides = []
        for options, authority in (((), None), (flags, tls)):
            cluster = await stack.enter_async_context(launch_cluster(3, options=options))
            client = connect(*cluster.addresses, timeout=10, tls=authority)
            sides.append((await stack.enter_async_context(client), cluster.pids))
        print_head(f"relative to no `{flags[0]}`", "node CPU", "throughput", "median latency")
        for title, data, cell in loads:
            for cache, _ in sides:
                await fill(cache, data)
            slices = [], []
            for side in (0, 1, 1, 0) * (SLICES // 2):
                cache, pids = sides[side]
                slices[side].append(
                    await measure(cache, data, cell, WARM_S, seconds / SLICES, pids)
                )
            plain, changed = (SliceCounts.merge(each).figures() for each in slices)
            names = "node_cpu_us", "operations_per_s", "p50_ms"
            print_row(title, *(getattr(changed, name) / getattr(plain, name) for name in names))


async def tls(folder, options):
    files = await make_certificate(folder)
    flags = "--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca
    await compare(flags, [(MIXED.title, values_of(100), MIXED)], options.seconds, files.ca)


async def compression(_, options):
    noise = values_of(10_000)
    text = attrs.evolve(noise, values=[text_of(seed, 10_000) for seed in range(KEYS)])
    compress = FrameCompressor(1 << 26).compress
    loads = []
    for kind, data in {"text": text, "random bytes": noise}.items():
        share = sum(len(compress(each)) for each in data.values) / sum(map(len, data.values))
        loads.append((f"{kind}, compressed to {share:.0%}", data, MIXED))
    await compare(("--compression", "zstd"), loads, options.seconds)


async def disk(folder, options):
    loads = [(cell.title, values_of(100), cell) for cell in WRITES]
    await compare(("--data-dir", f"{folder}/{{node}}"), loads, options.seconds)


async def restart(folder, options):
    async with launch_cluster(3, options=("--data-dir", f"{folder}/{{node}}")) as cluster:
        async with open_generator(cluster.addresses, ()) as generator:
            await generator.fill(DataShape(options.records, 100, 100))
        await trio.sleep(2)  # until the slowest owner has written everything
        node = cluster.nodes[-1]
        print_head(f"restart with {options.records:,} records", "ready after, s")
        for keeps_journal in (True, False):
            await node.kill()
            if not keeps_journal:
                shutil.rmtree(folder / node.id)
            began = trio.current_time()
            await node.restart(120)
            print_row("journal" if keeps_journal else "empty disk", trio.current_time() - began)


PARTS = {part.__name__: part for part in (tls, compression, disk, restart)}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("parts", nargs="*", choices=PARTS, help="all if omitted")
    parser.add_argument("--seconds", type=float, default=4, help="for each load and cluster")
    parser.add_argument("--records", type=int, default=1_000_000, help="for the restart")
    given = parser.parse_args()
    for name in given.parts or PARTS:
        with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
            trio.run(PARTS[name], Path(directory), given)

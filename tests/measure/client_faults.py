"""Compares how the clients of this checkout and of an earlier commit cope with 16 faults.

    python -m tests.measure.client_faults COMMIT [FAULT ...] [--seeds 3]

Run it before changing how the client chooses or probes nodes. Simulated clients call `get`, `set`
and `incr` during one fault at a time. Each cell shows the commit's figure, and then the checkout's
if it differs. Runs are deterministic, so the commit's results are cached in `build/`. A single
different choice changes the rest of a run, so confirm a small difference with more seeds.
"""

import argparse
import hashlib
import json
import os
import random
import subprocess
import sys
import tempfile
from collections import Counter
from contextlib import AsyncExitStack
from pathlib import Path
from unittest.mock import patch

import trio
from loguru import logger

from chaos.runner.scenario import Scenario, run_simulated
from cluster.client.machine import core
from cluster.errors import ClusterError
from tests.measure.markdown import print_head, print_row, text_of

ROOT = Path(__file__).resolve().parents[2]
KEYS = 2_000
TIMEOUT_S = 2


async def healthy(world):
    await world.sleep(10)


async def pause(world, nodes, paused_s, running_s):
    for node in nodes:
        world.pause(node)
    await world.sleep(paused_s)
    for node in nodes:
        world.resume(node)
    await world.sleep(running_s)


async def paused_in_turn(world):
    for node in ("n1", "n2", "n3"):
        await pause(world, [node], 3, 3)


async def short_pauses(world):
    for _ in range(8):
        await pause(world, ["n1"], 0.7, 1.3)


async def cut_from_clients(world):
    with world.partition("c*", "n1"):
        await world.sleep(14)


async def cut_from_peers(world):
    with world.partition("n1", ["n2", "n3"]):
        await world.sleep(14)


async def lagging_node(world):
    with world.lag("n1", 400):
        await world.sleep(14)


async def frozen_replicator(world):
    with world.freeze_actor("n1", "replicator"):
        await world.sleep(14)


async def distant_node(world):
    with world.delay("n1", "*", 40, 42, both=True):
        await world.sleep(14)


async def loss_everywhere(world):
    with world.drop("*", "*", 0.1):
        await world.sleep(14)


async def lossy_node(world):
    with world.drop("n1", "*", 0.5, both=True):
        await world.sleep(30)


async def lossy_and_pausing(world):
    with world.drop("n1", "*", 0.5, both=True):
        await world.sleep(14)
        for _ in range(8):
            await pause(world, ["n2"], 0.4, 1.6)


async def lossy_and_dead(world):
    with world.drop("n1", "*", 0.5, both=True):
        await world.sleep(14)
        await world.crash("n2")
        await world.sleep(16)


async def two_paused(world):
    await pause(world, ["n1", "n2"], 8, 4)


async def all_cut(world):
    with world.partition("c*", "n*"):
        await world.sleep(8)
    await world.sleep(4)


async def overload(world):
    with world.limit_cpu("n*", 0.02):
        await world.sleep(8)


async def one_slow_under_load(world):
    with world.limit_cpu("n*", 0.1), world.limit_cpu("n1", 0.1):
        await world.sleep(6)


FAULTS = {
    fault.__name__: fault
    for fault in (
        healthy, paused_in_turn, short_pauses, cut_from_clients, cut_from_peers, lagging_node,
        frozen_replicator, distant_node, loss_everywhere, lossy_node, lossy_and_pausing,
        lossy_and_dead, two_paused, all_cut, overload, one_slow_under_load,
    )
}  # fmt: skip
NODES = {lossy_and_dead: 5}
USUAL_THINK_TIMES_S = [0.2, 0.2, 1.0, 1.0, 1.0]
THINK_TIMES_S = {overload: [0.02] * 64, one_slow_under_load: [0.1] * 12}
"""The mean time between two calls, for each client."""


async def keep_calling(cache, think_s, rng, done, totals):
    calls = (
        lambda number: cache.get(f"k{number}"),
        lambda number: cache.set(f"k{number}", 1),
        lambda number: cache.incr(f"c{number}"),
    )
    while not done.is_set():
        await trio.sleep(rng.expovariate(1 / think_s))
        started = trio.current_time()
        try:
            await rng.choice(calls)(rng.randrange(KEYS))
        except ClusterError:
            totals["failed"] += 1
        else:
            totals["completed"] += 1
        totals["seconds"] += trio.current_time() - started


def simulate(name, seed):
    """Return the numbers of completed calls, failed calls and probes, and the calls' total time."""
    fault, totals = FAULTS[name], Counter()
    think_times_s = THINK_TIMES_S.get(fault, USUAL_THINK_TIMES_S)

    async def scenario(world):
        async with AsyncExitStack() as stack:
            caches = [
                await stack.enter_async_context(world.cache(timeout=TIMEOUT_S))
                for _ in think_times_s
            ]
            for cache in caches[::2]:  # Half of the clients open the direct path.
                await cache.get_many([f"w{number}" for number in range(40)])
                await cache.get("w")
            await world.sleep(1)
            done = trio.Event()
            with patch.object(core, "RingRequest", wraps=core.RingRequest) as probe:
                async with trio.open_nursery() as nursery:
                    for number, cache in enumerate(caches):
                        think_s, rng = think_times_s[number], random.Random(1000 * seed + number)
                        nursery.start_soon(keep_calling, cache, think_s, rng, done, totals)
                    await fault(world)
                    done.set()
            totals["probes"] = probe.call_count

    nodes = NODES.get(fault, 3)
    result = run_simulated(Scenario(name, scenario, nodes=nodes), seed=seed, flows=False)
    assert not result.error, result.error
    return totals


def simulate_in(source, name, seeds):
    """Return the totals of each seed, using the product in the folder `source`."""
    code = "import runpy, sys; runpy.run_path(sys.argv[1])['print_totals'](*sys.argv[2:])"
    command = [sys.executable, "-c", code, __file__, name, *map(str, seeds)]
    environment = os.environ | {"PYTHONPATH": str(ROOT)}  # The working directory comes first.
    output = subprocess.check_output(command, cwd=source, env=environment)
    return [json.loads(line) for line in output.splitlines()]


def print_totals(name, *seeds):
    assert Path(core.__file__).is_relative_to(Path.cwd()), core.__file__
    logger.remove()
    for seed in seeds:
        print(json.dumps(simulate(name, int(seed))))  # noqa: T201 - for the parent process


def cached_runs(commit, name, count):
    """Return a commit's totals for the first `count` seeds, and simulate only the missing ones."""
    version = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:8]
    path = ROOT / "build" / "client_faults" / f"{commit}-{version}" / f"{name}.json"
    runs = json.loads(path.read_text()) if path.exists() else []
    if len(runs) < count:
        with tempfile.TemporaryDirectory() as source:
            command = ["git", "archive", commit, "actors", "chaos", "cluster"]
            archive = subprocess.check_output(command, cwd=ROOT)
            subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
            runs += simulate_in(source, name, range(len(runs), count))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(json.dumps(runs))
    return runs[:count]


def figures_of(runs):
    totals = sum(map(Counter, runs), Counter())
    mean_ms = 1000 * totals["seconds"] / (totals["completed"] + totals["failed"])
    return [*map(text_of, (totals["completed"], totals["failed"], mean_ms, totals["probes"]))]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("commit")
    parser.add_argument("faults", nargs="*", metavar="fault", help=", ".join(FAULTS))
    parser.add_argument("--seeds", type=int, default=3)
    given = parser.parse_args()
    if unknown := set(given.faults) - FAULTS.keys():
        parser.error(f"unknown faults: {', '.join(sorted(unknown))}")
    command = ["git", "rev-parse", "--verify", given.commit]
    commit = subprocess.check_output(command, cwd=ROOT, text=True).strip()
    print_head("fault", "completed", "failed", "mean latency, ms", "probes", "runs that differ")
    for name in given.faults or FAULTS:
        before = cached_runs(commit, name, given.seeds)
        now = simulate_in(ROOT, name, range(given.seeds))
        pairs = zip(figures_of(before), figures_of(now), strict=True)
        cells = [old if old == new else f"{old} → {new}" for old, new in pairs]
        print_row(name, *cells, sum(old != new for old, new in zip(before, now, strict=True)))


if __name__ == "__main__":
    main()

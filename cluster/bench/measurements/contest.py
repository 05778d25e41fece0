"""The contest with the bare stack: measures every cell in slices that alternate between both.

Slices go A B B A ..., so that a machine that gets slower, or noisier, affects both sides alike.
"""

import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.accounting import machine, resident_bytes
from cluster.bench.findings import Begin
from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.generator import DataShape, Generator, SideName, open_generator
from cluster.bench.load.workload import Measurement
from cluster.bench.measurements.memory import cpu_share, measure_memory
from cluster.bench.nodes.statistics import NodeCounters, read_counters
from cluster.bench.results import CellResult, Results
from cluster.client import Cache, connect
from cluster.launch import LocalCluster, launch_cluster

NODES: Final = 3
CONNECT_TIMEOUT_S: Final = 10.0
SLICES: Final = 8
WARM_S: Final = 0.15
IDLE_SETTLE_S: Final = 2.0
IDLE_S: Final = 10.0
BARE_COMMAND: Final = (sys.executable, "-m", "cluster.bench.bare.stack")


@attrs.frozen
class ContestPlan:
    """The settings of a contest.

    Attributes:
        cells: the measurements, in this order.
        keys: number of keys.
        value_bytes: size of a value.
        seconds: time for each cell and side.
        targets: nodes of a running cluster; empty: a private one of three processes.
        product: whether the product is measured.
        bare: whether the bare stack is measured.
        memory_records: records of the memory measurement; 0: none.
        node_options: further options of the nodes of a private cluster.
        log_dir: folder for the logs of private clusters; None: they are not kept.
    """

    cells: Sequence[Measurement]
    keys: int
    value_bytes: int
    seconds: float
    targets: Sequence[str] = ()
    product: bool = True
    bare: bool = True
    memory_records: int = 0
    node_options: Sequence[str] = ()
    log_dir: Path | None = None

    @property
    def shape(self) -> DataShape:
        """The data of the cells."""
        return DataShape(self.keys, self.value_bytes, self.value_bytes)

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        steps_per_side = 1 + len(self.cells) * SLICES
        steps = 0
        if self.product:
            steps += steps_per_side
        if self.bare:
            steps += steps_per_side
        if self.product and not self.targets:
            steps += 1  # the idle nodes
        if self.memory_records:
            steps += 1
        return steps


@attrs.frozen
class Side:
    """The product or the bare stack: its load process and, if it is private, its cluster."""

    name: SideName
    generator: Generator
    cluster: LocalCluster | None
    cache: Cache | None = None
    """A client to read the nodes' counters; None if they have none."""
    nodes: Sequence[str] = ()
    """Ids of its nodes."""

    async def counters(self) -> NodeCounters:
        """Return the sum of its nodes' counters."""
        return await read_counters(self.cache, self.nodes) if self.cache else NodeCounters.add(())


async def run(plan: ContestPlan, begin: Begin) -> Results:
    """Perform all measurements of a plan.

    Raises:
        LaunchError: a node did not start.
        Unavailable: the cluster does not answer.
        LoadError: an operation failed.
    """
    results = Results(setup=_setup(plan), cells=[])
    async with AsyncExitStack() as stack:
        sides = [await stack.enter_async_context(side) for side in _sides(plan)]
        results = attrs.evolve(results, **await _preload(plan, sides, begin))
        for cell in plan.cells:
            results.cells.append(await _measure(plan, cell, sides, begin))
    if plan.memory_records:
        begin(f"memory: {plan.memory_records:,} records on one node")
        memory = await measure_memory(plan.memory_records, plan.node_options, plan.log_dir)
        results = attrs.evolve(results, memory=memory)
    return results


def _sides(plan: ContestPlan) -> list[Any]:
    sides = []
    if plan.product:
        sides.append(_product_side(plan))
    if plan.bare:
        sides.append(_bare_side(plan))
    return sides


@asynccontextmanager
async def _product_side(plan: ContestPlan) -> AsyncIterator[Side]:
    async with AsyncExitStack() as stack:
        cluster: LocalCluster | None = None
        addresses: Sequence[str] = plan.targets
        pids: Sequence[int] = ()
        if not addresses:
            launched = launch_cluster(NODES, options=plan.node_options, log_dir=plan.log_dir)
            cluster = await stack.enter_async_context(launched)
            addresses, pids = cluster.addresses, cluster.pids
        cache = await stack.enter_async_context(connect(*addresses, timeout=CONNECT_TIMEOUT_S))
        members = (await cache.control("members"))["members"]
        nodes = [member["id"] for member in members if member["state"] == "alive"]
        generator = await stack.enter_async_context(open_generator(addresses, pids))
        yield Side(SideName.PRODUCT, generator, cluster, cache, nodes)


@asynccontextmanager
async def _bare_side(plan: ContestPlan) -> AsyncIterator[Side]:
    async with (
        launch_cluster(
            NODES, command=BARE_COMMAND, node_prefix="b", log_dir=plan.log_dir
        ) as cluster,
        open_generator(cluster.addresses, cluster.pids, SideName.BARE) as generator,
    ):
        yield Side(SideName.BARE, generator, cluster)


async def _preload(plan: ContestPlan, sides: Sequence[Side], begin: Begin) -> dict[str, Any]:
    """Write all keys once; return the memory per record, and the CPU use of the idle cluster."""
    found: dict[str, Any] = {}
    for side in sides:
        begin(f"{side.name.value}: writing {plan.keys:,} keys")
        pids = side.cluster.pids if side.cluster else []
        before = sum(map(resident_bytes, pids))
        await side.generator.fill(plan.shape)
        if side.name is SideName.PRODUCT and pids:
            grown = sum(map(resident_bytes, pids)) - before
            found["bytes_per_record"] = grown / (plan.keys * NODES)
            begin(f"{side.name.value}: idle")
            await trio.sleep(IDLE_SETTLE_S)
            found["idle_share"] = await cpu_share(pids, IDLE_S)
    return found


async def _measure(
    plan: ContestPlan, cell: Measurement, sides: Sequence[Side], begin: Begin
) -> CellResult:
    samples: dict[SideName, list[SliceCounts]] = {name: [] for name in SideName}
    counted: list[NodeCounters] = []
    for number in range(SLICES):
        for side in sides if number % 2 == 0 else reversed(sides):
            begin(f"{side.name.value}: {cell.title}")
            before = await side.counters()
            sample = await side.generator.measure(cell, plan.shape, WARM_S, plan.seconds / SLICES)
            samples[side.name].append(sample)
            counted.append((await side.counters()).since(before))
    product = samples[SideName.PRODUCT]
    operations = sum(sample.operations + sample.warm_operations for sample in product)
    traffic = NodeCounters.add(counted).traffic(operations)
    return CellResult(cell, product, samples[SideName.BARE], traffic)


def _setup(plan: ContestPlan) -> dict[str, Any]:
    return {
        "nodes": list(plan.targets) or NODES,
        "consistency": "QUORUM",
        "keys": plan.keys,
        "value_bytes": plan.value_bytes,
        "seconds": plan.seconds,
        "slices": SLICES,
        **machine(),
    }

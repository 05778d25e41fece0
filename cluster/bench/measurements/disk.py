"""The cost of `--data-dir`: `--disk` of the benchmark.

* **Writes**: two private clusters do the same work in alternating slices. One of them keeps its
  records on disks. Its writes wait for a sync, which concurrent writes share.
* **A restart**: a node with many records is killed and started again, first with its disk, then
  without it. With the disk it pulls only what it has missed.
"""

import shutil
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any, ClassVar, Final

import attrs
import trio

from cluster.bench.findings import MS_PER_S, STEP_MS_MAX, Begin, Figure, Findings
from cluster.bench.load.generator import DataShape, open_generator
from cluster.bench.load.workload import Access, Data, Measurement, fill
from cluster.bench.measurements.option_costs import (
    KEYS,
    NODES,
    SEED,
    TIMEOUT_S,
    CostPlan,
    PairSide,
    alternate,
    open_pair,
)
from cluster.bench.nodes.statistics import pauses_of, read_metrics
from cluster.client import connect
from cluster.launch import LocalCluster, launch_cluster
from cluster.services.journal.syncing import sync_file

PARALLEL: Final = Measurement(Access.SET, 32, batch=0)
SEQUENTIAL: Final = Measurement(Access.SET, 1, batch=0)
SLICES: Final = 16
THROUGHPUT_RATIO_MIN: Final = 0.7
P50_RATIO_MAX: Final = 2.0
"""The limit for a lone write, as a multiple of the time without disks. One sync is extra."""
SYNCS: Final = 200
DISK_RATIO_MAX: Final = 2.5
"""Most bytes on the disk by those of keys and records in memory."""

SAVED_S: Final = 2.0
"""Seconds after which everything is on the disks, also on the slowest owner."""

READY_S: Final = 120.0
PULLED: Final = "hypercache_dist_transfer_bytes_total"


@attrs.frozen(kw_only=True)
class DiskPlan(CostPlan):
    """The settings for disks.

    Attributes:
        records: number of records of the node that restarts.
    """

    steps: ClassVar[int] = 5

    records: int = 1_000_000


async def run_disk(plan: DiskPlan, begin: Begin) -> Findings:
    """Measure a cluster with disks next to one without, and the restart of a node.

    Raises:
        LaunchError: a node did not start.
        ClusterError: an operation failed.
    """
    found = plan.findings("Disks")
    found.setup["records"] = plan.records
    with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
        options = ("--data-dir", f"{directory}/{{node}}")
        async with open_pair(plan, options, common=("--watch-steps",)) as sides:
            found.figures.extend(await _writes(plan, sides, Path(directory), begin))
        shutil.rmtree(directory)
        log_dir = None if plan.log_dir is None else plan.log_dir / "restart"
        async with launch_cluster(NODES, options=options, log_dir=log_dir) as cluster:
            begin(f"{plan.records:,} records")
            async with open_generator(cluster.addresses, ()) as generator:
                await generator.fill(DataShape(plan.records, plan.value_bytes, plan.value_bytes))
            await trio.sleep(SAVED_S)
            found.figures.append(await _size(cluster, Path(directory)))
            begin("a restart with its disk")
            found.figures.extend(await _restart(cluster, "with its disk"))
            begin("a restart with an empty disk")
            await cluster.nodes[-1].kill()
            shutil.rmtree(Path(directory) / cluster.nodes[-1].id)
            found.figures.extend(await _restart(cluster, "without it"))
    return found


async def _writes(
    plan: DiskPlan, sides: tuple[PairSide, PairSide], directory: Path, begin: Begin
) -> list[Figure]:
    """Compare writes of both clusters, and find the longest step of a node with a disk."""
    data = Data.make(KEYS, plan.value_bytes, plan.value_bytes, SEED)
    for side in sides:
        await fill(side.cache, data)
    _, disk_side = sides
    before = await _all_metrics(disk_side)
    begin("concurrent writes, with and without disks")
    in_memory, on_disk = await alternate(sides, data, PARALLEL, plan.seconds, SLICES)
    figures = [
        Figure(
            name=f"{PARALLEL.title}: throughput with disks by without",
            value=on_disk.operations_per_s / in_memory.operations_per_s,
            bound=THROUGHPUT_RATIO_MIN,
            is_least=True,
            note=f"{on_disk.operations_per_s:,.0f} vs {in_memory.operations_per_s:,.0f} per second",
        )
    ]
    begin("sequential writes")
    in_memory, on_disk = await alternate(sides, data, SEQUENTIAL, plan.seconds, SLICES)
    sync_ms = _bare_sync_ms(directory / "probe")
    figures.append(
        Figure(
            name=f"{SEQUENTIAL.title}: p50 with disks by without",
            value=on_disk.p50_ms / in_memory.p50_ms,
            bound=P50_RATIO_MAX + sync_ms / in_memory.p50_ms,
            note=f"{on_disk.p50_ms:.2f} vs {in_memory.p50_ms:.2f} ms; sync {sync_ms:.2f} ms",
        )
    )
    after = await _all_metrics(disk_side)
    pauses = [pauses_of(before[node], after[node]) for node in after]
    figures.append(
        Figure(
            name="CPU time of the longest step of a node with a disk",
            value=max(each.step_cpu_s or 0.0 for each in pauses) * MS_PER_S,
            unit="ms",
            bound=STEP_MS_MAX,
        )
    )
    return figures


def _bare_sync_ms(path: Path) -> float:
    """Return the median time to append a few bytes to a new file and sync them."""
    took_s = []
    with path.open("ab", buffering=0) as file:
        for _ in range(SYNCS):
            began = time.perf_counter()
            file.write(bytes(100))
            sync_file(file.fileno())
            took_s.append(time.perf_counter() - began)
    return statistics.median(took_s) * MS_PER_S


async def _all_metrics(side: PairSide) -> dict[str, dict[str, Any]]:
    return {node.id: await read_metrics(side.cache, node.id) for node in side.nodes.nodes}


async def _size(cluster: LocalCluster, directory: Path) -> Figure:
    """Compare the size of a journal with that of the records."""
    node = cluster.nodes[-1]
    async with connect(node.ws, timeout=TIMEOUT_S) as cache:
        status = await cache.control("status", node=node.id, timeout=TIMEOUT_S)
    on_disk = sum(each.stat().st_size for each in (directory / node.id).iterdir())
    return Figure(
        name="bytes on the disk by bytes of keys and records",
        value=on_disk / status["bytes"],
        bound=DISK_RATIO_MAX,
        note=f"{on_disk / 1e6:,.0f} vs {status['bytes'] / 1e6:,.0f} MB",
    )


async def _restart(cluster: LocalCluster, how: str) -> list[Figure]:
    """Kill the last node, and start it again."""
    node = cluster.nodes[-1]
    if node.running:
        await node.kill()
    began = trio.current_time()
    await node.restart(READY_S)
    took_s = trio.current_time() - began
    async with connect(node.ws, timeout=TIMEOUT_S) as cache:
        metrics = await read_metrics(cache, node.id)
    pulled = sum(each["value"] for each in metrics[PULLED]["series"])
    return [
        Figure(name=f"restart {how}: until it is ready", value=took_s, unit="s"),
        Figure(name=f"restart {how}: pulled from others", value=pulled / 1e6, unit="MB"),
    ]

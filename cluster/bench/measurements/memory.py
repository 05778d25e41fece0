"""The resources of a cluster: CPU when idle, memory per record, longest pauses."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from cluster.bench.accounting import cpu_seconds, resident_bytes
from cluster.bench.load.generator import DataShape, open_generator
from cluster.bench.nodes.stage import CONNECT_TIMEOUT_S
from cluster.bench.nodes.statistics import pauses_of, read_metrics
from cluster.bench.results import Memory
from cluster.client import connect
from cluster.launch import launch_cluster

VALUE_BYTES: Final = 100
OVERWRITE_MIN_BYTES: Final = 50
OVERWRITE_MAX_BYTES: Final = 150
SETTLE_S: Final = 1.0


async def cpu_share(pids: Sequence[int], seconds: float) -> float:
    """Measure the CPU use of all these processes together, as a share of one core."""
    start_s = trio.current_time()
    before_s = cpu_seconds(pids)
    await trio.sleep(seconds)
    return (cpu_seconds(pids) - before_s) / (trio.current_time() - start_s)


async def measure_memory(records: int, options: Sequence[str], log_dir: Path | None) -> Memory:
    """Load one node, then overwrite every record with a value of another size, in another order.

    Args:
        records: number of records, with keys of 16 bytes and values of 100.
        options: further options of the node.
        log_dir: folder for the node's logs; None: they are not kept.

    Raises:
        LaunchError: the node did not start.
        LoadError: a write failed.
    """
    loaded = DataShape(records, VALUE_BYTES, VALUE_BYTES)
    overwritten = DataShape(records, OVERWRITE_MIN_BYTES, OVERWRITE_MAX_BYTES, seed=2)
    async with (
        launch_cluster(
            1, options=[*options, "--watch-steps"], log_dir=log_dir, node_prefix="m"
        ) as cluster,
        open_generator(cluster.addresses, cluster.pids) as generator,
        connect(*cluster.addresses, timeout=CONNECT_TIMEOUT_S) as cache,
    ):
        [node] = cluster.nodes
        empty_bytes = resident_bytes(node.pid)
        metrics = await read_metrics(cache, node.id)
        resident = []
        for shape in (loaded, overwritten):
            await generator.fill(shape)
            await trio.sleep(SETTLE_S)
            resident.append((resident_bytes(node.pid) - empty_bytes) / records)
        pauses = pauses_of(metrics, await read_metrics(cache, node.id))
    loaded_bytes, overwritten_bytes = resident
    return Memory(records, loaded_bytes, overwritten_bytes, pauses)

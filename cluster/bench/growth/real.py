"""The cost of a key in clusters of node processes, by their size.

The clusters of all sizes run at the same time, and get each load in alternating slices, so that a
machine that slows down affects all alike. First they are all idle together, without a client.

The frames of a call are those that nodes receive during a slice, without their heartbeats, and
without as many frames as they received in the same time before it: these are for comparing
replicas. The median of the slices counts, since on a busy machine a late owner causes further
frames.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from statistics import median
from typing import Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds, machine, resident_bytes
from cluster.bench.findings import Begin, Curve, Findings
from cluster.bench.growth.curves import (
    CPU,
    FRAMES,
    IDLE,
    LOADS,
    MEMORY,
    OURS,
    REDIS,
    SERVED,
    LoadKind,
    bounds,
    served,
)
from cluster.bench.growth.redis_client import RedisPipelines, connect_redis
from cluster.bench.growth.redis_cluster import launch_redis_cluster
from cluster.bench.load.counts import MICROSECONDS
from cluster.bench.load.workload import Data, Store, fill, measure
from cluster.bench.nodes.statistics import read_metrics, received_but_heartbeats
from cluster.client import Cache, connect
from cluster.launch import LocalCluster, launch_cluster
from cluster.redis.port.parsing import check_parser

TITLE: Final = "Growth"
SIZES: Final = (3, 6, 12, 24)
PROCESSES_MAX: Final = 100
"""Most nodes of all clusters together; each is a process of about 70 MB."""

KEYS: Final = 10_000
VALUE_BYTES: Final = 100
SEED: Final = 1
SLICES: Final = 3
WARM_SHARE: Final = 0.1
REST_SHARE: Final = 0.75
"""Part of the idle time that nodes get before it, to compare the replicas that were just
written."""
TIMEOUT_S: Final = 30.0
REDIS_SHARE: Final = 0.25
"""Part of the time that Redis Cluster gets, which makes more calls in it."""


@attrs.frozen(kw_only=True)
class GrowthPlan:
    """The settings of the measurement.

    Attributes:
        sizes: numbers of nodes, in rising order.
        seconds: time for each load and size.
        idle_s: time in which idle nodes are measured: two intervals of comparisons.
        redis_server: the program of Redis; empty: Redis Cluster is left out.
        node_options: further options of all nodes.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    sizes: Sequence[int] = SIZES
    seconds: float = 4.0
    idle_s: float = 20.0
    redis_server: str = ""
    node_options: Sequence[str] = ()
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return len(self.sizes) + 1 + len(LOADS)


@attrs.define
class _Sum:
    """What the slices of one load have counted in one cluster."""

    keys: int = 0
    cpu_s: float = 0.0
    frames: list[float] = attrs.field(factory=list)
    """For a call, in each slice."""

    @property
    def cpu_us(self) -> float:
        return self.cpu_s / self.keys * MICROSECONDS


async def run_growth(plan: GrowthPlan, begin: Begin) -> Findings:
    """Measure clusters of all sizes.

    Raises:
        ConfigError: the extra `redis` is missing.
        LaunchError: a node did not start.
        ClusterError: an operation failed.
    """
    check_parser()
    data = Data.make(KEYS, VALUE_BYTES, VALUE_BYTES, SEED)
    setup = {"seconds": plan.seconds, "keys": KEYS, "value_bytes": VALUE_BYTES} | machine()
    async with AsyncExitStack() as stack:
        clusters: dict[int, LocalCluster] = {}
        redis_clients: dict[int, RedisPipelines] = {}
        redis_pids: dict[int, list[int]] = {}
        for size in plan.sizes:
            begin(f"starting {size} nodes")
            if plan.redis_server:
                starting = launch_redis_cluster(plan.redis_server, size)
                redis_clients[size], redis_pids[size] = await stack.enter_async_context(starting)
                await fill(redis_clients[size], data)
            clusters[size] = await stack.enter_async_context(_launch(plan, size, data))
        begin("idle")
        pids = {
            OURS: {size: each.pids for size, each in clusters.items()},
            REDIS: redis_pids,
        }
        curves = await _idle(plan.idle_s, pids)
        clients = {
            size: await stack.enter_async_context(_connect(clusters[size])) for size in clusters
        }
        slice_s = plan.seconds / SLICES
        redis_slice_s = slice_s * REDIS_SHARE
        for load in LOADS:
            begin(load.name)
            sums = {size: _Sum() for size in clients}
            redis_sums = {size: _Sum() for size in redis_clients if load.is_redis}
            for _ in range(SLICES):
                for size, sum_ in sums.items():
                    await clients[size].slice(load, data, slice_s, sum_)
                for size, sum_ in redis_sums.items():
                    await _slice(
                        redis_clients[size], redis_pids[size], load, data, redis_slice_s, sum_
                    )
            curves += _curves(load, sums, redis_sums)
        if redis_clients:
            setup["redis"] = await _version(redis_clients[plan.sizes[0]])
    return Findings(TITLE, setup, bounds(curves), sorted(curves, key=_place))


class _MeasuredCluster:
    """One cluster of our nodes, with a client of each protocol."""

    def __init__(self, cluster: LocalCluster, cache: Cache, redis: RedisPipelines) -> None:
        self._cluster: Final = cluster
        self._cache: Final = cache
        self._redis: Final = redis
        self._frames = 0.0
        self._read_s = 0.0

    async def lap(self) -> tuple[float, float]:
        """Return the frames that all nodes have received since the last call, and the seconds."""
        nodes = self._cluster.nodes
        began_s = trio.current_time()
        metrics = [await read_metrics(self._cache, node.id) for node in nodes]
        frames_before, last_read_s = self._frames, self._read_s
        self._frames = sum(map(received_but_heartbeats, metrics))
        self._read_s = (began_s + trio.current_time()) / 2
        metric_requests = len(nodes)
        return self._frames - frames_before - metric_requests, self._read_s - last_read_s

    async def slice(self, load: LoadKind, data: Data, seconds: float, sum_: _Sum) -> None:
        """Run a load after a pause that is at least as long, and add what it has cost."""
        await trio.sleep_until(self._read_s + seconds)
        idle_frames, paused_s = await self.lap()
        store = self._redis if load.is_redis else self._cache
        calls = await _slice(store, self._cluster.pids, load, data, seconds, sum_)
        frames, took_s = await self.lap()
        idle_frames_per_s = idle_frames / paused_s
        sum_.frames.append((frames - idle_frames_per_s * took_s) / calls)


@asynccontextmanager
async def _launch(plan: GrowthPlan, size: int, data: Data) -> AsyncIterator[LocalCluster]:
    options = ("--resp", "127.0.0.1:0", *plan.node_options)
    log_dir = None if plan.log_dir is None else plan.log_dir / f"{size}-nodes"
    async with launch_cluster(size, options=options, log_dir=log_dir) as cluster:
        async with connect(*cluster.addresses, timeout=TIMEOUT_S) as cache:
            await fill(cache, data)
        yield cluster


@asynccontextmanager
async def _connect(cluster: LocalCluster) -> AsyncIterator[_MeasuredCluster]:
    async with (
        connect(*cluster.addresses, timeout=TIMEOUT_S) as cache,
        connect_redis([cluster.nodes[0].resp]) as redis,
    ):
        client = _MeasuredCluster(cluster, cache, redis)
        await client.lap()
        yield client


async def _idle(seconds: float, pids: dict[str, dict[int, list[int]]]) -> list[Curve]:
    """Return CPU and memory of idle nodes, given their processes by store and size."""
    await trio.sleep(seconds * REST_SHARE)
    used_s = {(name, size): cpu_seconds(pids[name][size]) for name in pids for size in pids[name]}
    await trio.sleep(seconds)
    curves = []
    for name, by_size in pids.items():
        took_s = {size: cpu_seconds(each) - used_s[name, size] for size, each in by_size.items()}
        shares = {size: 100 * took_s[size] / size / seconds for size in took_s}
        resident = {size: median(map(resident_bytes, each)) / 1e6 for size, each in by_size.items()}
        if by_size:
            curves += [Curve(IDLE, name, shares, is_relative=True), Curve(MEMORY, name, resident)]
    return curves


async def _slice(
    store: Store, pids: Sequence[int], load: LoadKind, data: Data, seconds: float, sum_: _Sum
) -> float:
    """Run a load for a while, add its CPU time, and return the number of calls."""
    counts = await measure(store, data, load.cell, seconds * WARM_SHARE, seconds, pids)
    assert counts.node_cpu_s is not None, "the nodes are on this machine"
    sum_.keys += counts.operations
    sum_.cpu_s += counts.node_cpu_s
    return (counts.operations + counts.warm_operations) / (load.cell.batch or 1)


def _curves(load: LoadKind, sums: dict[int, _Sum], redis_sums: dict[int, _Sum]) -> list[Curve]:
    cpu_us = {size: each.cpu_us for size, each in sums.items()}
    curves = [
        Curve(CPU, load.name, cpu_us, is_relative=True),
        Curve(FRAMES, load.name, {size: median(each.frames) for size, each in sums.items()}),
        served(load.name, cpu_us),
    ]
    if redis_sums:
        cpu_us = {size: each.cpu_us for size, each in redis_sums.items()}
        curves.append(Curve(CPU, load.in_redis_cluster, cpu_us, is_relative=True))
    return curves


def _place(curve: Curve) -> int:
    return (CPU, FRAMES, IDLE, MEMORY, SERVED).index(curve.table)


async def _version(client: RedisPipelines) -> str:
    [info] = await client.ask({0: [("INFO", "server")]})
    _, _, after_label = info.partition(b"redis_version:")
    version = after_label.split()[0]
    return str(version.decode())

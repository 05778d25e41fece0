"""The cost of operations at level LINEARIZABLE, next to those at QUORUM, on real processes.

`python -m cluster.bench --atomic` runs a private cluster of three nodes. One client writes and
reads sequential calls at both levels in alternating slices, so that a change in the
machine's load affects both alike. Each key is written several times in a row: the first write at
LINEARIZABLE takes two rounds of messages, the following ones take one. Then there are many writes
in flight (`throughput`). A node coordinates at both levels, so that nothing else differs; the
savings of clients on the direct path at QUORUM are a separate figure. Finally many clients, each
with its own connections, increment one counter.
"""

import itertools
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

import attrs
import trio

from cluster.bench.accounting import machine
from cluster.bench.findings import MS_PER_S, Begin, Figure, Findings
from cluster.bench.load.counts import percentile
from cluster.bench.measurements.throughput import IN_FLIGHT, LEVELS, compare_throughput
from cluster.client import Cache, Consistency, connect
from cluster.errors import Timeout
from cluster.launch import launch_cluster

READ_FACTOR_MAX: Final = 1.2
FIRST_WRITE_FACTOR_MAX: Final = 2.0
NEXT_WRITE_FACTOR_MAX: Final = 1.2
INCREMENT_MS_MAX: Final = 2.0

NODES: Final = 3
SLICES: Final = 8
TURNS: Final = 4
"""Writes of one key in a row, and then reads."""

VALUE: Final = b"v" * 100
TIMEOUT_S: Final = 10.0
COUNTER: Final = "counter"
P50: Final = 0.5


@attrs.frozen(kw_only=True)
class AtomicPlan:
    """The settings of the measurement.

    Attributes:
        seconds: time for both levels together, in each measurement, and again for the counter.
        clients: number of clients that increment one counter at the same time.
        node_options: further options of the nodes.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    seconds: float = 8.0
    clients: int = 64
    node_options: Sequence[str] = ()
    log_dir: Path | None = None

    @property
    def steps(self) -> int:
        """Steps that a progress bar counts."""
        return 2 + len(IN_FLIGHT)


@attrs.define
class _Took:
    """Durations of the operations at one level, in seconds."""

    first_writes: list[float] = attrs.field(factory=list)
    next_writes: list[float] = attrs.field(factory=list)
    reads: list[float] = attrs.field(factory=list)


async def run_atomic(plan: AtomicPlan, begin: Begin) -> Findings:
    """Measure both levels, and a counter.

    Raises:
        LaunchError: a node did not start.
        ClusterError: an operation failed.
    """
    findings = Findings("Atomic operations", _setup(plan), [])
    async with (
        launch_cluster(NODES, options=plan.node_options, log_dir=plan.log_dir) as cluster,
        connect(*cluster.addresses, timeout=TIMEOUT_S, direct=False) as cache,
        connect(*cluster.addresses, timeout=TIMEOUT_S, direct=True) as direct,
    ):
        begin("sequential calls at QUORUM and at LINEARIZABLE")
        findings.figures.extend(await _compare(cache, plan.seconds))
        nodes = [node.id for node in cluster.nodes]
        findings.figures.extend(
            await compare_throughput(cache, direct, nodes, cluster.pids, plan.seconds, begin)
        )
        begin(f"{plan.clients} clients increment one counter")
        findings.figures.extend(await _count(cluster.addresses, plan))
    return findings


async def _compare(cache: Cache, seconds: float) -> list[Figure]:
    took = {level: _Took() for level in LEVELS}
    numbers = itertools.count()
    for turn in range(SLICES):
        for level in LEVELS if turn % 2 else reversed(LEVELS):
            until = trio.current_time() + seconds / SLICES / len(LEVELS)
            while trio.current_time() < until:
                await _use(cache, f"{level.name}/{next(numbers)}", level, took[level])
    quorum, linearizable = (took[level] for level in LEVELS)
    return [
        _factor(
            "first set of a key",
            quorum.first_writes,
            linearizable.first_writes,
            FIRST_WRITE_FACTOR_MAX,
        ),
        _factor(
            "further sets of it",
            quorum.next_writes,
            linearizable.next_writes,
            NEXT_WRITE_FACTOR_MAX,
        ),
        _factor("get", quorum.reads, linearizable.reads, READ_FACTOR_MAX),
    ]


async def _use(cache: Cache, key: str, level: Consistency, took: _Took) -> None:
    """Write a key several times, then read it as often."""
    for turn in range(TURNS):
        began = trio.current_time()
        await cache.set(key, VALUE, consistency=level)
        (took.next_writes if turn else took.first_writes).append(trio.current_time() - began)
    for _ in range(TURNS):
        began = trio.current_time()
        await cache.get(key, consistency=level)
        took.reads.append(trio.current_time() - began)


def _factor(what: str, quorum: list[float], linearizable: list[float], bound: float) -> Figure:
    quorum_ms, linearizable_ms = (
        percentile(sorted(each), P50) * MS_PER_S for each in (quorum, linearizable)
    )
    return Figure(
        name=f"{what}: LINEARIZABLE by QUORUM, p50",
        value=linearizable_ms / quorum_ms,
        unit="times",
        bound=bound,
        note=f"{linearizable_ms:.3f} ms vs {quorum_ms:.3f} ms, {len(linearizable):,} operations",
    )


async def _count(addresses: Sequence[str], plan: AtomicPlan) -> list[Figure]:
    """Increment one counter from many clients; each increment must count once."""
    sums: list[int] = []
    unknown = 0

    async def increment(cache: Cache, until: float) -> None:
        nonlocal unknown
        while trio.current_time() < until:
            try:
                sums.append(await cache.incr(COUNTER))
            except Timeout:
                unknown += 1

    async with AsyncExitStack() as stack:
        clients = [
            await stack.enter_async_context(connect(*addresses, timeout=TIMEOUT_S))
            for _ in range(plan.clients)
        ]
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            for cache in clients:
                nursery.start_soon(increment, cache, began + plan.seconds)
        took_s = trio.current_time() - began
        total = await clients[0].get(COUNTER, consistency=Consistency.LINEARIZABLE)
    repeated_answers = len(sums) - len(set(sums))
    lost = max(0, len(sums) - total)
    counted_twice = max(0, total - len(sums) - unknown)
    wrong = repeated_answers + lost + counted_twice
    return [
        Figure(
            name=f"an increment of one counter by {plan.clients} clients",
            value=took_s * MS_PER_S / len(sums),
            unit="ms",
            bound=INCREMENT_MS_MAX,
            note=f"{len(sums) / took_s:,.0f} per second; {unknown} with an unknown outcome",
        ),
        Figure(name="increments lost or counted twice", value=wrong, bound=0),
    ]


def _setup(plan: AtomicPlan) -> dict[str, Any]:
    return {
        "nodes": NODES,
        "seconds": plan.seconds,
        "clients": plan.clients,
        "value_bytes": len(VALUE),
        **machine(),
    }

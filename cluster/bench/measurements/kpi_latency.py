"""Compares the p95 latency of a cluster with the in-process baseline, and with coordinated calls.

The slowest 5 % of the calls determine a p95, so a brief slowdown of the machine would dominate a
workload that is measured in one stretch. Alternating the two sides is not enough, because four
processes suffer more from a competing one than the single process of the baseline does. Each round
therefore gives one short slice to every workload and side, which spreads a slowdown over all of
them. The p95 is taken over the calls of all rounds.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from cluster.bench.findings import Begin, Figure
from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.generator import DataShape, Generator, SideName, open_generator
from cluster.bench.load.workload import Access, Measurement
from cluster.launch import launch_cluster

FACTOR_MAX: Final[Mapping[Access, float]] = {Access.SET: 3.0, Access.GET: 2.0}
"""The targets, for single calls as for many in flight."""
CELLS: Final = [
    Measurement(kind, in_flight, 0) for in_flight in (1, 32, 128) for kind in FACTOR_MAX
]
NODES: Final = 3
SLICE_S: Final = 0.1
WARM_S: Final = 0.02
"""Unmeasured start of each slice, in which the processes of the other side become idle."""
SHAPE: Final = DataShape(10_000, 100, 100)
DIRECT: Final = "client-direct: p95 is under that through a coordinator by"
DIRECT_BUSY: Final = "the same with 8 gets in flight"
DIRECT_CELLS: Final[Mapping[str, Measurement]] = {
    DIRECT: Measurement(Access.MIXED, 1, 0),
    DIRECT_BUSY: Measurement(Access.GET, 8, 0),
}
DIRECT_MIN: Final = 15.0
"""Least saving of the direct path, in percent."""


def rounds_for(seconds: float) -> int:
    """Return the number of rounds that give each workload and side this much time."""
    return max(1, round(seconds / SLICE_S))


async def measure_latencies(
    seconds: float, options: Sequence[str], log_dir: Path | None, begin: Begin
) -> list[Figure]:
    """Measure the 95th percentile of sets and gets, relative to the in-process baseline.

    Raises:
        LaunchError: a node did not start.
        LoadError: an operation failed.
    """
    begin(f"writing {SHAPE.keys:,} keys")
    async with (
        launch_cluster(NODES, options=options, log_dir=log_dir, node_prefix="k") as cluster,
        open_generator(cluster.addresses, cluster.pids) as product,
        open_generator((), (), SideName.IN_PROCESS) as baseline,
        open_generator(cluster.addresses, cluster.pids, SideName.DIRECT) as direct,
        open_generator(cluster.addresses, cluster.pids, SideName.COORDINATED) as coordinated,
    ):
        for side in (product, baseline):
            await side.fill(SHAPE)
        sides = dict.fromkeys(CELLS, (product, baseline))
        sides |= dict.fromkeys(DIRECT_CELLS.values(), (direct, coordinated))
        counts = await _interleave(sides, seconds, begin)
    return [
        *(_factor(cell, *counts[cell]) for cell in CELLS),
        *(_saved(name, *counts[cell]) for name, cell in DIRECT_CELLS.items()),
    ]


async def _interleave(
    sides: Mapping[Measurement, Sequence[Generator]], seconds: float, begin: Begin
) -> dict[Measurement, list[SliceCounts]]:
    """Measure all workloads in rounds, and return the merged slices of each of their sides."""
    rounds = rounds_for(seconds)
    slices = defaultdict[tuple[Measurement, Generator], list[SliceCounts]](list)
    for number in range(rounds + 1):
        begin(f"latencies, round {number} of {rounds}" if number else "warming up")
        for cell, pair in sides.items():
            for side in pair if number % 2 else reversed(pair):
                counts = await side.measure(cell, SHAPE, WARM_S, seconds / rounds)
                if number:
                    slices[cell, side].append(counts)
    return {
        cell: [SliceCounts.merge(slices[cell, side]) for side in pair]
        for cell, pair in sides.items()
    }


def _factor(cell: Measurement, product: SliceCounts, baseline: SliceCounts) -> Figure:
    measured = product.figures()
    base = baseline.figures()
    return Figure(
        name=f"QUORUM {cell.title}: p95 by that of the in-process baseline",
        value=measured.p95_ms / base.p95_ms,
        unit="times",
        bound=FACTOR_MAX[cell.kind],
        note=f"{measured.p95_ms:.2f} ms vs {base.p95_ms:.2f} ms; p50 {measured.p50_ms:.2f} vs "
        f"{base.p50_ms:.2f} ms",
    )


def _saved(name: str, direct: SliceCounts, coordinated: SliceCounts) -> Figure:
    """Return the share of the p95 latency that the direct path saves."""
    measured = direct.figures()
    base = coordinated.figures()
    return Figure(
        name=name,
        value=(1 - measured.p95_ms / base.p95_ms) * 100,
        unit="%",
        bound=DIRECT_MIN if name == DIRECT else None,
        is_least=True,
        note=f"{DIRECT_CELLS[name].title}: {measured.p95_ms:.2f} ms vs {base.p95_ms:.2f} ms; "
        f"p50 {measured.p50_ms:.2f} vs {base.p50_ms:.2f} ms",
    )

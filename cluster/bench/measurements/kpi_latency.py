"""Latencies of a cluster next to the in-process baseline, in alternating slices."""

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
SLICES: Final = 4
WARM_S: Final = 0.15
SHAPE: Final = DataShape(10_000, 100, 100)
STEPS: Final = 2 + len(CELLS)
DIRECT: Final = "client-direct: p95 is under that through a coordinator by"
DIRECT_BUSY: Final = "the same with 8 gets in flight"
DIRECT_CELLS: Final[Mapping[str, Measurement]] = {
    DIRECT: Measurement(Access.MIXED, 1, 0),
    DIRECT_BUSY: Measurement(Access.GET, 8, 0),
}
DIRECT_MIN: Final = 15.0
"""Least saving of the direct path, in percent."""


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
    ):
        for side in (product, baseline):
            await side.fill(SHAPE)
        figures = []
        for cell in CELLS:
            begin(f"{cell.title}, over TCP and in-process")
            figures.append(_factor(cell, *await _alternate(cell, seconds, (product, baseline))))
        begin("direct and coordinated calls")
        async with (
            open_generator(cluster.addresses, cluster.pids, SideName.DIRECT) as direct,
            open_generator(cluster.addresses, cluster.pids, SideName.COORDINATED) as coordinated,
        ):
            for name, cell in DIRECT_CELLS.items():
                figures.append(
                    _saved(name, *await _alternate(cell, 2 * seconds, (direct, coordinated)))
                )
    return figures


async def _alternate(
    cell: Measurement, seconds: float, sides: Sequence[Generator]
) -> list[SliceCounts]:
    """Measure a cell in slices that alternate between the sides; merge the slices of each."""
    samples: dict[Generator, list[SliceCounts]] = {side: [] for side in sides}
    for turn in range(SLICES):
        for side in sides if turn % 2 else reversed(sides):
            samples[side].append(await side.measure(cell, SHAPE, WARM_S, seconds / SLICES))
    return [SliceCounts.merge(each) for each in samples.values()]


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

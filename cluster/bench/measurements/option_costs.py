"""The cost of a node option: `--tls` and `--compression` of the benchmark.

Two private clusters differ in that option alone. Both do the same work, in alternating slices, so
that a change in the machine's load affects both alike.

* **TLS** on every connection. The connections are open before the measurement; the cost of opening
  one is a separate figure.
* **Compression** of frames, with text and with random values. It saves bytes on the network, of
  which the loopback interface has plenty. So the figures are the reduction of frame sizes, and the
  processor time that it takes.
"""

import random
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import ClassVar, Final

import attrs
import trio

from cluster.bench.accounting import cpu_seconds, machine
from cluster.bench.findings import MS_PER_S, Begin, Figure, Findings
from cluster.bench.load.counts import Figures, SliceCounts
from cluster.bench.load.workload import Access, Data, Measurement, fill, measure
from cluster.client import Cache, connect
from cluster.errors import ConfigError
from cluster.launch import LocalCluster, launch_cluster
from cluster.launch.certificate import make_certificate
from cluster.wire.formats.frame_compression import FrameCompressor
from cluster.wire.formats.limits import offered

NODES: Final = 3
KEYS: Final = 1_000
SEED: Final = 1
SLICES: Final = 8
WARM_S: Final = 0.2
TIMEOUT_S: Final = 10.0

TLS_CPU_FACTOR_MAX: Final = 1.3
TLS_CELLS: Final = (Measurement(Access.MIXED, 32, batch=0), Measurement(Access.MIXED, 1, batch=0))
HANDSHAKES: Final = 100

PACKED_CELL: Final = Measurement(Access.MIXED, 32, batch=0)
FRAME_MAX: Final = 64 * 1024 * 1024
WORDS: Final = (
    *("user", "name", "mail", "street", "city", "order", "price", "amount", "total", "created"),
    *("true", "false", "null", "example", "shipped", "pending", "paid", "open", "closed", "of"),
)


@attrs.frozen(kw_only=True)
class CostPlan:
    """The settings of the measurement.

    Attributes:
        steps: number of steps that a progress bar counts.
        seconds: time for both clusters together, for each kind of work.
        value_bytes: size of each value.
        log_dir: folder for the nodes' logs; None: they are not kept.
    """

    steps: ClassVar[int]

    seconds: float = 8.0
    value_bytes: int = 100
    log_dir: Path | None = None

    def findings(self, title: str) -> Findings:
        """Create the findings, without figures yet."""
        setup = {"nodes": NODES, "seconds": self.seconds, "value_bytes": self.value_bytes}
        return Findings(title, setup | machine(), [])


@attrs.frozen(kw_only=True)
class TlsPlan(CostPlan):
    """The settings for TLS."""

    steps: ClassVar[int] = len(TLS_CELLS) + 1


@attrs.frozen(kw_only=True)
class CompressionPlan(CostPlan):
    """The settings for compression."""

    steps: ClassVar[int] = 2

    value_bytes: int = 10_000


async def run_tls(plan: TlsPlan, begin: Begin) -> Findings:
    """Measure a cluster with TLS next to one without.

    Raises:
        ConfigError: the tool that creates certificates is missing.
        LaunchError: a node did not start.
        ClusterError: an operation failed.
    """
    found = plan.findings("TLS")
    with tempfile.TemporaryDirectory(prefix="hypercache-") as directory:
        files = await make_certificate(Path(directory))
        options = ("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca)
        async with open_pair(plan, options, files.ca) as sides:
            data = Data.make(KEYS, plan.value_bytes, plan.value_bytes, SEED)
            await _fill(sides, data)
            for step, cell in enumerate(TLS_CELLS):
                begin(f"{cell.title}, with and without TLS")
                name = f"{cell.title}: CPU time of the nodes, with TLS by without"
                figure = await _compare(sides, data, cell, plan.seconds, name)
                bound = TLS_CPU_FACTOR_MAX if step == 0 else None
                found.figures.append(attrs.evolve(figure, bound=bound))
            begin("connections")
            found.figures.extend([await _open_many(side) for side in sides])
    return found


async def run_compression(plan: CompressionPlan, begin: Begin) -> Findings:
    """Measure a cluster that compresses frames next to one that does not.

    Raises:
        ConfigError: the library for compression is missing.
        LaunchError: a node did not start.
        ClusterError: an operation failed.
    """
    if not offered():
        raise ConfigError("this Python was built without zstd")
    found = plan.findings("Compression")
    random_data = Data.make(KEYS, plan.value_bytes, plan.value_bytes, SEED)
    text_data = attrs.evolve(
        random_data, values=[_text(number, plan.value_bytes) for number in range(KEYS)]
    )
    async with open_pair(plan, ("--compression", "zstd")) as sides:
        for kind, data in {"text": text_data, "random": random_data}.items():
            begin(f"{kind} values, with and without compression")
            await _fill(sides, data)
            name = f"{kind} values: CPU time of the nodes"
            figure = await _compare(sides, data, PACKED_CELL, plan.seconds, name)
            found.figures.extend((_size(kind, data), figure))
    return found


# ---------------------------------------------------------------------- two clusters


@attrs.frozen
class PairSide:
    """One of the two clusters; `tls` is the certificate authority that its clients trust."""

    nodes: LocalCluster
    cache: Cache
    tls: str | None


@asynccontextmanager
async def open_pair(
    plan: CostPlan, options: Sequence[str], tls: str | None = None, *, common: Sequence[str] = ()
) -> AsyncIterator[tuple[PairSide, PairSide]]:
    """A cluster without these options, and one with them."""
    async with AsyncExitStack() as stack:

        async def open_side(name: str, options: Sequence[str], tls: str | None) -> PairSide:
            log_dir = None if plan.log_dir is None else plan.log_dir / name
            launched = launch_cluster(NODES, options=options, log_dir=log_dir)
            nodes = await stack.enter_async_context(launched)
            client = connect(*nodes.addresses, timeout=TIMEOUT_S, tls=tls)
            return PairSide(nodes, await stack.enter_async_context(client), tls)

        without = await open_side("without", common, None)
        yield without, await open_side("with", (*common, *options), tls)


async def _fill(sides: Sequence[PairSide], data: Data) -> None:
    for side in sides:
        await fill(side.cache, data)


async def alternate(
    sides: tuple[PairSide, PairSide],
    data: Data,
    cell: Measurement,
    seconds: float,
    slices: int = SLICES,
) -> tuple[Figures, Figures]:
    """Do the same work at both clusters, in alternating slices."""
    samples: tuple[list[SliceCounts], list[SliceCounts]] = ([], [])
    part_s = seconds / slices / 2
    for number in range(slices):
        order = list(zip(sides, samples, strict=True))
        if number % 2 == 0:
            order.reverse()
        for side, side_samples in order:
            sample = await measure(side.cache, data, cell, WARM_S, part_s, side.nodes.pids)
            side_samples.append(sample)
    without, with_it = (SliceCounts.merge(each).figures() for each in samples)
    return without, with_it


async def _compare(
    sides: tuple[PairSide, PairSide], data: Data, cell: Measurement, seconds: float, name: str
) -> Figure:
    """Compare the nodes' CPU time per operation with that of the first cluster."""
    without, with_option = await alternate(sides, data, cell, seconds)
    value = (with_option.node_cpu_us or 0) / (without.node_cpu_us or 1)
    return Figure(
        name=name,
        value=value,
        unit="times",
        note=f"{_figures_text(with_option)} vs {_figures_text(without)}",
    )


def _figures_text(figures: Figures) -> str:
    cpu = f"{figures.node_cpu_us or 0:.0f} + {figures.client_cpu_us:.0f} us"
    return f"{figures.operations_per_s:,.0f} per second, p50 {figures.p50_ms:.2f} ms, {cpu}"


# ---------------------------------------------------------------------- one of them


async def _open_many(side: PairSide) -> Figure:
    """Open connections one after the other."""
    node = side.nodes.nodes[0]
    before_s = cpu_seconds([node.pid])
    began = trio.current_time()
    for _ in range(HANDSHAKES):
        async with connect(node.ws, timeout=TIMEOUT_S, tls=side.tls):
            pass
    took_s = trio.current_time() - began
    return Figure(
        name=f"opening a client {'without' if side.tls is None else 'with'} TLS, node CPU",
        value=(cpu_seconds([node.pid]) - before_s) / HANDSHAKES * MS_PER_S,
        unit="ms",
        note=f"{took_s / HANDSHAKES * MS_PER_S:.1f} ms each",
    )


def _text(seed: int, size: int) -> bytes:
    """Return words as in a JSON document, different for each seed."""
    rng = random.Random(seed)  # noqa: S311 - a workload is to be repeatable, not secret
    words = (f'"{rng.choice(WORDS)}": {rng.randrange(10_000)}, ' for _ in range(size // 8 + 1))
    return "".join(words).encode()[:size]


def _size(kind: str, data: Data) -> Figure:
    packer = FrameCompressor(FRAME_MAX)
    packed = sum(len(packer.compress(value)) for value in data.values)
    whole = sum(map(len, data.values))
    return Figure(name=f"{kind} values: size on the wire", value=packed / whole, unit="times")

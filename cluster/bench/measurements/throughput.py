"""The throughput of writes at level LINEARIZABLE, next to those at QUORUM.

Many writes are in flight, over keys that are written again and again, so that at either level each
takes one round of messages. The levels differ in how many of them share a frame, so the frames are
counted, too.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, Final

import attrs

from cluster.bench.findings import Begin, Figure
from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.workload import Access, Data, Measurement, fill, measure
from cluster.bench.nodes.statistics import NodeCounters, read_counters
from cluster.client import Cache, Consistency

THROUGHPUT_MIN: Final = 0.55
IN_FLIGHT: Final = (32, 128)
KEYS: Final = 1_000
VALUE_BYTES: Final = 100
SEED: Final = 1
SLICES: Final = 8
WARM_S: Final = 0.1
LEVELS: Final = (Consistency.QUORUM, Consistency.LINEARIZABLE)


@attrs.frozen
class AtLevel:
    """A `Store` for the benchmark's workload that uses one level, with keys of its own."""

    cache: Cache
    level: Consistency

    async def set(self, key: bytes, value: bytes, /) -> None:
        """Write one key."""
        await self.cache.set(self._name(key), value, consistency=self.level)

    async def get(self, key: bytes, /) -> Any:
        """Read one key."""
        return await self.cache.get(self._name(key), consistency=self.level)

    async def set_many(self, items: Mapping[bytes, bytes], /) -> None:
        """Write several keys."""
        named = {self._name(key): value for key, value in items.items()}
        await self.cache.set_many(named, consistency=self.level)

    async def get_many(self, keys: Sequence[bytes], /) -> Any:
        """Read several keys."""
        return await self.cache.get_many(list(map(self._name, keys)), consistency=self.level)

    def _name(self, key: bytes) -> bytes:
        return b"%d/%s" % (self.level.value, key)


@attrs.define
class _Side:
    """The results of one level and client."""

    store: AtLevel
    samples: list[SliceCounts] = attrs.field(factory=list)
    sent: list[NodeCounters] = attrs.field(factory=list)

    @property
    def per_s(self) -> float:
        """Operations per second."""
        return SliceCounts.merge(self.samples).figures().operations_per_s

    def description(self) -> str:
        """Describe operations per second, frames and CPU time, for a note."""
        whole = SliceCounts.merge(self.samples)
        figures = whole.figures()
        traffic = NodeCounters.add(self.sent).traffic(whole.operations + whole.warm_operations)
        frames = "" if traffic is None else f", {traffic.frames_per_operation:.2f} frames"
        cpu = f"{figures.node_cpu_us or 0:.0f} + {figures.client_cpu_us:.0f} us"
        return f"{figures.operations_per_s:,.0f} per second (nodes + client: {cpu}{frames} each)"


async def compare_throughput(
    cache: Cache,
    asking: Cache,
    nodes: Sequence[str],
    pids: Sequence[int],
    seconds: float,
    begin: Begin,
) -> list[Figure]:
    """Write at both levels in alternating slices; return figures for each number in flight.

    Args:
        cache: a client of the cluster that lets nodes coordinate.
        asking: a client on the direct path, at QUORUM.
        nodes: ids of the nodes.
        pids: their processes.
        seconds: time for both levels together, for each number in flight; half as much for
            `asking`.
        begin: called with the name of the next measurement.

    Raises:
        ClusterError: an operation failed.
    """
    data = Data.make(KEYS, VALUE_BYTES, VALUE_BYTES, SEED)
    for level in LEVELS:
        await fill(AtLevel(cache, level), data)  # the first write of a key takes two rounds
    figures: list[Figure] = []
    for in_flight in IN_FLIGHT:
        cell = Measurement(Access.SET, in_flight, batch=0)
        begin(f"{cell.title}, at QUORUM and at LINEARIZABLE")
        sides = [_Side(AtLevel(cache, level)) for level in LEVELS]
        sides.append(_Side(AtLevel(asking, Consistency.QUORUM)))
        run = partial(measure, data=data, cell=cell, warm_s=WARM_S, pids=pids)
        for turn in range(SLICES):
            for side in sides if turn % 2 else reversed(sides):
                before = await read_counters(cache, nodes)
                sample = await run(side.store, seconds=seconds / SLICES / len(LEVELS))
                side.samples.append(sample)
                side.sent.append((await read_counters(cache, nodes)).since(before))
        figures += _compared(cell.title, *sides)
    return figures


def _compared(title: str, quorum: _Side, linearizable: _Side, direct: _Side) -> list[Figure]:
    return [
        Figure(
            name=f"{title}: LINEARIZABLE by QUORUM, operations a second",
            value=linearizable.per_s / quorum.per_s,
            unit="times",
            bound=THROUGHPUT_MIN,
            is_least=True,
            note=f"{linearizable.description()} vs {quorum.description()}",
        ),
        Figure(
            name=f"{title}: the same by QUORUM where the client asks the owners",
            value=linearizable.per_s / direct.per_s,
            unit="times",
            note=f"vs {direct.description()}",
        ),
    ]

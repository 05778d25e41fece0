"""The loads that are measured at each size, their curves and their bounds. Pure."""

from collections.abc import Mapping
from typing import Final

import attrs

from cluster.bench.findings import Curve, Figure
from cluster.bench.load.workload import Access, Measurement

BASE_NODES: Final = 3
LOAD_NODES: Final = 12
IDLE_NODES: Final = 24
"""The size to which costs are compared, and those at which loads and idle nodes have a bound."""

IDLE_RATIO_MAX: Final = 1.5
BUSY_US: Final = 500_000
"""Microseconds of each second in which a node that is well sized works."""

CPU: Final = "CPU of all nodes for a key, µs"
IDLE: Final = "CPU of an idle node, % of a core"
MEMORY: Final = "Resident memory of a node, MB"
FRAMES: Final = "Frames that nodes receive for a call"
SERVED: Final = "Thousand keys a second, if each node has a core that is half busy"
OURS: Final = "HyperCache"
REDIS: Final = "Redis Cluster"


@attrs.frozen
class LoadKind:
    """One kind of call.

    Attributes:
        name: the name of its curves.
        cell: its operations.
        is_redis: whether it uses the protocol of Redis.
        ratio_max: highest cost of a key with `LOAD_NODES`, relative to `BASE_NODES`; None: any.
    """

    name: str
    cell: Measurement
    is_redis: bool = False
    ratio_max: float | None = None

    @property
    def in_redis_cluster(self) -> str:
        """The name of its curve in Redis Cluster."""
        return f"{self.name}, {REDIS}"


LOADS: Final = (
    LoadKind("set_many of 1,000", Measurement(Access.SET, 1, 1_000), ratio_max=2.0),
    LoadKind("get_many of 100", Measurement(Access.GET, 1, 100), ratio_max=5.0),
    LoadKind("32 sets in flight", Measurement(Access.SET, 32, 0), ratio_max=5.0),
    LoadKind("sequential set", Measurement(Access.SET, 1, 0)),
    LoadKind(
        "pipeline of 1,000 SET", Measurement(Access.SET, 1, 1_000), is_redis=True, ratio_max=2.0
    ),
    LoadKind("MGET of 100", Measurement(Access.GET, 1, 100), is_redis=True, ratio_max=5.0),
)


def frames_max(nodes: int, *, is_direct: bool) -> int:
    """Return the most frames that nodes may receive for one batch."""
    return nodes if is_direct else 2 * nodes


def served(name: str, cpu_us: Mapping[int, float]) -> Curve:
    """Return the thousands of keys that a cluster serves a second, given its CPU time for one."""
    return Curve(SERVED, name, {nodes: nodes * BUSY_US / us / 1000 for nodes, us in cpu_us.items()})


def bounds(curves: list[Curve]) -> list[Figure]:
    """Return the figures of real clusters that have a bound.

    Some frames of comparisons cannot be told from those of calls here. The direct path leaves no
    room for them below its bound, so the frames of the Python client are judged in the simulation.
    """
    values = {(curve.table, curve.name): curve.values for curve in curves}
    figures = [
        _ratio(f"{load.name}: CPU", values[CPU, load.name], LOAD_NODES, load.ratio_max)
        for load in LOADS
        if load.ratio_max is not None
    ]
    figures.append(_ratio("idle node: CPU", values[IDLE, OURS], IDLE_NODES, IDLE_RATIO_MAX))
    return figures + [
        Figure(
            name=f"{load.name}: frames with {nodes} nodes",
            value=round(frames),
            bound=frames_max(nodes, is_direct=False),
        )
        for load in LOADS
        if load.is_redis
        for nodes, frames in values[FRAMES, load.name].items()
    ]


def _ratio(name: str, values: Mapping[int, float], nodes: int, bound: float) -> Figure:
    ratio = values[nodes] / values[BASE_NODES] if {nodes, BASE_NODES} <= values.keys() else None
    name = f"{name} with {nodes} nodes by {BASE_NODES}"
    return Figure(name=name, value=ratio, unit="times", bound=bound)

"""Changes the ring of a private cluster, and checks how evenly its records are spread."""

from collections.abc import Sequence
from typing import Any, Final

import trio

from cluster.bench.findings import Figure
from cluster.bench.load.generator import LoadError
from cluster.bench.nodes.stage import Stage
from cluster.client import Cache
from cluster.errors import ClusterError, Unavailable

CHANGE_S: Final = 300.0
"""Seconds after which a change counts as failed."""
DECIDE_S: Final = 15.0
LOOK_S: Final = 0.05
LOOK_TIMEOUT_S: Final = 2.0

SHARE_OFF_MAX: Final = 10.0


async def farthest_share(cache: Cache, members: Sequence[str]) -> Figure:
    """Return the largest distance between a node's records and its fair share.

    A member drops the replicas that it lost when it hears that the ring has changed.
    """
    await _until_one_ring(cache, members)
    counts = [(await cache.control("status", node=each))["records"] for each in members]
    fair = sum(counts) / len(counts)
    return Figure(
        name="farthest from a fair share of the records",
        value=max(abs(count / fair - 1) for count in counts) * 100,
        unit="%",
        bound=SHARE_OFF_MAX,
    )


async def _until_one_ring(cache: Cache, members: Sequence[str]) -> None:
    """Wait until all members have the same ring.

    Raises:
        LoadError: it took too long.
    """
    deadline_s = trio.current_time() + CHANGE_S
    while trio.current_time() < deadline_s:
        rings = [await cache.control("ring", node=each) for each in members]
        if len({ring["epoch"] for ring in rings}) == 1:
            return
        await trio.sleep(LOOK_S)
    raise LoadError(f"the members still have different rings after {CHANGE_S:g} s")


async def begin_change(stage: Stage, kind: str, node: str) -> Any:
    """Request the change again and again until it can begin: a new node is not known at once."""
    deadline_s = trio.current_time() + DECIDE_S
    while True:
        try:
            return await stage.cache.control("change", timeout=DECIDE_S, **{kind: node})
        except Unavailable:
            if trio.current_time() > deadline_s:
                raise
        await trio.sleep(LOOK_S)


async def until_stable(stage: Stage, epoch: int) -> list[str]:
    """Wait until the ring is stable, at a later epoch than this; return its members.

    Raises:
        LoadError: it took too long.
    """
    deadline_s = trio.current_time() + CHANGE_S
    while trio.current_time() < deadline_s:
        try:
            ring = await stage.cache.control("ring", timeout=LOOK_TIMEOUT_S)
        except ClusterError:
            continue  # the nodes may be busy: that is what the load notices
        if ring["change"] is None and ring["epoch"] > epoch:
            return [each["id"] for each in ring["nodes"]]
        await trio.sleep(LOOK_S)
    raise LoadError(f"the ring was still changing after {CHANGE_S:g} s")

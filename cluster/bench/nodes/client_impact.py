"""Figures about the effects on clients, and about long steps of the nodes' event loops."""

from collections.abc import Mapping
from typing import Any

from cluster.bench.findings import CALM_FACTOR_MAX, FAILURE_RATE_MAX, MS_PER_S, STEP_MS_MAX, Figure
from cluster.bench.load.generator import LoadError
from cluster.bench.load.steady import Done, failures, p95_ms
from cluster.bench.nodes.stage import Stage
from cluster.bench.nodes.statistics import pauses_of


def failure_rate(name: str, done: list[Done]) -> Figure:
    """Return the share of these operations that failed."""
    failed = failures(done)
    first = f"; the first: {failed[0].failure}" if failed else ""
    return Figure(
        name=name,
        value=len(failed) / max(1, len(done)) * 100,
        unit="%",
        bound=FAILURE_RATE_MAX * 100,
        note=f"{len(failed)} of {len(done):,}{first}",
    )


def factor(name: str, done: list[Done], calm_ms: float) -> Figure:
    """Return how much longer these operations took than before the fault."""
    now_ms = p95_ms(done)
    note = f"{now_ms:.1f} ms, {calm_ms:.1f} ms before; {len(done):,} operations"
    return Figure(name=name, value=now_ms / calm_ms, bound=CALM_FACTOR_MAX, note=note)


async def longest_step(stage: Stage, before: Mapping[str, Mapping[str, Any]]) -> Figure:
    """Return the longest step of any node's event loop since the reading `before`."""
    nodes = [node for node in stage.cluster.nodes if node.id in before]
    after = await stage.metrics(nodes)
    pauses = [pauses_of(before[node], after[node]) for node in after]
    cpu_s = max(each.step_cpu_s or 0.0 for each in pauses)
    wall_s = max(each.step_s or 0.0 for each in pauses)
    return Figure(
        name="CPU time of the longest step of a node",
        value=cpu_s * MS_PER_S,
        unit="ms",
        bound=STEP_MS_MAX,
        note=f"{wall_s * MS_PER_S:.1f} ms of wall time at most",
    )


def stale(stage: Stage) -> Figure:
    """Return the number of stale reads."""
    first = stage.load.stale[0] if stage.load.stale else ""
    return Figure(name="stale reads meanwhile", value=len(stage.load.stale), bound=0, note=first)


def check_calm(stage: Stage, begin_s: float, end_s: float) -> None:
    """Check that no operation failed in a period without faults.

    Raises:
        LoadError: an operation failed.
    """
    whole = [each for each in stage.load.between(begin_s, end_s) if each.ended_s < end_s]
    failed = failures(whole)
    if failed:
        raise LoadError(f"an operation failed before any fault was injected: {failed[0].failure}")

"""The options of `--overload`, and the run of a plan."""

import argparse
from collections.abc import Callable
from functools import partial
from typing import Final

import attrs

from cluster.bench.accounting import machine
from cluster.bench.findings import Begin, Figure, Findings
from cluster.bench.overload.callers import set_up
from cluster.bench.overload.neighbours import measure_floods, measure_idle, measure_stalled
from cluster.bench.overload.plan import FOR_EACH_LOAD, SLOWDOWN, CallMix, OverloadPlan, Trouble
from cluster.bench.overload.trials import NODES, measure_burst, measure_outage, measure_slow_node
from cluster.bench.parsing import whole

SLOWDOWN_MAX: Final = 50


def add_overload(add: Callable[..., object]) -> None:
    """Add the options."""
    loads = [each.value for each in CallMix]
    troubles = [each.value for each in Trouble]
    usual = [each.value for each in FOR_EACH_LOAD]
    add(
        "--overload",
        nargs="*",
        action="extend",
        choices=[*loads, *troubles],
        metavar="PART",
        help="only measure private clusters under overload and node failures; about 10 minutes. "
        f"Optionally select loads ({', '.join(loads)}) or events ({', '.join(usual)}). "
        "The events stalled and idle test unresponsive and idle clients, and run only if named",
    )
    add(
        "--slowdown",
        type=partial(whole, 1, SLOWDOWN_MAX),
        metavar="N",
        help="with --overload: limit each node to 1/N of a core, so that one process can "
        f"overload three nodes; {SLOWDOWN} if omitted",
    )
    add("--tls", action="store_true", help="with --overload: use TLS")
    add("--compression", action="store_true", help="with --overload: compress frames")


def overload_plan_of(options: argparse.Namespace) -> OverloadPlan:
    """Return the plan that the options ask for."""
    plan = OverloadPlan(
        seconds=options.seconds,
        slowdown=options.slowdown or SLOWDOWN,
        value_bytes=options.value_size,
        has_tls=options.tls,
        has_compression=options.compression,
        log_dir=options.log_dir,
    )
    return attrs.evolve(
        plan,
        loads=tuple(each for each in CallMix if each.value in options.overload) or plan.loads,
        troubles=tuple(each for each in Trouble if each.value in options.overload) or plan.troubles,
    )


async def run_overload(plan: OverloadPlan, begin: Begin) -> Findings:
    """Measure the parts of a plan; the name of each figure begins with its load.

    Raises:
        ConfigError: the tool that creates certificates is missing.
        LaunchError: a node did not start.
        ClusterError: the load could not be set up.
    """
    setup = {
        "nodes": NODES,
        "seconds": plan.seconds,
        "slowdown": plan.slowdown,
        "value_bytes": plan.value_bytes,
        "tls": plan.has_tls,
        "compression": plan.has_compression,
    }
    figures: list[Figure] = []
    for kind, trouble in plan.parts:
        begin(f"{kind.value}: {trouble.value}")
        found = await _measure(plan, kind, trouble)
        figures += [attrs.evolve(each, name=f"{kind.value}: {each.name}") for each in found]
    is_complete = all(each.value is not None for each in figures)
    return Findings("overload", setup | machine(), figures, is_complete=is_complete)


async def _measure(plan: OverloadPlan, kind: CallMix, trouble: Trouble) -> list[Figure]:
    async with set_up(plan, kind, trouble) as setup:
        match trouble:
            case Trouble.BURST:
                return await measure_burst(setup)
            case Trouble.KILLED | Trouble.RESTART:
                return await measure_outage(setup, restarts=trouble is Trouble.RESTART)
            case Trouble.SLOW:
                return await measure_slow_node(setup)
            case Trouble.FLOOD:
                return await measure_floods(setup)
            case Trouble.STALLED:
                return await measure_stalled(setup)
            case Trouble.IDLE:
                return await measure_idle(plan)

"""Saturation in a plan: slow processors, and floods of calls that do not wait for each other.

The processors are so slow that the other loads of the plan saturate them, too. So a few hundred
calls fill the queues, and short timeouts make nodes refuse what has waited.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

from chaos.swarm.loads.ordered import ALONE, WITH_ORDERED
from chaos.swarm.plan import SAFETY_S, Plan, PlanStep
from chaos.world import World
from chaos.world.open_loads import COUNTERS, LOCKS, ORDERED, REDIS, VALUES

SATURATION: Final = "saturation"
FLOOD: Final = "flood"

FLOODS: Final = 2
"""Floods in a plan, each of another kind of calls if the plan allows that."""
CALLS: Final = (100, 150, 250)
"""The calls of one flood."""
SHARES: Final = (0.005, 0.01, 0.02, 0.04)
"""Shares of a core. With 0.02, three nodes serve about 50 calls a second."""
ALL_NODES_SHARE: Final = 0.7
"""Part of the plans in which all nodes are slow; in the others, one is."""
EARLIEST_S: Final = 0.5
SLOW_S_MAX: Final = 4.0


def saturation_steps(rng: random.Random, plan: Plan, moments: Sequence[float]) -> list[PlanStep]:
    """Draw a time of slow processors around one of the moments, and the floods in it."""
    for_s = round(rng.uniform(SLOW_S_MAX / 2, SLOW_S_MAX), 2)
    at_s = rng.choice(moments) - rng.uniform(0.0, for_s)
    at_s = round(min(max(at_s, EARLIEST_S), SAFETY_S - for_s), 2)
    nodes = "n*" if rng.random() < ALL_NODES_SHARE else rng.choice(plan.names)
    share = {"share": rng.choice(SHARES)}
    steps = [PlanStep(method="limit_cpu", subjects=(nodes,), options=share, at_s=at_s, for_s=for_s)]
    kinds = _kinds_of_calls(plan)
    for kind in rng.sample(kinds, min(FLOODS, len(kinds))):
        begin_s = round(at_s + rng.uniform(-0.3, for_s / 3), 2)
        steps.append(PlanStep(method=FLOOD, subjects=(), options=_flood(rng, kind), at_s=begin_s))
    return steps


def _kinds_of_calls(plan: Plan) -> list[str]:
    ordered = [] if WITH_ORDERED.isdisjoint(plan.kinds) else [ORDERED]
    if not ALONE.isdisjoint(plan.kinds):
        return ordered
    redis = [REDIS] if "resp" in plan.options else []
    return [VALUES, COUNTERS, LOCKS, *redis, *ordered]


def _flood(rng: random.Random, kind: str) -> dict[str, Any]:
    seconds = rng.choice((0.2, 0.5, 1.0))
    return {
        "kind": kind,
        "rate": round(rng.choice(CALLS) / seconds),
        "seconds": seconds,
        "clients": rng.choice((20, 50) if kind in (REDIS, ORDERED) else (1, 2, 4)),
        "keys": 4 if kind == ORDERED else 30,
        "timeout_s": rng.choice((0.2, 0.5, 1.0)),
    }


async def play_flood(world: World, *, rate: float, seconds: float, **calls: Any) -> None:
    """Let calls arrive at a rate, and wait until they have ended; see `World.recorded_calls`."""
    async with world.recorded_calls(**calls) as call, world.open_load(call) as load:
        await load.run(rate, seconds)

"""Saturation in a plan: slow processors, and floods of calls that do not wait for each other.

The processors are so slow that the other loads of the plan saturate them, too. So a few hundred
calls fill the queues, and short timeouts make nodes refuse what has waited.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

from chaos._selftest.swarm.loads.ordered import ALONE, WITH_ORDERED
from chaos._selftest.swarm.plan import SAFETY_S, Plan, PlanStep
from chaos.world import World
from chaos.world.open_loads import COUNTERS, LOCKS, ORDERED, REDIS, VALUES

SATURATION: Final = "saturation"
FLOOD: Final = "flood"

FLOODS: Final = 2
"""Floods in a plan, one after the other, each of another kind of calls if the plan allows that."""
CALLS: Final = (400, 500)
"""The calls of one flood."""
SHARES: Final = (0.01, 0.02, 0.02, 0.04)
"""Shares of a core. With 0.02, three nodes serve about 50 calls a second."""
KEYS: Final = {VALUES: 150, COUNTERS: 30, LOCKS: 30, REDIS: 60, ORDERED: 4}
"""Most values are written once, so that a refused write that took effect stays visible."""
ALL_NODES_SHARE: Final = 0.7
"""Part of the plans in which all nodes are slow; in the others, one is."""
EARLIEST_S: Final = 0.5
SLOW_S_MIN: Final = 3.0
SLOW_S_MAX: Final = 4.0
CONNECT_S: Final = 0.3
"""How long before the processors slow down the clients of floods connect."""
TIMEOUTS_S: Final = (0.4, 0.5)
"""With shorter ones, refusals of such slow nodes come too late for a caller to see them."""
FLOOD_TIMEOUTS: Final = 2.5
"""A flood lasts for so many of its timeouts: nodes refuse nothing during the first one."""


def saturation_steps(rng: random.Random, plan: Plan, moments: Sequence[float]) -> list[PlanStep]:
    """Draw a time of slow processors around one of the moments, and the floods in it."""
    for_s = round(rng.uniform(SLOW_S_MIN, SLOW_S_MAX), 2)
    at_s = rng.choice(moments) - rng.uniform(0.0, for_s)
    at_s = round(min(max(at_s, EARLIEST_S), SAFETY_S - for_s), 2)
    nodes = "n*" if rng.random() < ALL_NODES_SHARE else rng.choice(plan.names)
    share = {"share": rng.choice(SHARES)}
    steps = [PlanStep(method="limit_cpu", subjects=(nodes,), options=share, at_s=at_s, for_s=for_s)]
    kinds = _kinds_of_calls(plan)
    for number, kind in enumerate(rng.sample(kinds, min(FLOODS, len(kinds)))):
        options = _flood(rng, kind) | {"after_s": round(CONNECT_S + number * for_s / FLOODS, 2)}
        connect_s = round(at_s - CONNECT_S, 2)
        steps.append(PlanStep(method=FLOOD, subjects=(), options=options, at_s=connect_s))
    return steps


def _kinds_of_calls(plan: Plan) -> list[str]:
    ordered = [] if WITH_ORDERED.isdisjoint(plan.kinds) else [ORDERED]
    if not ALONE.isdisjoint(plan.kinds):
        return ordered
    redis = [REDIS] if "resp" in plan.options else []
    return [VALUES, COUNTERS, LOCKS, *redis, *ordered]


def _flood(rng: random.Random, kind: str) -> dict[str, Any]:
    timeout_s = rng.choice(TIMEOUTS_S)
    seconds = FLOOD_TIMEOUTS * timeout_s
    return {
        "kind": kind,
        "rate": round(rng.choice(CALLS) / seconds),
        "seconds": seconds,
        "clients": rng.choice((20, 50) if kind in (REDIS, ORDERED) else (1, 2, 2, 4)),
        "keys": KEYS[kind],
        "timeout_s": timeout_s,
    }


async def play_flood(
    world: World, *, after_s: float, rate: float, seconds: float, **calls: Any
) -> None:
    """Connect clients, and later let their calls arrive; `calls` are for `World.recorded_calls`."""
    async with world.recorded_calls(**calls) as call, world.open_load(call) as load:
        await world.sleep(after_s)
        await load.run(rate, seconds)

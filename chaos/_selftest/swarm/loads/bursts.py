"""Contention in a plan: bursts on one key, and machines that differ in speed and clock.

A dense burst has many callers and no pauses, so that writes refuse each other. A sparse one has
many waves of a few calls, while clocks and links differ: there a write can complete before the next
one's node has heard of it, and a loss stays visible.
"""

import random
from collections.abc import Sequence
from typing import Any, Final

from chaos._selftest.swarm.plan import ENDS_A_NODE, SAFETY_S, Plan, PlanStep
from chaos.clients.burst import BURST_S_MAX, COORDINATOR, DIRECT, REDIS
from chaos.world.bursts import CONNECT_S

BURST: Final = "burst"
UNEVEN: Final = "uneven"

BESIDE_BURSTS_SHARE: Final = 0.5
"""Part of their usual rate at which other clients work, so that bursts make no run longer."""

STEADY_BUSY_MS: Final = 4.0
"""For how long nodes are busy at most during the burst of the second phase."""

MEETINGS: Final = 8
"""Keys that become registers under contention at the end of that burst."""

SPARSE_WRITERS_MAX: Final = 3
EARLIEST_S: Final = 0.1
AWAY: Final = (*ENDS_A_NODE, "isolate", "pause")
"""Methods of the world that take a node away."""

SHARES: Final = {
    "delete": 0.5,
    "expire": 0.3,
    "touch": 0.3,
    "set_many": 0.3,
    "get_many": 0.3,
    "replace": 0.15,
}
"""Parts of the bursts that have these operations beside gets and sets."""

LEVELS: Final = (
    ("QUORUM",),
    ("QUORUM",),
    ("QUORUM",),
    ("QUORUM", "QUORUM", "ALL"),
    (*("QUORUM",) * 9, "LINEARIZABLE"),
)


def uneven_steps(rng: random.Random) -> list[PlanStep]:
    """Draw how busy nodes are, and how wrong their clocks, throughout the first phase."""
    drawn = {"busy_nodes": rng.choice((1, 3, 6)), "clocks_apart": rng.choice((20, 50, 100))}
    return [
        PlanStep(method=method, subjects=(), options={"ms": ms}, at_s=EARLIEST_S)
        for method, ms in drawn.items()
    ]


def burst_steps(rng: random.Random, plan: Plan, moments: Sequence[float]) -> list[PlanStep]:
    """Draw the bursts of the first phase: two where owners change, and one among few faults."""
    # An occasion is a time and the node that is away then; empty if none is.
    occasions = _occasions(plan) or [(at_s, "") for at_s in moments]
    chosen = [*rng.choices(occasions, k=2), (_calmest_s(plan), "")]
    # Redis answers no versions, and without them too many states could follow a power cut.
    has_redis = "resp" in plan.options and "data_dir" not in plan.options
    steps = []
    writer_counts = (rng.randint(6, 12), 3, 1)  # one dense burst, two sparse ones
    for (moment_s, away), writers in zip(chosen, writer_counts, strict=True):
        at_s = moment_s - CONNECT_S + rng.choice((-0.05, -0.02, 0.02, 0.2, 1.0))
        at_s = round(min(max(at_s, EARLIEST_S), SAFETY_S - 1.0), 2)
        options = _calls(rng, writers) | {"away": away, "ways": _ways(rng, has_redis=has_redis)}
        steps.append(PlanStep(method=BURST, subjects=(), options=options, at_s=at_s))
    return steps


def _calls(rng: random.Random, writers: int) -> dict[str, Any]:
    """Draw the options of a burst: a dense one for many writers, else a sparse one."""
    mix = {"set": 8} | {kind: 1 for kind, share in SHARES.items() if rng.random() < share}
    options = {"callers": writers, "readers": 1, "mix": mix, "levels": rng.choice(LEVELS)}
    if writers > SPARSE_WRITERS_MAX:
        return options | {"readers": rng.randint(2, 5), "calls": 7}
    sparse = {"calls": 2, "waves": 30 // writers, "pause_ms": rng.choice((3, 10))}
    return options | sparse | {"apart_ms": rng.randint(15, 40)}


def steady_burst(rng: random.Random, plan: Plan) -> dict[str, Any]:
    """Draw the burst of the second phase, in which every operation has to succeed."""
    ways = _ways(rng, has_redis="resp" in plan.options)
    return {"callers": rng.randint(6, 12), "calls": 7, "meetings": MEETINGS, "ways": ways}


def _ways(rng: random.Random, *, has_redis: bool) -> tuple[str, ...]:
    if has_redis:
        return (REDIS, *rng.choice(((DIRECT,), (COORDINATOR,), (DIRECT, COORDINATOR))))
    return (DIRECT, COORDINATOR, rng.choice((DIRECT, COORDINATOR)))


def _occasions(plan: Plan) -> list[tuple[float, str]]:
    """Return when a node goes away, returns, or is part of a ring change, each with that node."""
    found = []
    for step in plan.steps:
        if step.method == "change":
            _verb, node, *_ = step.subjects
            found.append((step.at_s, str(node)))
        elif step.method in AWAY:
            times_s = (step.at_s, step.end_s) if step.for_s else (step.at_s,)
            found += [(at_s, str(step.subjects[0])) for at_s in times_s]
    return found


def _calmest_s(plan: Plan) -> float:
    """Return the second from which a burst meets the fewest steps."""

    def steps_met(at_s: int) -> int:
        return sum(step.at_s < at_s + BURST_S_MAX and step.end_s > at_s for step in plan.steps)

    return min(range(int(SAFETY_S - BURST_S_MAX) + 1), key=steps_met)

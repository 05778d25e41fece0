"""Loads whose keys expire again and again within a run: locks, rate limits, counters, sessions.

Each key gets a few calls within a time to live, so that values really end. Keys change every few
seconds, since a write of unknown outcome may explain an answer at any later time.
"""

import random
from typing import Any, Final

from chaos._selftest.swarm.loads.renewals import DURATION_S_MAX
from chaos._selftest.swarm.plan import SAFETY_S, Plan, PlanStep

EXPIRY: Final = "expiry"
LATE_RENEWALS: Final = "late_renewals"

TOKENS: Final = {"lock": "token", "clients": 1, "rate": 4}
"""The load of all plans with disks: a lock that is mostly free, so tokens follow each power cut."""

MIXES: Final[dict[str, dict[str, float]]] = {
    "session": {"get": 6, "set_ttl": 2, "expire": 3, "delete": 1},
    "lease": {"get": 3, "add_ttl": 4, "expire": 2, "keep_ttl": 2, "delete": 1},
    "window": {"get": 4, "incr_ttl": 8, "expire": 1, "delete": 0.5},
}
"""What clients do, by the prefix of their keys."""


def renewals_step(rng: random.Random, plan: Plan) -> PlanStep:
    """Draw when a node is cut off with renewals, and which; see `renewals`."""
    at_s = round(rng.uniform(0.5, SAFETY_S - DURATION_S_MAX), 2)
    return PlanStep(method=LATE_RENEWALS, subjects=(rng.choice(plan.names),), at_s=at_s)


def expiring_loads(rng: random.Random, *, has_redis: bool) -> list[dict[str, Any]]:
    """Draw the clients of both kinds of locks, of rate limits, and of one of the `MIXES`."""
    ttl_s = rng.choice((1.0, 1.5, 2.0))
    lock = {"lock": "job", "clients": 2, "rate": 6, "ttl_s": ttl_s, "long_share": 0.3}
    common = {
        "clients": 2,
        "fresh_s": rng.choice((4.0, 8.0)),
        "ttl_s": rng.choice(((0.1, 0.6), (0.3, 1.2), (0.8, 2.0))),
        "timeout_s": rng.choice((0.3, 0.6, 1.5)),
        "mixed": True,
    }
    limits = common | {"key_prefix": "limit", "keys": 2, "rate": 10, "mix": {"hit": 1}}
    prefix = rng.choice(list(MIXES))
    values = common | {"key_prefix": prefix, "keys": 6, "rate": 12, "mix": MIXES[prefix]}
    levels = rng.choice(("QUORUM", "LINEARIZABLE", "QUORUM+LINEARIZABLE"))
    native = values | {"levels": (levels,), "mix": MIXES[prefix] | {"pop": 1}}
    django = {"lock": "django", "django": True, "clients": 2, "rate": 3}
    return [lock, limits, native, values | {"redis": has_redis}, django]

"""Plans with a large cluster: which seeds have one, and what its clients do.

Three nodes have one set of owners, twelve have 220. So only in a large cluster do the keys of a
batch, or of calls that wait at the same moment, need different nodes, of which some have answered
and others have not.
"""

import random
from typing import Any, Final

from cluster.environment import random_stream

LARGE_EVERY: Final = 10
LARGE_REMAINDER: Final = 7
"""Seeds that end in this digit have a large cluster, so any ten seeds in a row have one."""

LARGE_NODES: Final = (8, 10, 12, 12, 12)

LARGE_LIKELY: Final = {
    "lost_writes": 0.8, "redis": 0.5, "full_memory": 0.0, "client_asks_owners": 1.0,
}  # fmt: skip
"""Probabilities of kinds and sites. With `client_asks_owners`, about half of the clients use the
direct path, and the others a coordinator."""

LARGE_LOAD_SHARE: Final = 0.3
"""Beside its own loads, a large cluster has one of the usual ones, at this part of its rate. Each
client has a connection to each node, so all of them would make a run too long."""

LARGE_SYNC_S_MIN: Final = 5.0
"""Shortest interval of comparisons, which would otherwise send a third of all frames."""

LEVELS: Final = (
    ("QUORUM",),
    ("QUORUM",),
    ("QUORUM", "ALL"),
    ("QUORUM", "QUORUM+LINEARIZABLE"),
    ("QUORUM", "ONE+QUORUM+ALL"),
)


def large_size(seed: int) -> int:
    """Return the number of nodes if this seed has a large cluster, else 0."""
    if seed % LARGE_EVERY != LARGE_REMAINDER:
        return 0
    return random_stream(seed, "plan/size").choice(LARGE_NODES)


def large_loads(rng: random.Random, *, has_redis: bool) -> list[dict[str, Any]]:
    """Draw batches and bursts of single calls: ordinary ones, atomic ones, and those of Redis.

    Batches and bursts use the same keys. There are few enough of them that calls meet.
    """
    delete_weight = rng.choice((0, 1, 1))
    batches = {"get_many": 5, "set_many": 3, "delete_many": delete_weight}
    singles = {"get": 4, "set": 4, "delete": delete_weight}
    ordinary = _keys(rng, "wide", (24, 36)) | {"levels": rng.choice(LEVELS), "mixed": True}
    atomic = _keys(rng, "wide", (12, 24)) | {"levels": ("LINEARIZABLE",)}
    atomic_singles = {"get": 2, "replace": 2, "incr": 2}
    loads = [
        ordinary | {"clients": 3, "tasks": 2, "rate": 7, "mix": batches, "batch": (6, 24)},
        ordinary | {"tasks": 10, "rate": 30, "mix": singles, "burst_s": 1.0},
        atomic | {"clients": 1, "tasks": 2, "rate": 1.5, "mix": batches, "batch": (4, 12)},
        atomic | {"clients": 1, "tasks": 10, "rate": 12, "mix": atomic_singles, "burst_s": 1.0},
    ]
    if has_redis:
        redis = _keys(rng, "rwide", (24, 48)) | {"levels": ("QUORUM+LINEARIZABLE",), "mixed": True}
        loads.append(redis | {"redis": True, "rate": 3, "mix": batches, "batch": (4, 16)})
    return loads


def _keys(rng: random.Random, prefix: str, counts: tuple[int, ...]) -> dict[str, Any]:
    return {
        "clients": 2,
        "keys": rng.choice(counts),
        "key_prefix": prefix,
        "timeout_s": round(rng.uniform(0.5, 2.5), 1),
    }

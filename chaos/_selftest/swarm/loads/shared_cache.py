"""Clients that share near caches, and clients without one that write the same keys."""

import random
from typing import Any, Final

SHARED_CACHE: Final = "shared_cache"

_MORE_WRITES: Final[tuple[dict[str, int], ...]] = (
    {},
    {"delete": 1},
    {"delete": 1, "set_ttl": 1, "expire": 1},
    {"delete": 1, "add": 1, "replace": 1},
)


def shared_loads(rng: random.Random) -> list[dict[str, Any]]:
    """Draw the two loads. Writes are rare, so that entries outlive `age` and depend on polls."""
    writes = {"set": 3} | rng.choice(_MORE_WRITES)
    common = {
        "keys": rng.choice((3, 8)),
        "key_prefix": "shared",
        "mixed": True,
        "ttl_s": (0.3, 3.0),
        "timeout_s": round(rng.uniform(0.3, 1.0), 1),
    }
    readers = {
        "clients": 3,
        "hosts": rng.randint(1, 2),
        "tasks": 2,
        "rate": 50,
        "mix": {"get": 50, "get_many": 5} | writes,
        "near_s": rng.choice((0.1, 0.3, 1.0)),
    }
    return [common | readers, common | {"clients": 1, "rate": 3, "mix": writes}]

"""One client restores keys with fills, while others write and delete the same keys.

All calls start on a shared beat, so that they race. The keys change often, because a fill only
writes absent keys, and an atomic operation turns a key into a register for good.
"""

import random
from typing import Any, Final

FILLS: Final = "fills"

ATOMIC_RIVALS_SHARE: Final = 0.5


def filling_loads(rng: random.Random) -> list[dict[str, Any]]:
    """Draw the restoring client and its rivals."""
    common = {
        "keys": 2,
        "key_prefix": "filled",
        "fresh_s": 1.0,
        "burst_s": 0.25,
        "ttl_s": (0.05, 0.4),
        "timeout_s": rng.choice((0.6, 1.5)),
        "mixed": True,
    }
    mix = {"get": 3, "set": 2, "set_ttl": 1, "delete": 4}
    if rng.random() < ATOMIC_RIVALS_SHARE:
        mix["add"] = 1
    filler = {"clients": 1, "rate": 30, "mix": {"fill": 1}, "keys": 3}  # one key has no rivals
    return [common | filler, common | {"clients": 3, "rate": 15, "mix": mix}]

"""Plans whose nodes have a memory limit that their loads come nowhere near.

These plans have the usual loads and checkers, and no eviction excuses a loss. Their trial lets a
node miss lasting values between values that expire, and gives it both when it returns.
"""

import random
from collections.abc import Mapping
from typing import Any, Final

from chaos._selftest.swarm.trials.absence import (
    KEEPS_MEMORY,
    NOTICED_S,
    TIMEOUT_S,
    absent,
    spare_node,
)
from chaos.world import World
from cluster.client import Cache

SPARE: Final = "spare_memory"

LIMIT_BYTES: Final = 2 << 20
ORDERED_LIMIT_BYTES: Final = 64 << 20
"""`--memory-max` of such a plan. Pages of ordered databases and their backups take megabytes."""
VALUE_MAX_BYTES: Final = 64 << 10
TOMBSTONE_MAX_BYTES: Final = (0, 4 << 10, 32 << 20)
"""With the first two, markers count for the limit."""

KEYS: Final = 1_000
"""Sessions, and as many pages: enough for some of them to share a watermark."""
BATCH_KEYS: Final = 250
SESSION: Final = "s" * 200
"""It fits every `--value-max`. With these values, nodes use up to a third of `LIMIT_BYTES`."""
PAGE_TTL_S: Final = 1.0
RETURNED_S: Final = 10.0
"""Seconds in which a node that has returned gets its hints."""
SYNC_S_MIN: Final = 3.0
"""Shortest interval of comparisons; beside so many keys they would take most of the time."""


def spare_options(
    rng: random.Random, options: Mapping[str, Any], *, is_ordered: bool
) -> dict[str, Any]:
    """Draw the options that such a plan has in place of the usual ones."""
    return {
        "eviction": rng.choice(("lfu", "lfu", "lfu", "none")),
        "memory_max_bytes": ORDERED_LIMIT_BYTES if is_ordered else LIMIT_BYTES,
        "tombstone_max_bytes": rng.choice(TOMBSTONE_MAX_BYTES),
        "value_max_bytes": min(options["value_max_bytes"], VALUE_MAX_BYTES),
        "sync_interval_s": max(options["sync_interval_s"], SYNC_S_MIN),
    }


def suits_trial(options: Mapping[str, Any]) -> bool:
    """Whether nodes with these options have few watermarks, and keep all hints of the trial."""
    writes = 3 * KEYS  # pages, sessions, and pages again
    keeps_hints = options["hint_count_max"] > writes and options["hint_ttl_s"] > 2 * NOTICED_S
    return bool(keeps_hints and options["memory_max_bytes"] == LIMIT_BYTES)


async def miss_sessions_and_pages(world: World, rng: random.Random) -> None:
    """Write sessions and pages while a node is away, and let it return when the pages are gone."""
    node = await spare_node(world, rng)
    if node is None:
        return
    async with (
        absent(world, node, rng.choice(KEEPS_MEMORY)),
        world.cache(timeout=TIMEOUT_S) as cache,
    ):
        await _write(cache, "page", "page", PAGE_TTL_S)
        await _write(cache, "session", SESSION, None)
        await _write(cache, "page", "page", PAGE_TTL_S)
        await world.sleep(3 * PAGE_TTL_S)
    await world.sleep(RETURNED_S)


async def _write(cache: Cache, prefix: str, value: str, ttl_s: float | None) -> None:
    for first in range(0, KEYS, BATCH_KEYS):
        keys = [f"{prefix}:{number}" for number in range(first, first + BATCH_KEYS)]
        await cache.set_many(dict.fromkeys(keys, value), ttl_s)

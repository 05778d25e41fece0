"""The part of a plan that is about ordered databases: its clients, and limits of memory."""

import random
from collections.abc import Collection
from typing import Any, Final

from chaos._selftest.swarm.loads.deletes import DELETES
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE
from chaos._selftest.swarm.trials.long_absence import ABSENCE
from chaos.clients.ordered.load import MIX

ORDERED: Final = "ordered"
FULL_MEMORY: Final = "full_memory"
ONLY_ORDERED: Final = "only_ordered"
WITH_ORDERED: Final = frozenset((ORDERED, FULL_MEMORY, ONLY_ORDERED))
"""Kinds whose plans have clients of ordered databases."""
OWN_LIMITS: Final = (ABSENCE, DELETES, FULL_CACHE)
"""Kinds whose plans have small limits and loads of their own; a plan has one of them at most."""
ALONE: Final = frozenset((FULL_MEMORY, ONLY_ORDERED, *OWN_LIMITS))
"""Kinds whose plans lack the usual loads. With a memory limit, no checker of ordinary keys could
tell a loss from an eviction that a node has made just before it ended."""

ONLY_LIKELY: Final = {
    ONLY_ORDERED: 1.0, ORDERED: 0.5, FULL_MEMORY: 0.15, "outage": 0.35, "ring": 0.35,
    "memory_loss": 0.35,
}  # fmt: skip
ONLY_KIND_RATE: Final = 0.18
"""Probabilities of these kinds and of the others, if plans may have `ONLY_ORDERED`. Every commit
needs the same few nodes, so with as many faults as usual, too few would succeed."""
ONLY_NODES: Final = (3, 3, 3, 4, 4, 5)

ALONE_SYNC_S_MIN: Final = 3.0
"""Shortest interval of comparisons in such plans; they would take a third of the time of a run."""

SECOND_DATABASE_SHARE: Final = 0.3
MOSTLY_READ_SHARE: Final = 0.2
BACKUP_SHARE: Final = 0.3
"""Part of the plans without a memory limit that take backups."""
LEFT_OUT_SHARE: Final = 0.2
"""Probability that a load lacks a kind of call."""
MOVES_FACTOR: Final = 300
"""How much faster replicas move: the rate of other plans suits only their few small
keys."""
VALUE_MAX_MIN: Final = 1024
"""Nodes with a lower `--value-max` refuse ordered databases."""
SMALL_VALUE_BYTES: Final = 200
"""Elements up to this size are below any `value_max_bytes` of a plan."""


def catches_up(kinds: Collection[str]) -> bool:
    """Whether the first phase of a plan goes on until its clients have done enough.

    Commits need the disks of a majority, so faults of disks may stop them nearly throughout.
    """
    has_disks = "outage" in kinds or "bad_disks" in kinds
    return has_disks and (FULL_MEMORY in kinds or ONLY_ORDERED in kinds)


def ordered_loads(rng: random.Random, options: dict[str, Any], *, is_full: bool) -> list[Any]:
    """Draw the clients of one database or two. Set the options that they need."""
    options["resp_ordered"] = "0.0.0.0:6380"
    if is_full:
        options["memory_max_bytes"] = rng.choice((150_000, 300_000, 600_000))
        options["value_max_bytes"] = 4096
    options["value_max_bytes"] = max(options["value_max_bytes"], VALUE_MAX_MIN)
    if rate := options.get("rebalance_rate"):
        options["rebalance_rate"] = rate * MOVES_FACTOR
    is_small = options["value_max_bytes"] == VALUE_MAX_MIN
    mix = {kind: share for kind, share in MIX.items() if rng.random() >= LEFT_OUT_SHARE}
    load = {
        "database": 16,
        "clients": rng.randint(5, 10),
        "keys": rng.choice((1, 2, 4)),
        "rate": rng.randint(50, 70),
        "mix": mix | {"transaction": rng.randint(2, 8)},
        "padding": SMALL_VALUE_BYTES if is_small or is_full else rng.choice((0, 200, 3000)),
        "timeout_s": rng.choice((0.5, 0.5, 2.0, 6.0)),
        "sleepers": rng.randint(0, 2),
        "workers": 2,
        "ballast": 2000 if is_full else rng.choice((0, 0, 0, SMALL_VALUE_BYTES)),
        "subscribers": rng.choice((0, 2, 3)),
    }
    loads = [load]
    if rng.random() < SECOND_DATABASE_SHARE:
        loads.append(
            load | {"database": rng.randint(17, 31), "clients": 2, "rate": 10, "ballast": 0}
        )
    if rng.random() < MOSTLY_READ_SHARE:
        loads[0] = load | {"mix": mix | {"read": 100}, "ballast": load["ballast"] if is_full else 0}
    if rng.random() < BACKUP_SHARE and not is_full:
        loads[0] = loads[0] | {"backup_s": rng.choice((0.5, 2.0))}
    return loads

"""Limits for what may wait in a node: mailboxes, rounds, sessions and the like.

The limits are far above what a healthy cluster needs, and far below what an unbounded queue would
reach. Where the product itself promises to refuse more (`docs/reference/limits.md`), its own limit
is used. Mailbox gauges show the fullest mailbox of the node: those of the replicator, of frames for
a peer, and of replies for a client count.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

LIMITS: Final[Mapping[str, float]] = {
    "mailbox messages": 4096,
    "mailbox bytes": 64 << 20,
    "control messages": 10_000,
    "helpers": 2_000,
    "timers": 5_000,
    "actors": 2_000,
    "requests pending": 20_000,
    "rounds": 30_000,
    "rounds to deliver": 4096,
    "sessions": 10_000,
    "outcomes of a session": 20_000,
    "connections": 2_000,
}
"""The highest value that each gauge may ever have."""

INSIDE_ONLY: Final = frozenset(
    ("rounds to deliver", "outcomes of a session", "bytes of failed writes")
)
"""Gauges that only simulated nodes have; real processes do not report them."""

BASELINE: Final[Mapping[str, float]] = {
    "mailbox messages": 0,
    "mailbox bytes": 0,
    "control messages": 0,
    "requests pending": 0,
    "rounds": 0,
    "rounds to deliver": 0,
    "bytes of failed writes": 0,
}
"""The highest value that each gauge may have while there are no requests."""

FRAMES: Final = "frames between nodes"
"""The name of the frame count in the report's picture of the traffic."""

REPAIRED: Final = "hypercache_dist_repair_keys_total"
"""Counter of records moved by comparisons, if these are on."""

PROMISES_CLEARED: Final = "register_promises_settled"
"""The counter of attempts to clear abandoned promises."""

REPAIR_COUNTERS: Final = (
    "rounds",
    "resends",
    "restamps",
    "write_backs",
    "read_repairs",
    "replica_writes",
    "replica_reads",
    PROMISES_CLEARED,
)
"""Counters of the replicator that do not change while there are no requests."""

COMPARING: Final = "frames of comparisons"
"""The most frames that a node has sent for its own comparisons and for those of its peers."""

PURGED: Final = "markers purged"
"""The tombstones and expired records that a node has purged."""

FRAMES_OF_COMPARISON: Final = 3
"""Request, reply and report: the frames of two owners that find no difference."""
SOONER: Final = 6
"""Extra comparisons after the last difference, while their interval grows back to its maximum."""


def gauges_of(
    actors: Sequence[Any], read: Callable[[Any, str], float], held: Mapping[str, float] | None
) -> dict[str, float]:
    """Return the gauges of a node's actors, whose fields `read` gives, and of its replicator."""
    gauges = {
        "mailbox messages": max(read(each, "queue_len") for each in actors),
        "mailbox bytes": max(read(each, "queue_weight") for each in actors),
        "control messages": max(read(each, "control_len") for each in actors),
        "helpers": sum(read(each, "helpers") for each in actors),
        "timers": sum(read(each, "timers") for each in actors),
        "actors": len(actors),
    }
    if held is not None:
        gauges["requests pending"] = held["requests_pending"]
        gauges["rounds"] = held["rounds_write"] + held["rounds_read"]
        gauges["sessions"] = held["sessions"]
    return gauges


def work_of(counters: Mapping[str, float]) -> dict[str, float]:
    """Return the repairs, comparisons and purges among the counters of a node and its replicator.

    A node asks itself each question of a comparison that it asks the peer, so each answer stands
    for one frame. The report at the end of a comparison is one more.
    """
    clean_comparisons = counters.get("hypercache_dist_repair_clean_total", 0.0)
    other_comparisons = counters.get("hypercache_dist_repair_sessions_total", 0.0)
    return {
        **{name: counters[name] for name in REPAIR_COUNTERS},
        REPAIRED: counters.get(REPAIRED, 0.0),
        COMPARING: counters["digests_answered"] + clean_comparisons + other_comparisons,
        PURGED: counters["tombstones_purged"] + counters["gone_purged"],
    }


def frames_of_comparisons(nodes: int, idle_s: float, interval_s: float) -> float:
    """Return the most frames that owners need to compare equal replicas.

    Args:
        nodes: number of nodes that live.
        idle_s: how long there have been no requests, in seconds.
        interval_s: the longest time between two comparisons, in seconds; the shortest is half of
            it.
    """
    pairs = nodes * (nodes - 1) / 2
    return FRAMES_OF_COMPARISON * pairs * (2 * idle_s / interval_s + SOONER)

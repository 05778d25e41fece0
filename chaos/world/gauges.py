"""Upper bounds for a node's queues and tables, such as mailboxes, rounds and sessions.

The bounds are far above what a healthy cluster needs, and far below what an unbounded queue would
reach. Several of them are the limits documented in `docs/reference/limits.md`. Mailbox gauges
report the node's fullest mailbox, including those of peer links and client sessions.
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
"""The highest value that each gauge may have in an idle cluster."""

FRAMES: Final = "frames between nodes"
"""The name of the frame count in the result of `WorldBase.traffic`."""

REPAIRED: Final = "hypercache_dist_repair_keys_total"
"""The counter of records that anti-entropy has transferred, if it is enabled."""

LOG_ROUNDS: Final = "hypercache_dist_ordered_rounds_total"
"""The counter of commits and reads in ordered databases."""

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
"""Replicator counters that must not change in an idle cluster."""

COMPARING: Final = "frames of comparisons"
"""An upper bound on the frames that a node has sent for its own and its peers' comparisons."""

PURGED: Final = "markers purged"
"""The tombstones and expired records that a node has purged."""

FRAMES_OF_COMPARISON: Final = 3
"""The frames of a comparison that finds no difference: request, reply and report."""
SOONER: Final = 6
"""Extra comparisons allowed per pair of nodes, since they compare sooner after a difference."""


def gauges_of(
    actors: Sequence[Any], read: Callable[[Any, str], float], held: Mapping[str, float] | None
) -> dict[str, float]:
    """Return a node's gauges.

    `read` returns one field of an actor. `held` has the replicator's counts, if they are available.
    """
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
    """Extract the repair, comparison and purge counts from a node's counters.

    A digest request costs two frames (request and reply) and is answered twice: by the peer, and by
    the sender's own replicator. `COMPARING` therefore counts one frame per answer, plus one for
    each comparison's final report.
    """
    clean_comparisons = counters.get("hypercache_dist_repair_clean_total", 0.0)
    other_comparisons = counters.get("hypercache_dist_repair_sessions_total", 0.0)
    return {
        **{name: counters[name] for name in REPAIR_COUNTERS},
        REPAIRED: counters.get(REPAIRED, 0.0),
        LOG_ROUNDS: counters.get(LOG_ROUNDS, 0.0),
        COMPARING: counters["digests_answered"] + clean_comparisons + other_comparisons,
        PURGED: counters["tombstones_purged"] + counters["gone_purged"],
    }


def frames_of_comparisons(nodes: int, idle_s: float, interval_s: float) -> float:
    """Return the maximum number of frames that owners need to compare equal replicas.

    Args:
        nodes: the number of running nodes.
        idle_s: how long the cluster has been idle, in seconds.
        interval_s: the maximum interval between comparisons, in seconds. The minimum is half of it.
    """
    pairs = nodes * (nodes - 1) / 2
    return FRAMES_OF_COMPARISON * pairs * (2 * idle_s / interval_s + SOONER)

"""The metrics of the ordered databases."""

from collections.abc import Callable, Mapping
from typing import Final

from cluster.core.telemetry.metrics import CounterRow, Registry
from cluster.redis.core.ordered.runtime.counts import OrderedCounts
from cluster.redis.core.ordered.sending.sender import DatabaseSender

_FAILED: Final = "ordered_failures", "Transactions of this node's clients that have failed, by how."
_PAGES: Final = "ordered_pages", "Pages of ordered databases that this node has handled."
_AHEAD: Final = (
    "ordered_large_answers",
    "Large answers to writes that this node has sent ahead of their commit, by how they were kept.",
)
_ROWS: Final[Mapping[str, CounterRow]] = {
    "transactions": (
        "ordered_transactions",
        "Transactions, pipelines and single commands of this node's clients in ordered databases.",
    ),
    "unavailable": (*_FAILED, "outcome", "unavailable"),
    "unknown": (*_FAILED, "outcome", "unknown"),
    "overdue": (
        "ordered_overdue",
        "Writes of this node's clients that have waited beyond their deadline for their outcome.",
    ),
    "commits": ("ordered_commits", "Commits of this node as the leader of ordered databases."),
    "takeovers": (
        "ordered_takeovers",
        "Times that this node has become the leader of an ordered database.",
    ),
    "relayed": (
        "ordered_relayed",
        "Messages that this node has relayed between a leader and a node.",
    ),
    "repeats": (
        "ordered_repeats",
        "Repeated batches that this node has answered without executing them again.",
    ),
    "answers_held": (*_AHEAD, "kept", "held"),
    "answers_stored": (*_AHEAD, "kept", "stored"),
    "script_digests": (
        "ordered_script_digests",
        "Scripts that this node has sent to a leader as a digest, without their source.",
    ),
    "script_misses": (
        "ordered_script_misses",
        "Batches that this node has sent again, since the leader had evicted one of their scripts.",
    ),
    "slices": (
        "ordered_slices",
        "Slices in which this node has executed long commands and scripts.",
    ),
    "checkpoints": (
        "ordered_checkpoints",
        "Times that this node has written recent commits into pages.",
    ),
    "pages_loaded": (*_PAGES, "action", "loaded"),
    "pages_written": (*_PAGES, "action", "written"),
    "pages_removed": (*_PAGES, "action", "removed"),
    "page_reads_repeated": (
        "ordered_page_reads_repeated",
        "Reads of pages that were repeated at a majority, since the nearest replica lacked one.",
    ),
    "refused_full": (
        "ordered_refused_full",
        "Commands of ordered databases that this node has refused for lack of memory.",
    ),
    "refused_backlog": (
        "ordered_refused_backlog",
        "Transactions that this node has refused, since too many bytes were waiting for leaders.",
    ),
    "memory_waits": (
        "ordered_memory_waits",
        "Times that large commands and pages waited for memory that other databases were using.",
    ),
    "redelivered": (
        "ordered_redelivered",
        "Popped elements that this node has put back, since their clients may not have got them.",
    ),
    "record_checks": (
        "ordered_record_checks",
        "Times that this node has asked a node whether its workers failed to record their tasks.",
    ),
    "events": (
        "ordered_events",
        "Keyspace events that this node has committed and sent to all nodes.",
    ),
    "event_overflows": (
        "ordered_event_overflows",
        "Commits of this node that had too many keyspace events to send them.",
    ),
    "unprotected_pops": (
        "ordered_unprotected_pops",
        "Elements popped by this node's clients that only `--resp-redeliver all` would put back.",
    ),
}


def show(
    registry: Registry, counts: OrderedCounts, used: Callable[[], Mapping[int, DatabaseSender]]
) -> None:
    """Let the metrics follow the counts, and the databases that this node has used."""

    def gauge(name: str, help_: str, count: Callable[[DatabaseSender], int]) -> None:
        family = registry.gauge(f"hypercache_dist_ordered_{name}", help_)
        family.follow(lambda: sum(map(count, used().values())))

    registry.follow(counts, _ROWS)
    gauge("led", "Ordered databases that this node leads.", lambda each: each.leader is not None)
    gauge("blocked", "Blocking pops of this node's clients that wait.", lambda each: each.blocked)
    gauge(
        "damaged",
        "Ordered databases that this node leads, and of which pages are lost.",
        lambda each: each.leader is not None and bool(each.leader.damage),
    )

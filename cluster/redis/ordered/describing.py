"""Describes the ordered databases of one node, for `hypercache actors NODE ordered`."""

from collections.abc import Mapping, Sequence

from cluster.core.evidence import Field
from cluster.core.log.reports import LogState
from cluster.core.reserved_keys import database_label
from cluster.core.snapshot import StateSnapshot, StateTable
from cluster.redis.core.ordered.sending.sender import DatabaseSender


def describe(
    facts: Mapping[str, Field], senders: Mapping[int, DatabaseSender], logs: Sequence[LogState]
) -> StateSnapshot:
    """Return the databases that the node uses, those that it holds, and its followers."""
    used = [{"database": database_label(x), **senders[x].describe()} for x in sorted(senders)]
    followers: list[dict[str, Field]] = [
        {
            "database": database_label(log.database),
            "node": lag.node,
            "in_sync": lag.node in log.members,
            "commits_behind": lag.entries,
            "behind_s": lag.seconds,
            "needs_copy": lag.is_copying,
            "disk_failing": lag.is_failing,
            "full": lag.is_full,
        }
        for log in logs
        for lag in log.lags
    ]
    return StateSnapshot.of(
        facts,
        databases=StateTable.of(map(_log_row, logs), len(logs)),
        followers=StateTable.of(followers, len(followers)),
        senders=StateTable.of(used, len(used)),
    )


def _log_row(log: LogState) -> dict[str, Field]:
    return {
        "database": database_label(log.database),
        "leader": log.leader or None,
        "term": log.term,
        "commits": log.position.index,
        "owners": log.owners,
        "in_sync": log.members,
        "memory_bytes": log.memory_bytes,
        "halted": log.is_halted,
        "disk_failure": log.disk_failure or None,
    }

"""Reads of keys that were evicted and whose eviction markers are no longer kept (see `watermarks`).

An owner that missed an eviction may answer with the evicted record. So for a key that it does not
hold, a node that evicts answers with the eviction marker that its watermark implies. The
coordinator does the same for its local copy here, before the answers are compared. It notes the
keys that were found evicted, and tells the client that they do not exist.
"""

from cluster.core.replication.context import CoordinatorContext
from cluster.core.replication.quorum import ReadOutcome, ReadRound
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import is_watermark


def fill_in_markers(context: CoordinatorContext, round_: ReadRound) -> None:
    """For keys that only other owners hold, use the eviction marker implied by the watermark."""
    table = context.table
    if round_.own is None or not isinstance(table, EvictingTable) or not table.watermarks.highest:
        return
    newest: dict[int, bytes] = {}
    for answer in round_.answers.values():
        for position, record in answer.differing.items():
            if record is not None and round_.copies[position] is None:
                newest[position] = max(record, newest.get(position, b""))
    for position, record in newest.items():
        round_.copies[position] = table.implied_marker(
            round_.keys[position], record, context.wall_ms
        )


def hide_markers(context: CoordinatorContext, round_: ReadRound, outcome: ReadOutcome) -> None:
    """Note the keys that a read found evicted, and answer that they do not exist."""
    records = outcome.records
    for position, record in enumerate(records):
        if record is not None and is_watermark(record):
            records[position] = None
            if isinstance(context.table, EvictingTable):
                context.table.evictions.note(round_.keys[position], record, context.now)

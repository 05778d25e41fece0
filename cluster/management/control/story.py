"""The control topic `story`: the decisions that one node remembers."""

from collections.abc import Mapping
from typing import Any

from actors.calls import kept_records
from actors.tracing import Record, TraceLog
from cluster.gateway.bodies import trace_row
from cluster.management.control.sequence import record_of


def story_body(trace: TraceLog) -> dict[str, Any]:
    """Return the answer to the topic `story`.

    `anchor_s` added to the times of the records is the wall clock. `dropped_until_s` is the wall
    clock up to which the node may have dropped records; None if it has all since its start.
    `now_s` is the current time, and `clock` the `ClockCheck` by which all these were corrected.
    """
    records = kept_records(trace)
    dropped_until = trace.kept.story.dropped_until
    return {
        "node": trace.node,
        "anchor_s": trace.anchor_s,
        "now_s": trace.anchor_s + trace.clock(),
        "clock": list(trace.clock_check),
        "dropped_until_s": None if dropped_until is None else trace.anchor_s + dropped_until,
        "records": [*map(trace_row, records)],
    }


def story_entries(body: Mapping[str, Any]) -> list[tuple[float, str, Record]]:
    """Return the records of such an answer, each with its wall clock and its node."""
    return [(body["anchor_s"] + row["at"], body["node"], record_of(row)) for row in body["records"]]

"""Formats a node's state as JSON-like bodies for HTTP responses and control topics.

These pure functions convert actor replies and metrics to plain data. `management.control.api`
decides which topic gets which body.
"""

import base64
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import reduce
from operator import and_
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.core.storage import record as records
from cluster.core.telemetry.events import Event
from cluster.core.telemetry.hot_keys import EVERY
from cluster.core.telemetry.metrics import SECONDS_BOUNDS, Histogram, Registry
from cluster.core.types import Stamp
from cluster.errors import ClusterError
from cluster.services.messages.peers import Members, UnreachableAddress
from cluster.services.messages.replicator import (
    CountedKeys,
    RecordPage,
)

if TYPE_CHECKING:
    from actors.tracing import TraceRecord

EVENT_NUMBER_MAX: Final = (1 << 63) - 1
ENCODING_NAMES: Final[Mapping[int, str]] = {
    records.BYTES: "bytes",
    records.STR: "str",
    records.MSGPACK: "msgpack",
    records.CUSTOM: "custom",
}
OPERATION_SECONDS: Final = "hypercache_dist_operation_seconds"
DIRECT_OPERATION_SECONDS: Final = "hypercache_dist_direct_operation_seconds"
"""The latency histograms of client operations. `latency_body` groups them by their `op` label."""
OP_LABEL: Final = "op"

_STAMP_HALF: Final = 8


def members_body(members: Members) -> dict[str, Any]:
    """Return the body for the `members` topic."""
    return {
        "members": [
            {
                "id": each.id,
                "address": each.address,
                "state": each.state,
                "incarnation": [each.boot, each.counter],
                "zone": each.zone,
                "weight": each.weight,
                "warming": each.recovering,
                "role": "owner" if each.is_owner else "coordinator",
            }
            for each in members
        ]
    }


def silent_rows(silent: tuple[UnreachableAddress, ...]) -> list[dict[str, Any]]:
    """Describe the addresses that the node fails to connect to, for the `status` body."""
    return [
        {
            "address": each.address,
            "reason": each.reason,
            "seed": each.is_seed,
            "cause": each.cause.value,
        }
        for each in silent
    ]


def stamp_text(stamp: Stamp) -> str:
    """Format a stamp as the client does: clock and boot id, with 16 hexadecimal digits each."""
    return f"{stamp[:_STAMP_HALF].hex()}-{stamp[_STAMP_HALF:].hex()}"


def digest_text(digest: int) -> str:
    """Format a 64-bit digest as 16 hexadecimal digits."""
    return f"{digest:016x}"


def text_or_b64(data: bytes) -> str | dict[str, str]:
    """Return bytes as a string if they are valid UTF-8, or else as `{"b64": ...}`."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        return {"b64": base64.b64encode(data).decode()}


def error_body(error: ClusterError) -> dict[str, str]:
    """Return the body of an error response."""
    return {"error": type(error).__name__, "message": str(error)}


def trace_row(record: "TraceRecord") -> dict[str, Any]:
    """Convert a trace record to a dict, with its ids in hexadecimal as in all trace output."""
    row = attrs.asdict(record)
    return row | {name: f"{row[name]:x}" for name in ("message_id", "cause_id", "chain_id")}


def event_body(event: Event) -> dict[str, Any]:
    """Convert an event to a JSON-like dict."""
    return attrs.asdict(event)


def stats_body(registry: Registry, replicator: Mapping[str, int]) -> dict[str, Any]:
    """Return all metrics by name, and the replicator's own counters."""
    return {"metrics": registry.snapshot(), "replicator": dict(replicator)}


def latency_body(registry: Registry) -> dict[str, Any]:
    """Return the latencies of each operation, merged across all levels and outcomes.

    `call` holds `bounds_s`, `counts`, `p50_s`, `p95_s` and `p99_s` for the calls that this node
    coordinated. `replica` holds the same fields for direct requests, which are sampled, so each
    sample counts as `EVERY` requests. The operation's top-level fields repeat those of `call`, or
    those of `replica` if there were no calls.
    """
    calls = _by_op(registry.find(OPERATION_SECONDS), 1)
    direct = _by_op(registry.find(DIRECT_OPERATION_SECONDS), EVERY)
    body = {}
    for op in sorted({*calls, *direct}):
        call, replica = _histogram_body(calls[op]), _histogram_body(direct[op])
        body[op] = (call if any(call["counts"]) else replica) | {"call": call, "replica": replica}
    return body


def _by_op(family: Any, weight: int) -> Mapping[str, Histogram]:
    merged = defaultdict[str, Histogram](lambda: Histogram(SECONDS_BOUNDS))
    for values, series in family.series.items() if family else ():
        into = merged[values[family.label_names.index(OP_LABEL)]]
        into.counts = [a + weight * b for a, b in zip(into.counts, series.counts, strict=True)]
    return merged


def _histogram_body(histogram: Histogram) -> dict[str, Any]:
    return {
        "bounds_s": list(histogram.bounds),
        "counts": list(histogram.counts),
        "p50_s": histogram.percentile(0.5),
        "p95_s": histogram.percentile(0.95),
        "p99_s": histogram.percentile(0.99),
    }


def state_of(pages: Sequence[RecordPage | CountedKeys]) -> dict[str, Any]:
    """Summarise the state of the replicas that these pages were read from, for a key listing."""
    return {
        "epoch": max((page.epoch for page in pages), default=0),
        "recovering": any(page.is_recovering for page in pages),
        "voting": f"{reduce(and_, [page.voting for page in pages] or [0]):x}",
    }

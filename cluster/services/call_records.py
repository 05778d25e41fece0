"""Writes calls into traces; `docs/reference/traces.md` describes the records."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from actors.calls import REASON
from actors.tracing import TraceLog
from cluster.core.telemetry.calls import OK, SLOW_S, Call
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.core.values import Level
from cluster.services.node_context import NodeContext

KEY_BYTES_MAX: Final = 100
_LINK_FIELDS: Final = {"attempt": "message_id", "note": "bytes"}


def note_call(node: NodeContext, actor: str, call: Call, now: float, client: str = "") -> None:
    """Record a call at a node, and offer it to the list of slow requests."""
    record_call(node.trace, actor, call, now)
    if call.took_s > SLOW_S or call.outcome != OK:
        slow = SlowRequest(
            took_s=call.took_s,
            at_ms=node.environment.wall_ms() - int(1000 * (now - call.ended)),
            op=call.name,
            level=next((each.name for each in Level if each == call.level), ""),
            outcome=call.outcome,
            chain=call.chain,
            keys=(call.key,) if call.key else (),
            key_count=call.key_count,
            client=client,
            reason=call.reason,
        )
        node.refs.replicator.tell(slow)


def record_call(trace: TraceLog, actor: str, call: Call, now: float) -> None:
    """Record a call that has ended; `now` is the time on the caller's clock."""
    for at, kind, name, fields in _records(call):
        trace.add(kind, actor, name, chain=call.chain, ago=now - at, **fields)


def trace_of_calls(client: str, calls: Iterable[Call], anchor_s: float) -> TraceLog:
    """Return the trace of a client; `anchor_s` is the wall clock minus that of the calls."""
    rows = [(*row, call.chain) for call in calls for row in _records(call)]
    rows.sort(key=lambda row: row[0])
    at = 0.0
    trace = TraceLog(client, prefix=0, capacity=len(rows) + 1, clock=lambda: at, anchor_s=anchor_s)
    for at, kind, name, fields, chain in rows:  # noqa: B007 - the clock reads it
        trace.add(kind, client, name, chain=chain, **fields)
    return trace


def _records(call: Call) -> Iterator[tuple[float, str, str, dict[str, Any]]]:
    """Yield the time, kind, name and further fields of each trace record of a call."""
    if key := call.key[:KEY_BYTES_MAX].decode(errors="backslashreplace"):
        yield call.started, "note", "Key", {"outcome": key}
    for at, kind, name, node, request, took_s in call.kept_steps():
        link = _LINK_FIELDS.get(kind, "cause")
        yield at, kind, name, {link: request, "outcome": node, "took": took_s}
    if call.reason:
        yield call.ended, "note", REASON, {"outcome": call.reason}
    end = {"outcome": call.outcome, "took": call.took_s, "bytes": call.key_count}
    yield call.ended, "call", call.name, end

"""Writes client calls to traces (see `docs/reference/traces.md`), and counts their failures."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from actors.calls import REASON
from actors.tracing import TraceLog
from cluster.core.messages.operations import DirectRead, DirectWrite
from cluster.core.telemetry.calls import NO_NODE, OK, SLOW_S, Call
from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.metrics import Counter, MetricFamily, Registry
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.core.types import Level
from cluster.services.decisions import record_decision
from cluster.services.node_context import NodeContext
from cluster.services.vocabulary import VOCABULARY, Decision

KEY_BYTES_MAX: Final = 100
REFUSALS_PER_S: Final = 20
_DIRECT: Final = (DirectRead.__name__, DirectWrite.__name__)
_LINK_FIELDS: Final = {"attempt": "message_id", "note": "bytes"}


class RefusedConnections:
    """Traces the connections that one port refuses as failed calls, up to `REFUSALS_PER_S`."""

    def __init__(self, node: NodeContext, actor: str) -> None:
        self._node: Final = node
        self._actor: Final = actor
        self._path: Final = f"/{node.node_id}/{actor}"
        self._second = self._count = 0

    def record(self, reason: str, client: str, kind: FailureKind = FailureKind.CONNECTION) -> None:
        """Trace a refusal. Beyond the limit, tell the story once per second that there are more."""
        node, now = self._node, self._node.environment.now()
        node.client_failures.add(kind, self._actor, reason, client)
        if kind is FailureKind.DISCONNECT:  # it may have had no call in progress
            return
        self._count = self._count + 1 if self._second == int(now) else 1
        self._second = int(now)
        if self._count <= REFUSALS_PER_S:
            call = Call("CONNECT", now, now, chain=node.new_id(), outcome="refused", reason=reason)
            record_call(node.trace, self._path, call, now)
        elif self._count == REFUSALS_PER_S + 1:
            record_decision(node.trace, self._path, Decision.CONNECTIONS_REFUSED)


def quorum_failures(registry: Registry) -> MetricFamily[Counter]:
    """Return the counters of failures, to which ordered databases add their transactions."""
    return registry.counter(
        "hypercache_dist_quorum_failures_total",
        "Client requests whose outcome is unavailable or timeout.",
        ("op", "level"),
    )


def note_call(node: NodeContext, actor: str, call: Call, now: float, client: str = "") -> None:
    """Trace a call on this node, and submit it to the slow request log if it was slow or failed."""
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
            coordinator=None if actor.startswith(f"/{node.node_id}/") else _coordinator_of(call),
        )
        node.refs.replicator.tell(slow)


def _coordinator_of(call: Call) -> str:
    """Return the node that got the last request; none if the client asked the owners, or nobody."""
    for _, kind, name, node, *_ in reversed(call.kept_steps()):
        if kind == "attempt":
            return NO_NODE if name in _DIRECT else node
    return NO_NODE


def record_call(trace: TraceLog, actor: str, call: Call, now: float) -> None:
    """Trace a completed call. `now` is the current time on the caller's clock."""
    for at, kind, name, fields in _records(call):
        trace.add(kind, actor, name, chain=call.chain, ago=now - at, **fields)


def trace_of_calls(client: str, calls: Iterable[Call], anchor_s: float) -> TraceLog:
    """Build a client's trace. `anchor_s` is the offset from the calls' clock to the wall clock."""
    rows = [(*row, call.chain) for call in calls for row in _records(call)]
    rows.sort(key=lambda row: row[0])
    at = 0.0
    trace = TraceLog(
        client,
        prefix=0,
        capacity=len(rows) + 1,
        clock=lambda: at,
        anchor_s=anchor_s,
        vocabulary=VOCABULARY,
    )
    for at, kind, name, fields, chain in rows:  # noqa: B007 - the `clock` lambda reads `at`
        trace.add(kind, client, name, chain=chain, **fields)
    return trace


def key_text(key: bytes) -> str:
    """Return a key as `Key` notes show it."""
    return key[:KEY_BYTES_MAX].decode(errors="backslashreplace")


def _records(call: Call) -> Iterator[tuple[float, str, str, dict[str, Any]]]:
    """Yield the time, kind, name and remaining fields of each trace record for a call."""
    if key := key_text(call.key):
        yield call.started, "note", "Key", {"outcome": key}
    for at, kind, name, node, request, took_s in call.kept_steps():
        link = _LINK_FIELDS.get(kind, "cause")
        yield at, kind, name, {link: request, "outcome": node, "took": took_s}
    if call.reason:
        yield call.ended, "note", REASON, {"outcome": call.reason}
    end = {"outcome": call.outcome, "took": call.took_s, "bytes": call.key_count}
    yield call.ended, "call", call.name, end

"""OpenTelemetry spans for the replicator's requests.

A traced request has one span (`Set`, `Get`, `Delete` ...) from its arrival to its reply. Each other
owner that is contacted adds a `ReplicaFanout` child span, which is the parent of that owner's own
spans. This pairing of `CLIENT` and `SERVER` spans lets tracing backends show which node calls
which.

A *context* is an OpenTelemetry trace id followed by a span id, and is passed along in messages. A
*chain* identifies a client's request on all nodes; each message between nodes lists the chains of
the requests that it serves.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import attrs

from cluster.core.messages.operations import (
    AboutRequests,
    Atomic,
    AtomicKind,
    ClientReply,
    ClientRequest,
    EarlyWriteReply,
    Failure,
    FailureCode,
    InquiryReply,
    PollReply,
    Read,
    Refused,
    ReplicaReply,
    Write,
    chain_of,
    client_of,
)
from cluster.core.replicator.common.output import NodeRequest
from cluster.core.telemetry.spans import (
    SPAN_ID_BYTES,
    TRACE_ID_BYTES,
    Attribute,
    EndedSpan,
    SpanKind,
    checked,
)
from cluster.core.types import Level
from cluster.services.spans import Spans

OPEN_MAX: Final = 10_000
"""Maximum number of open request spans. Further requests get no span."""

SYSTEM: Final = "hypercache"
"""The database system name that spans report to OpenTelemetry."""


@attrs.define
class _OpenRequest:
    """A traced request that has not been answered yet."""

    request: ClientRequest
    context: bytes
    parent: bytes
    started: float
    calls: dict[str, tuple[bytes, float]] = attrs.field(factory=dict)
    """The span id and start time for each node that was contacted."""


class RequestSpans:
    """Tracks the spans of open requests by chain."""

    def __init__(self, spans: Spans) -> None:
        self._spans: Final = spans
        self._open: Final[dict[int, _OpenRequest]] = {}

    def received(
        self, session_id: int, requests: Iterable[ClientRequest | AboutRequests], now: float
    ) -> None:
        """Start spans for traced or sampled client requests, except retries of open requests."""
        for request in requests:
            if isinstance(request, AboutRequests):
                continue
            given = checked(request.trace)  # the client's context; empty if missing or invalid
            if not given and not self._spans.is_chosen():
                continue  # neither traced by the client nor sampled here
            chain = chain_of(session_id, request.request_id)
            if chain in self._open or len(self._open) >= OPEN_MAX:
                continue
            trace_id = given[:TRACE_ID_BYTES]
            context = trace_id + self._spans.new_id() if given else self._spans.root()
            self._open[chain] = _OpenRequest(
                request, context, parent=given[TRACE_ID_BYTES:], started=now
            )

    def sent(self, sends: Mapping[str, list[NodeRequest]], now: float) -> None:
        """Start spans for messages to other nodes, and add their contexts to the messages.

        One message object may be addressed to several nodes, so traced messages are copied.
        """
        if not self._open:
            return
        for node, messages in sends.items():
            for at, message in enumerate(messages):
                found = [self._open.get(chain) for chain in message.chains]
                if any(found):
                    traces = [self._context_of_call(each, node, now) for each in found]
                    messages[at] = attrs.evolve(message, traces=traces)

    def _context_of_call(self, request: _OpenRequest | None, node: str, now: float) -> bytes:
        """Return the context of the span for a request's call to `node`. Start the span if needed.

        The context is empty if the request is not traced.
        """
        if request is None:
            return b""
        if node not in request.calls:
            request.calls[node] = self._spans.new_id(), now
        span_id, _ = request.calls[node]
        return request.context[:TRACE_ID_BYTES] + span_id

    def served(
        self, message: NodeRequest, sender: str, started: float, ended: float, outcome: str
    ) -> None:
        """Emit the spans for a peer's message that this node has handled."""
        for chain, context in zip(message.chains, message.traces, strict=False):
            if not checked(context):
                continue
            span = EndedSpan(
                name=type(message).__name__,
                context=context[:TRACE_ID_BYTES] + self._spans.new_id(),
                parent=context[TRACE_ID_BYTES:],
                kind=SpanKind.SERVER,
                started=started,
                ended=ended,
                attributes={
                    "db.system.name": SYSTEM,
                    **_size_of(message),
                    "hypercache.chain": f"{chain:x}",
                    "hypercache.peer": sender,
                },
                error="" if outcome in ("ok", "newer") else outcome,
            )
            self._spans.emit(span)

    def answered(
        self, session_id: int, replies: Iterable[ClientReply | ReplicaReply], now: float
    ) -> None:
        """End the spans of requests that are being answered."""
        if not self._open:
            return
        for reply in replies:
            if isinstance(reply, ReplicaReply):
                continue  # direct requests have no spans
            if isinstance(reply, EarlyWriteReply):
                continue  # the final reply ends the span
            chain = chain_of(session_id, reply.request_id)
            done = self._open.pop(chain, None)
            if done is not None:
                self._end(chain, done, _failure(reply), now)

    def client_gone(self, session_id: int, now: float) -> None:
        """End the spans of a client that has disconnected."""
        client = client_of(chain_of(session_id, request_id=0))
        for chain in [chain for chain in self._open if client_of(chain) == client]:
            self._end(chain, self._open.pop(chain), "client_gone", now)

    def _end(self, chain: int, done: _OpenRequest, error: str, now: float) -> None:
        """Emit a request's span, and a child span for each node that it contacted."""
        trace_id = done.context[:TRACE_ID_BYTES]
        request_span_id = done.context[-SPAN_ID_BYTES:]
        name = _name_of(done.request)
        attributes: dict[str, Attribute] = {
            "db.system.name": SYSTEM,
            "db.operation.name": name.upper(),
            **_size_of(done.request),
            "hypercache.level": _LEVEL_NAMES.get(done.request.level, ""),
            "hypercache.chain": f"{chain:x}",
        }
        for node, (span_id, began_at) in done.calls.items():
            call = EndedSpan(
                name="ReplicaFanout",
                context=trace_id + span_id,
                parent=request_span_id,
                kind=SpanKind.CLIENT,
                started=began_at,
                ended=now,
                attributes={**attributes, "hypercache.peer": node, "hypercache.peers": (node,)},
            )
            self._spans.emit(call)
        span = EndedSpan(
            name=name,
            context=done.context,
            parent=done.parent,
            kind=SpanKind.SERVER,
            started=done.started,
            ended=now,
            attributes=attributes,
            error=error,
        )
        self._spans.emit(span)


def _size_of(message: ClientRequest | NodeRequest) -> dict[str, int]:
    """Return the key count attributes. OpenTelemetry omits the batch size for a single key."""
    count = len(message.keys)
    size = {"hypercache.keys": count}
    return size if count == 1 else {**size, "db.operation.batch.size": count}


def _name_of(request: ClientRequest) -> str:
    if isinstance(request, Atomic):
        return _ATOMIC_NAMES.get(request.kind, "Atomic")
    return _NAMES.get(type(request), type(request).__name__)


_NAMES: Final[Mapping[type, str]] = {Write: "Set", Read: "Get"}
_LEVEL_NAMES: Final[Mapping[int, str]] = {level.value: level.name for level in Level}
_ATOMIC_NAMES: Final[Mapping[int, str]] = {
    kind.value: kind.verb.capitalize() for kind in AtomicKind
}


def _failure(reply: ClientReply) -> str:
    """Return the name of a reply's refusal or first failure, or "" if it has neither."""
    if isinstance(reply, Refused):
        return reply.code.name.lower()
    failures: list[Failure] = [] if isinstance(reply, InquiryReply | PollReply) else reply.failures
    return FailureCode(failures[0].code).name.lower() if failures else ""

"""Spans, which record the duration and the parent of a request or one of its steps.

Spans are created for requests in a sampled W3C Trace Context trace, so that one trace covers the
user's program and all nodes. Untraced requests have no overhead. Spans are exported elsewhere.
"""

import enum
import re
from collections.abc import Mapping
from typing import Final, TypeAlias

import attrs

TRACE_ID_BYTES: Final = 16
SPAN_ID_BYTES: Final = 8
CONTEXT_BYTES: Final = TRACE_ID_BYTES + SPAN_ID_BYTES
"""Size of a context in messages: the trace ID followed by the sender's span ID."""

_SAMPLED: Final = 0x01
_TRACEPARENT: Final = re.compile(
    r"(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)

Attribute: TypeAlias = str | int | float | bool | tuple[str, ...]


class SpanKind(enum.Enum):
    """Which side of a call a span represents."""

    INTERNAL = "internal"
    SERVER = "server"
    CLIENT = "client"


@attrs.frozen(kw_only=True)
class EndedSpan:
    """A finished request or request step.

    Attributes:
        name: the operation, such as `Set`.
        context: the trace ID and span ID, `CONTEXT_BYTES` long.
        parent: the parent span's ID; empty if there is none.
        kind: which side of a call it represents.
        started: seconds on the node's clock.
        ended: seconds on the node's clock.
        attributes: span attributes, which never contain user keys or values.
        error: the kind of failure; empty on success.
    """

    name: str
    context: bytes
    parent: bytes = b""
    kind: SpanKind = SpanKind.INTERNAL
    started: float
    ended: float
    attributes: Mapping[str, Attribute] = attrs.field(factory=dict)
    error: str = ""


def context_of(traceparent: str) -> bytes:
    """Extract the context from a `traceparent` header.

    Return b"" if the trace is not sampled or the header is malformed, which the standard says to
    ignore.
    """
    traceparent = traceparent.strip()
    found = _TRACEPARENT.fullmatch(traceparent)
    if found is None:
        return b""
    trace_id, span_id, flags, further_parts = found.groups()
    if not int(flags, 16) & _SAMPLED:
        return b""
    if traceparent.startswith("00") and further_parts:
        return b""  # version 0 has four parts
    return checked(bytes.fromhex(trace_id + span_id))


def checked(context: bytes) -> bytes:
    """Return the context if it is valid, otherwise b""."""
    if len(context) != CONTEXT_BYTES:
        return b""
    trace_id = context[:TRACE_ID_BYTES]
    span_id = context[TRACE_ID_BYTES:]
    return context if any(trace_id) and any(span_id) else b""  # an id of zeros is invalid

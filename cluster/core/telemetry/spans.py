"""Spans: how long a request or a step of it took, and which span it was part of.

Spans are made for requests that belong to a sampled trace of the W3C's Trace Context, so that one
trace leads from a user's program through all nodes. Requests without a trace cost nothing. This
module does not know where spans are sent.
"""

import enum
import re
from collections.abc import Mapping
from typing import Final, TypeAlias

import attrs

TRACE_ID_BYTES: Final = 16
SPAN_ID_BYTES: Final = 8
CONTEXT_BYTES: Final = TRACE_ID_BYTES + SPAN_ID_BYTES
"""Size of a context in messages: the id of a trace, and that of the span that sent the request."""

_SAMPLED: Final = 0x01
_TRACEPARENT: Final = re.compile(
    r"(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(-.*)?"
)

Attribute: TypeAlias = str | int | float | bool | tuple[str, ...]


class SpanKind(enum.Enum):
    """Which side of a call a span stands for."""

    INTERNAL = "internal"
    SERVER = "server"
    CLIENT = "client"


@attrs.frozen(kw_only=True)
class EndedSpan:
    """A request, or a step of one, that has ended.

    Attributes:
        name: the operation, such as `Set`.
        context: the trace and this span, `CONTEXT_BYTES` long.
        parent: id of the span that it is part of; empty if there is none.
        kind: which side of a call it is.
        started: seconds on the clock of the node.
        ended: seconds on the clock of the node.
        attributes: by name; never a key or a value of users.
        error: the kind of its failure; empty if it succeeded.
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
    """The context in a `traceparent` header.

    Empty if its trace is not sampled, or if the header is malformed: the standard says to ignore
    it.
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
    """The context if it is valid, otherwise empty bytes."""
    if len(context) != CONTEXT_BYTES:
        return b""
    trace_id = context[:TRACE_ID_BYTES]
    span_id = context[TRACE_ID_BYTES:]
    return context if any(trace_id) and any(span_id) else b""  # an id of zeros is invalid

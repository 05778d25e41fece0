"""Finds the caller's current span if the program is traced with OpenTelemetry.

Requests carry its context, so that node spans appear in the caller's trace. This module never
imports OpenTelemetry: a program that has not imported it has no spans.
"""

import sys
from contextvars import ContextVar
from typing import Any, Final

from cluster.core.telemetry.calls import OK, Call
from cluster.core.telemetry.spans import SPAN_ID_BYTES, TRACE_ID_BYTES

CONTEXT: Final = "opentelemetry.context"
TRACE: Final = "opentelemetry.trace"

ASKED_IN: Final[ContextVar[bytes]] = ContextVar("hypercache_asked_in", default=b"")
"""The trace context of an incoming request that this program forwards on its caller's behalf."""


def current_context() -> bytes:
    """Return the sampled span's context in wire format, or else `ASKED_IN` (b"" by default)."""
    # The context is empty if a library imported OpenTelemetry without using it. Its modules may
    # also be incomplete while the import is in progress.
    get_current = getattr(sys.modules.get(CONTEXT), "get_current", None)
    if get_current is None or not get_current() or TRACE not in sys.modules:
        return ASKED_IN.get()
    trace: Any = sys.modules[TRACE]
    span = trace.get_current_span().get_span_context()
    if not (span.is_valid and span.trace_flags.sampled):
        return ASKED_IN.get()
    return _context_of(span)


def start_span(name: str, context: bytes) -> tuple[Any, bytes]:
    """Start a call's span. Return the span (or None) and the context for the call's requests."""
    if context is ASKED_IN.get():  # a forwarded context: this program has no span
        return None, context
    trace: Any = sys.modules[TRACE]
    span = trace.get_tracer("hypercache").start_span(name, kind=trace.SpanKind.CLIENT)
    return (span, _context_of(span.get_span_context())) if span.is_recording() else (None, context)


def end_span(span: Any, call: Call) -> None:
    """End the span of a call, if it has one."""
    if span is None:
        return
    span.set_attribute("db.system.name", "hypercache")
    span.set_attribute("hypercache.chain", f"{call.chain or call.first_request:x}")
    if call.outcome != OK:
        span.set_status(sys.modules[TRACE].StatusCode.ERROR, call.outcome)
    span.end()


def _context_of(span: Any) -> bytes:
    trace_id, span_id = int(span.trace_id), int(span.span_id)
    return trace_id.to_bytes(TRACE_ID_BYTES, "big") + span_id.to_bytes(SPAN_ID_BYTES, "big")

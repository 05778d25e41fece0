"""The OpenTelemetry span that a request belongs to, however much of OpenTelemetry is loaded."""

import sys
from types import ModuleType

import pytest
from opentelemetry import baggage, context, trace

from cluster.client.machine.trace_context import current_context

TRACE_ID, SPAN_ID = 0x4BF92F3577B34DA6A3CE929D0E0E4736, 0x00F067AA0BA902B7


@pytest.fixture
def attach():
    """Return a function that attaches contexts until the test ends."""
    tokens = []
    yield lambda given: tokens.append(context.attach(given))
    for token in reversed(tokens):
        context.detach(token)


@pytest.mark.parametrize("is_sampled", [True, False])
def test_a_span_is_told_if_it_is_sampled(attach, is_sampled):
    flags = trace.TraceFlags(int(is_sampled))
    span = trace.SpanContext(TRACE_ID, SPAN_ID, is_remote=False, trace_flags=flags)
    attach(trace.set_span_in_context(trace.NonRecordingSpan(span)))
    told = TRACE_ID.to_bytes(16, "big") + SPAN_ID.to_bytes(8, "big")
    assert current_context() == (told if is_sampled else b"")


def test_a_program_that_passes_on_something_else_is_not_traced(attach, monkeypatch):
    attach(baggage.set_baggage("tenant", "a"))
    assert current_context() == b""
    monkeypatch.delitem(sys.modules, "opentelemetry.trace")
    assert current_context() == b""


def test_a_library_that_another_thread_is_about_to_load_is_none_yet(monkeypatch):
    for name in ("opentelemetry.context", "opentelemetry.trace"):
        monkeypatch.setitem(sys.modules, name, ModuleType(name))
    assert current_context() == b""

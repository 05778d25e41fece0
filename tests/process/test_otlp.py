"""Spans as a collector receives them."""

from itertools import count
from types import SimpleNamespace

import pytest
from opentelemetry.exporter.otlp.proto.http import trace_exporter
from opentelemetry.sdk.trace import export
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from cluster.core.telemetry.spans import EndedSpan
from cluster.process import otlp


async def test_a_node_that_stops_sends_its_last_spans(monkeypatch):
    kept = InMemorySpanExporter()
    monkeypatch.setattr(trace_exporter, "OTLPSpanExporter", lambda _: kept)
    monkeypatch.setattr(otlp, "LAST_S", 60.0)
    async with otlp.exported("http://127.0.0.1:9", "n1", "test") as take:
        take(EndedSpan(name="Set", context=bytes(range(1, 25)), started=1.0, ended=1.5))
    assert [each.name for each in kept.get_finished_spans()] == ["Set"]


@pytest.mark.slow
def test_a_request_begins_before_its_parts_however_slow_the_machine_is(monkeypatch):
    """Each reading of the wall clock is 10 ms later, yet the spans begin exactly 1 ms apart."""
    kept, clock_ns = InMemorySpanExporter(), count(1_700_000_000_000_000_000, 10_000_000)
    monkeypatch.setattr(export, "BatchSpanProcessor", lambda _: export.SimpleSpanProcessor(kept))
    monkeypatch.setattr(otlp, "time", SimpleNamespace(time_ns=lambda: next(clock_ns)))
    exporter = otlp._Exporter("http://127.0.0.1:9", "n1", "test")
    for name, started in (("ReplicaFanout", 1.001), ("Set", 1.0)):
        context = bytes(range(1, 25))
        exporter.take(EndedSpan(name=name, context=context, started=started, ended=1.5))
    fanout, request = kept.get_finished_spans()
    assert fanout.start_time - request.start_time == 1_000_000
    assert fanout.end_time == request.end_time

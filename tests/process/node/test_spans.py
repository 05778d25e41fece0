"""Spans that real nodes send to a collector, as OTLP over HTTP."""

import http.server
import threading
from collections import defaultdict
from contextlib import contextmanager

import httpx2
import pytest
import trio
from opentelemetry import trace
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

TRACE_ID, SPAN_ID = 0x4BF92F3577B34DA6A3CE929D0E0E4736, 0x00F067AA0BA902B7


@contextmanager
def collector():
    """Run a collector; yield its address and the spans it received: by name, with their nodes."""
    spans = defaultdict(list)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            for group in ExportTraceServiceRequest.FromString(body).resource_spans:
                told = {each.key: each.value.string_value for each in group.resource.attributes}
                assert told["service.name"] == "hypercache"
                for scope in group.scope_spans:
                    for span in scope.spans:
                        spans[span.name].append((told["service.instance.id"], span))
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            """Log nothing."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}", spans
        server.shutdown()


async def arrived(spans):
    """Wait for the spans of a write and a read, which nodes send in the background."""
    with trio.fail_after(PATIENCE_S):
        while len({node for node, _ in spans["ReplicaWrite"]}) < 2 or not all(  # noqa: ASYNC110 - other processes
            spans[name] for name in ("Set", "ReplicaFanout", "Get")
        ):
            await trio.sleep(0.05)


@pytest.mark.nightly
async def test_one_trace_leads_from_a_program_through_three_nodes(tmp_path, monkeypatch):
    monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "100")  # ms, instead of seconds
    context = trace.SpanContext(TRACE_ID, SPAN_ID, is_remote=False, trace_flags=trace.TraceFlags(1))
    with collector() as (url, spans):
        options = ("--otlp", url, "--otlp-sample", "0", *UNHURRIED)
        async with launch_cluster(3, options=options, log_dir=tmp_path) as cluster:
            async with connect(*cluster.addresses, timeout=PATIENCE_S) as cache:
                with trace.use_span(trace.NonRecordingSpan(context)):
                    await cache.set("key", "value")
                assert await cache.get("key") == "value"
            headers = {"traceparent": f"00-{TRACE_ID:032x}-{SPAN_ID:016x}-01"}
            page = f"http://{cluster.nodes[0].http}/v1/cache/key"
            async with httpx2.AsyncClient(timeout=PATIENCE_S) as client:
                assert (await client.get(page, headers=headers)).text == "value"
            await arrived(spans)
    ((coordinator, request),) = spans["Set"]
    calls = [span for _, span in spans["ReplicaFanout"] if span.parent_span_id == request.span_id]
    writes = spans["ReplicaWrite"]
    assert request.trace_id.hex() == f"{TRACE_ID:032x}"
    assert request.parent_span_id.hex() == f"{SPAN_ID:016x}"
    assert {span.parent_span_id for _, span in writes} == {span.span_id for span in calls}
    assert {coordinator, *(node for node, _ in writes)} == {"n1", "n2", "n3"}
    assert request.start_time_unix_nano <= min(span.start_time_unix_nano for span in calls)
    ((_, read),) = spans["Get"]
    assert read.trace_id == request.trace_id, "the one that came by HTTP; the other was untraced"


async def test_a_collector_that_is_away_costs_a_few_lines(tmp_path):
    options = ("--otlp", "http://127.0.0.1:9", "--otlp-sample", "1")
    async with (
        launch_cluster(1, options=options, log_dir=tmp_path) as cluster,
        connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
    ):
        for number in range(100):
            await cache.set(f"key-{number}", number)
    log = "".join(file.read_text() for file in tmp_path.glob("*.log"))
    assert "Traceback" not in log
    # The library logs its retries, and on a busy machine also that it gives up.
    assert log.count("Transient error") == 1, "the same line again is counted, not written"
    assert log.count("opentelemetry") <= 3

"""Sends spans to an OpenTelemetry collector, by OTLP over HTTP.

The libraries for that (extra `otel`) collect spans in a thread of their own, which sends them every
few seconds; an unreachable collector costs the node only the spans. Their further settings come
from their own environment variables, such as `OTEL_RESOURCE_ATTRIBUTES` or
`OTEL_EXPORTER_OTLP_HEADERS`.
"""

import importlib.util
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any, Final

import trio
from loguru import logger

from cluster.core.telemetry.spans import SPAN_ID_BYTES, TRACE_ID_BYTES, EndedSpan
from cluster.errors import ConfigError
from cluster.parsing.option_table import release

LIBRARY: Final = "opentelemetry.exporter.otlp.proto.http"
PATH: Final = "/v1/traces"
LAST_S: Final = 2.0
"""How long a stopping node waits for the collector to take the last spans."""


def check_exporter() -> None:
    """Check that spans can be sent.

    Raises:
        ConfigError: the libraries are missing.
    """
    try:
        found = importlib.util.find_spec(LIBRARY)
    except ModuleNotFoundError:
        found = None
    if found is None:
        raise ConfigError(
            "--otlp: needs the extra `otel`: pip install opentelemetry-sdk "
            "opentelemetry-exporter-otlp-proto-http"
        )


@asynccontextmanager
async def exported(
    url: str | None, node_id: str, cluster_name: str
) -> AsyncIterator[Callable[[EndedSpan], None] | None]:
    """Yield a function that exports the spans of a node, or None if there is no collector.

    Args:
        url: address of the collector; None: there is none.
        node_id: id of the node.
        cluster_name: name of its cluster.
    """
    if url is None:
        yield None
        return
    exporter = await trio.to_thread.run_sync(_Exporter, url, node_id, cluster_name)
    try:
        yield exporter.take
    finally:
        with trio.move_on_after(LAST_S, shield=True):
            try:
                await trio.to_thread.run_sync(exporter.provider.shutdown, abandon_on_cancel=True)
            except Exception as error:  # noqa: BLE001 - the node has stopped cleanly all the same
                logger.warning("--otlp: the last spans are lost: {}", type(error).__name__)


class _Exporter:
    """Turns the node's spans into those of the library, with the ids that they have."""

    def __init__(self, url: str, node_id: str, cluster_name: str) -> None:
        from opentelemetry import trace  # noqa: PLC0415 - an extra, for those who send spans
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import (  # noqa: PLC0415
            OTLPSpanExporter,
        )
        from opentelemetry.sdk.resources import Resource  # noqa: PLC0415
        from opentelemetry.sdk.trace import TracerProvider  # noqa: PLC0415
        from opentelemetry.sdk.trace.export import BatchSpanProcessor  # noqa: PLC0415
        from opentelemetry.sdk.trace.sampling import ALWAYS_ON  # noqa: PLC0415

        attributes = {
            "service.name": "hypercache",
            "service.namespace": cluster_name,
            "service.instance.id": node_id,
            "service.version": release(),
        }
        self._ids: Final = _GivenIds()
        self.provider: Final = TracerProvider(
            sampler=ALWAYS_ON,  # which spans to emit was decided before
            resource=Resource.create(attributes),
            id_generator=self._ids,  # type: ignore[arg-type] # its base would load the library
            shutdown_on_exit=False,
        )
        endpoint = url if url.endswith(PATH) else url + PATH
        self.provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(endpoint)))
        self._tracer: Final = self.provider.get_tracer("hypercache", release())
        self._library: Final[Any] = trace
        self._ended = 0.0
        self._ended_ns = 0
        """When the last span ended: by the node's clock, and by the wall clock."""

    def take(self, span: EndedSpan) -> None:
        """Export a span that has just ended."""
        library, ids = self._library, self._ids
        if span.ended != self._ended:  # else a span could seem to begin after its parts
            self._ended, self._ended_ns = span.ended, time.time_ns()
        ended_ns = self._ended_ns
        started_ns = ended_ns - round((span.ended - span.started) * 1e9)
        ids.trace_id = int.from_bytes(span.context[:TRACE_ID_BYTES], "big")
        ids.span_id = int.from_bytes(span.context[-SPAN_ID_BYTES:], "big")
        parent = library.SpanContext(
            ids.trace_id,
            int.from_bytes(span.parent, "big"),
            is_remote=span.kind.name == "SERVER",
            trace_flags=library.TraceFlags(library.TraceFlags.SAMPLED),
        )
        exported = self._tracer.start_span(
            span.name,
            context=library.set_span_in_context(library.NonRecordingSpan(parent)),
            kind=library.SpanKind[span.kind.name],
            attributes=span.attributes,
            start_time=started_ns,
        )
        if span.error:
            exported.set_attribute("error.type", span.error)
            exported.set_status(library.StatusCode.ERROR)
        exported.end(ended_ns)


class _GivenIds:
    """Gives the library's tracer the ids that a span already has."""

    def __init__(self) -> None:
        self.trace_id = 0
        self.span_id = 0

    def generate_trace_id(self) -> int:
        """Return the id; the library calls this if there is no valid parent."""
        return self.trace_id

    def generate_span_id(self) -> int:
        """Return the id; the library calls this once per span."""
        return self.span_id

    def is_trace_id_random(self) -> bool:
        """Whether trace ids are random."""
        return True

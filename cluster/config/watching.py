"""Options for logs, traces and metrics, and for fault injection."""

from typing import ClassVar

import attrs

from cluster.parsing.option_table import option, size, switch
from cluster.parsing.values import between, http_url, new_path, number, one_of


@attrs.frozen(kw_only=True, slots=False)
class WatchingOptions:
    """Logs, traces, measurements and faults."""

    TITLE: ClassVar[str] = "Logs, traces and faults"

    trace: str | None = option(
        "trace",
        new_path,
        "FILE",
        None,
        "write the actor trace log to this file",
        unset="memory only",
    )
    """Read it with `python -m actors`. Otherwise only the in-memory flight recorder is kept."""

    trace_sample: float = option(
        "trace-sample",
        between(number, "0", "1"),
        "SHARE",
        "1.0",
        "fraction of requests written to --trace",
    )
    """0 to 1. Requests are chosen by a hash of their trace id, so that all nodes choose the same.
    Slow and failed calls are always written."""

    trace_max_bytes: int = size(
        "trace-max",
        "1MiB",
        "1024GiB",
        "4GiB",
        "disk space limit for --trace; the oldest records are dropped",
    )
    """The file is rotated at a quarter of this size, and three old files are kept."""

    otlp: str | None = option(
        "otlp",
        http_url,
        "URL",
        None,
        "send spans to the OpenTelemetry collector at this URL, such as http://collector:4318",
        unset="no spans",
    )
    """Request and background spans are exported using OTLP over HTTP. Requires the `otel` extra."""

    otlp_sample: float = option(
        "otlp-sample",
        between(number, "0", "1"),
        "SHARE",
        "0.01",
        "fraction of requests to trace if the client does not trace them",
    )
    """Requests that a client traces are always included; see `--otlp`."""

    watch_steps: bool = switch(
        "watch-steps", "measure the longest step of the event loop; costs 1 to 2 % of throughput"
    )
    """The CPU and wall time of the longest steps are in the metrics."""

    chaos: bool = switch("chaos", "allow fault injection at run time; for tests only")
    """Faults can target the network, the clock, the event loop and individual actors. Without this
    flag, the fault injection code is inactive."""

    log_level: str = option(
        "log-level",
        one_of("debug", "info", "warning", "error", warn="warning"),
        "LEVEL",
        "info",
        "minimum log level: debug, info, warning or error",
    )

    log_format: str = option(
        "log-format",
        one_of("text", "json"),
        "FORMAT",
        "text",
        "log format: text or json",
    )

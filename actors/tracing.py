"""The public tracing API: the trace log, its records, and file readers and writers.

`docs/traces.md` says how to record and read a trace. In a test:

    system.trace.where(kind="handle", actor="/n1/replicator")
    system.trace.chain(chain_id)
"""

from collections.abc import Iterable
from pathlib import Path

from actors._calls.explanation import explain
from actors._calls.search import files_as_source
from actors._fields import sampled
from actors._trace import CAPACITY, FIELDS, Kind, Record, TraceLog, TraceRecord
from actors._trace_files.ids import ids_of
from actors._trace_files.reader import TraceHeader, TraceReader
from actors._trace_files.writer import FORMAT, VERSION, TraceWriter, write_ring
from actors._views.calls import calls_in
from actors._views.lines import line_of, printable
from actors._views.sequence import diagram as sequence_diagram

__all__ = [
    "CAPACITY",
    "FIELDS",
    "FORMAT",
    "VERSION",
    "Kind",
    "Record",
    "TraceHeader",
    "TraceLog",
    "TraceReader",
    "TraceRecord",
    "TraceWriter",
    "explain_calls",
    "ids_of",
    "line_of",
    "sampled",
    "sequence_diagram",
    "write_ring",
]


def explain_calls(paths: Iterable[str | Path], chains: Iterable[int]) -> dict[int, str]:
    """Explain each call's failure and latency from these trace files."""
    calls = calls_in(files_as_source(paths, []), chains)
    return {call.chain: printable(explain(call)) for call in calls}

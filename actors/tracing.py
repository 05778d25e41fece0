"""The trace log: its records, its file format, and how to write and read files.

`docs/trace/README.md` says how to record and read a trace. In a test:

    system.trace.where(kind="handle", actor="/n1/replicator")
    system.trace.chain(chain_id)
"""

from actors._trace import CAPACITY, FIELDS, Kind, Record, TraceLog, TraceRecord
from actors._trace_files.ids import ids_of
from actors._trace_files.reader import TraceHeader, TraceReader
from actors._trace_files.writer import FORMAT, VERSION, TraceWriter, sampled, write_ring
from actors._views.lines import line_of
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
    "ids_of",
    "line_of",
    "sampled",
    "sequence_diagram",
    "write_ring",
]

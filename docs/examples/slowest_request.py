"""Prints the path of the slowest request in the trace files that are given as arguments."""

import sys

from actors.tracing import TraceReader

notes = []  # nodes write notes about each request; all of them have its trace id, `chain_id`
for path in sys.argv[1:]:
    with TraceReader(path) as trace:
        node, anchor_s = trace.header.node, trace.header.anchor_s
        own = (each for each in trace if each.kind == "note" and each.type != "Key")
        notes += [(anchor_s + each.at, node, each) for each in own]

slowest = max((note for _, _, note in notes), key=lambda note: note.took)
print(f"{slowest.type} took {slowest.took * 1000:.0f} ms: {slowest.outcome}")

way = sorted((each for each in notes if each[2].chain_id == slowest.chain_id), key=lambda x: x[0])
for wall_s, node, note in way:
    print(f"{(wall_s - way[0][0]) * 1000:+9.1f} ms  {node}  {note.type}  {note.outcome}")

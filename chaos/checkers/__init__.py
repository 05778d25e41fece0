"""Checkers: judge whether a run kept each promise, by what clients, nodes and counters showed.

Pure: the standard library and attrs, no clock and no I/O. Each module checks one promise and
returns the few operations that show how it was broken. `promises.check_history` runs all checkers
of a history; the checkers in `nodes` judge the replicas, gauges and counters of nodes.

Those in `reads_and_writes` combine three modules: `levels` finds which operations share an owner,
`key_history` what can explain that a key is absent, and `reads_and_writes.floors` which operations
answered an older version than an earlier one.

`linearizable` looks for one order of all operations on a key. It turns them into `steps`;
`zones`, `linear_search` and `counters` decide, and `minimal_contradiction` picks the few operations
to show. In `reads_and_writes`, `as_sets_and_deletes` turns atomic operations into the sets and
deletes that they amount to.
"""

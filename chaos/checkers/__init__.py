"""Checkers that verify the guarantees against what a run recorded.

They read no clock, do no I/O, and use no library except attrs and the standard library. Each checks
one guarantee and returns the few operations that demonstrate a violation. `check_history`
is the entry point for a history of key operations.

* `reads_and_writes` checks what a read may return. It relies on `levels` (which operations must
  share an owner) and `key_history` (what can explain an absent key).
* `linearizable` searches for a single order of all operations on a key.
* `ordered` checks the transactions, queues and events of ordered databases.
* `nodes` checks replicas, gauges and counters.
"""

"""Notes in the stamp of a value whether it is a lock, so that eviction can spare it.

A writer says so by its operation. It *takes* a lock by storing a token only if the key is absent:
by `add`, `SET NX`, `SETNX`, or by a script that has found the key absent. The value stays a lock
while it is renewed, or replaced on a condition. All other writes store no lock: sets, counters, the
results of loads, and values that are too long for a token. Sessions and keys of deduplication are
stored by `add`, too, so the privilege of locks is bounded (`storage.locks.held`).

The note is a part of the value's own stamp (`clock.lock_stamp`), which the record carries beside
its ballot (`record.KEPT`). So nodes of every release store it, pass it on, and keep it when they
write the register again. `record.is_lock` reads it.
"""

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, lock_stamp, no_lock_stamp


def noted(record: bytes, *, is_lock: bool) -> bytes:
    """The record that a step has just made, with the note that it needs, if any."""
    if is_lock and rec.is_token(record):
        return lock_stamp(record) + record[STAMP_BYTES:]
    if rec.is_lock_of_release_0_4(record):
        return no_lock_stamp(record) + record[STAMP_BYTES:]
    return record


def is_renewal(held: bytes, after: bytes) -> bool:
    """Whether a write leaves the token of a held lock as it is."""
    return rec.is_lock(held) and rec.body_of(held) == rec.body_of(after)

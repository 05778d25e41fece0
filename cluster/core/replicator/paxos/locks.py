"""Marks locks in their stamps, so that they can be protected from eviction.

The operation determines whether a value is a lock. A writer *takes* a lock by storing a token only
if the key is absent: with `add`, `SET NX`, `SETNX`, or a script that found the key absent. The
value remains a lock when it is renewed or conditionally replaced. Plain sets, counters, loaded
values and values too long to be tokens are not locks. Sessions and deduplication keys are also
stored with `add`, so the protection for locks is limited (`storage.locks.held`).

The mark is part of the value's own stamp (`clock.lock_stamp`), which the record carries in addition
to its ballot (`record.KEPT`). Nodes of every release therefore store it, forward it, and preserve
it when they rewrite the register. `record.is_lock` reads it.
"""

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, lock_stamp, no_lock_stamp


def noted(record: bytes, *, is_lock: bool) -> bytes:
    """Return a step's new record with the lock or non-lock mark that it needs, if any."""
    if is_lock and rec.is_token(record):
        return lock_stamp(record) + record[STAMP_BYTES:]
    if rec.is_lock_of_release_0_4(record):
        return no_lock_stamp(record) + record[STAMP_BYTES:]
    return record


def is_renewal(held: bytes, after: bytes) -> bool:
    """Return whether a write leaves the token of a stored lock unchanged."""
    return rec.is_lock(held) and rec.body_of(held) == rec.body_of(after)

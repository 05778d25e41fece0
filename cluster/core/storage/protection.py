"""Marks counters and locks in their stamps, which protects them from eviction.

Invariant: **a key that was incremented, or that got a short value on condition that it was absent,
is never evicted.** It stays protected until it expires, is deleted, or gets a long value.

Example: `add("job", "worker 1")` and `incr("visits")` mark their records, and a later `expire` or
`set("visits", 0)` marks the new record too. `add("page", html)` and a loaded value get no mark.

Django creates each session with `add`, so a crawler could use up the memory for locks with sessions
that last for weeks. They are the one exception, and are evicted whatever their mark (`must_keep`).

The mark is part of the value's own stamp (`clock.lock_stamp`), which the record carries in addition
to its ballot (`record.KEPT`). All nodes therefore store it, forward it, and preserve
it when they rewrite the register. Releases up to 0.4.0 marked nothing, and those up to 0.9.0 marked
no counters, so an unmarked register is judged by its value. A new value that would be misjudged
gets the opposite mark (`clock.no_lock_stamp`).
"""

from typing import Final

from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    STAMP_BYTES,
    is_ballot,
    is_lock_stamp,
    is_no_lock_stamp,
    lock_stamp,
    no_lock_stamp,
)
from cluster.core.storage.integers import integer_of_body

SHORT_BYTES_MAX: Final = 128
"""The maximum length of a lock's value. A longer value is cached data."""

_SESSION_PREFIX: Final = b"django.contrib.sessions.cache"
_SESSION_ID_BYTES: Final = 32
"""The key of a Django session ends with this prefix and an id, with any cache backend."""


def is_short(record: bytes) -> bool:
    """Whether a record has a value that is short enough for a lock."""
    flags = record[rec.FLAGS_AT]
    return bool(flags & rec.ENCODING_MASK) and len(record) - rec.VALUE_AT[flags] <= SHORT_BYTES_MAX


def is_protected(record: bytes) -> bool:
    """Whether a record was written as a counter or a lock. Its expiry is not checked."""
    stamp = rec.value_stamp_of(record)
    if not is_ballot(stamp) or is_no_lock_stamp(stamp):
        return False
    return is_lock_stamp(stamp) or _needs_no_mark(record)


def must_keep(key: bytes, record: bytes) -> bool:
    """Whether a client's key is a counter or lock that eviction must keep."""
    return (
        is_protected(record)
        and not key.startswith(PREFIX)
        and not key.endswith(_SESSION_PREFIX, 0, -_SESSION_ID_BYTES)
    )


def _needs_no_mark(record: bytes) -> bool:
    """Whether a value looks like a lease, a Redis client's lock or a counter."""
    if not is_short(record):
        return False
    if record[rec.FLAGS_AT] & ~rec.KEPT == rec.EXPIRES | rec.BYTES or rec.is_lease(record):
        return True
    return integer_of_body(rec.body_of(record)) is not None


def stays_protected(held: bytes, after: bytes) -> bool:
    """Whether a write that replaces the unexpired value `held` inherits its protection."""
    return is_protected(held) and (is_short(after) or rec.body_of(held) == rec.body_of(after))


def marked(record: bytes, *, protect: bool) -> bytes:
    """Return a step's new record, which must have a value, with the mark that it needs, if any."""
    if protect:
        return lock_stamp(record) + record[STAMP_BYTES:]
    if _needs_no_mark(record):
        return no_lock_stamp(record) + record[STAMP_BYTES:]
    return record


def needs_protected_room(key: bytes, held: bytes | None, after: bytes, wall_ms: int) -> bool:
    """Whether a write creates a protected value, or enlarges a long one.

    The Python client's leases do not count, so that its locks and loads work during a flood.
    """
    if not must_keep(key, after) or rec.is_client_lease(key, after):
        return False
    if held is None or not rec.is_visible(held, wall_ms) or not is_protected(held):
        return True
    return not is_short(after) and len(rec.value_of(after)) > len(rec.value_of(held))

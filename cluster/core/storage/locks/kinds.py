"""Classifies records that look like locks into kinds, and each kind into groups.

Many records look like locks (see `replicator.paxos.locks`), including deduplication keys and the
sessions that Django stores with `add`. Individually they are indistinguishable from locks, but they
come in large numbers and resemble each other. Locks are of the same **kind** if their TTLs and
their value lengths are each between the same two powers of two. Within a kind, they are in the same
**group** if the combined length of key and value is exactly the same.

The Python client's leases have no kind, because they are never evicted.
"""

from typing import Final, TypeAlias

from cluster.core.storage import record as rec
from cluster.core.storage.clock import wall_ms_of

LockKind: TypeAlias = tuple[int, int]
"""The bit lengths of a lock's TTL in milliseconds (0 if it has none) and of its value's length."""

LockGroup: TypeAlias = tuple[LockKind, int]
"""A kind, and the combined length of key and value."""

LENGTH_BYTES_MAX: Final = 256
"""All longer locks of a kind share one group, which limits the number of groups."""


def group_of(key: bytes, lock: bytes) -> LockGroup | None:
    """Return a lock's group as of its last write or renewal, or None for a Python client lease."""
    if rec.is_client_lease(key, lock):
        return None
    return _ttl_and_lengths(key, lock)


def _ttl_and_lengths(key: bytes, lock: bytes) -> LockGroup:
    expiry_ms = rec.expiry_of(lock)
    ttl_ms = 0 if expiry_ms == rec.NO_EXPIRY else expiry_ms - wall_ms_of(lock)
    value_bytes = len(lock) - rec.VALUE_AT[lock[rec.FLAGS_AT]]
    kind = ttl_ms.bit_length(), value_bytes.bit_length()
    return kind, min(len(key) + value_bytes, LENGTH_BYTES_MAX)

"""Sorts what passes for a lock into kinds, and these into groups.

Much passes for a lock (`replicator.paxos.locks`): also the sessions that Django stores by `add`,
and keys of deduplication. Nothing in one record tells them from a lock, but they come in masses,
and those of one mass are alike. Locks are of one **kind** if they were written with about the same
ttl, and have values of about the same length. "About" is from one power of two to the next. Within
a kind, they are of one **group** if key and value together have exactly the same length.

The leases of our own client have no kind: they are never evicted.
"""

from typing import Final, TypeAlias

from cluster.core.storage import record as rec
from cluster.core.storage.clock import wall_ms_of

LockKind: TypeAlias = tuple[int, int]
"""Number of bits in a lock's ttl in milliseconds (0: no expiry), and in the length of its value."""

LockGroup: TypeAlias = tuple[LockKind, int]
"""A kind, and the bytes of key and value."""

LENGTH_BYTES_MAX: Final = 256
"""Longer locks of a kind are of one group, which limits the number of groups."""


def group_of(key: bytes, lock: bytes) -> LockGroup | None:
    """The group of a held lock, by its last write or renewal; None for a lease of our client."""
    if rec.is_client_lease(key, lock):
        return None
    return _ttl_and_lengths(key, lock)


def _ttl_and_lengths(key: bytes, lock: bytes) -> LockGroup:
    expiry_ms = rec.expiry_of(lock)
    ttl_ms = 0 if expiry_ms == rec.NO_EXPIRY else expiry_ms - wall_ms_of(lock)
    value_bytes = len(lock) - rec.VALUE_AT[lock[rec.FLAGS_AT]]
    kind = ttl_ms.bit_length(), value_bytes.bit_length()
    return kind, min(len(key) + value_bytes, LENGTH_BYTES_MAX)

"""Keeps the large collections that were used last, so that not every command unpacks its record.

An entry is found by the whole body of its record, so it is never stale, and all nodes of a process
can share the entries. `take` removes the entry, so its caller may change the collection.
"""

from typing import Final

from cluster.core.types import hash_of
from cluster.redis.core.commands.packed import Collection

MEMBERS_MIN: Final = 200
"""Smaller collections are cheap to unpack."""
BYTES_MAX: Final = 16 << 20
ENTRIES_MAX: Final = 64
MEMBER_BYTES: Final = 160
"""About the memory of a member, without its bytes."""

_entries: Final[dict[int, tuple[bytes, Collection, int]]] = {}
"""Body, collection and size by the hash of the body, oldest first. Several threads may use it."""


def take(body: bytes) -> Collection | None:
    """Remove and return the collection that has this body; None if it is not here."""
    known, collection, _ = _entries.pop(hash_of(body), (None, None, 0))
    return collection if known == body else None


def put(body: bytes, collection: Collection) -> bool:
    """Offer a collection with its body. If this returns True, the caller must not use it again."""
    size_bytes = 2 * len(body) + MEMBER_BYTES * len(collection)
    if len(collection) < MEMBERS_MIN or size_bytes > BYTES_MAX:
        return False
    _entries[hash_of(body)] = body, collection, size_bytes
    total_bytes = 0
    for count, (digest, (_, _, size_bytes)) in enumerate(reversed(_entries.copy().items())):
        total_bytes += size_bytes
        if total_bytes > BYTES_MAX or count >= ENTRIES_MAX:
            _entries.pop(digest, None)
    return True

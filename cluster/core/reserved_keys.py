"""The keys in which ordered databases are stored, and how the store treats them.

* **Closed and hidden.** Only the node's own actor `ordered` reads and writes them
  (`replicator.replication.admission`). Scans leave them out unless they ask for them
  (`storage.scanning`).
* **Never evicted**, and no watermark stands for them (`storage.memory.watermarks`).
* **Always admitted**, since a database needs new pages before it can free old ones. Its leader
  learns by *room keys* when to stop growing. Only an undersized node refuses them
  (`storage.memory.limit`).
* **On the disk** before a node answers about them (`services.replicator.held_replies`).

They share no round with other keys, which thus neither wait for a disk nor pass a memory limit.
"""

import re
from collections.abc import Sequence
from typing import Final

PREFIX: Final = b"\xffordered:"
"""Each reserved key begins with this, which no text does."""

ROOM_PREFIX: Final = PREFIX + b"room:"
"""Writing a key that begins with this asks its owners whether they have memory left."""

SCRIPT_PREFIX: Final = b"redis-script:"
INNER_PREFIXES: Final = PREFIX, SCRIPT_PREFIX
"""Scripts are ordinary keys, but no client has named them either: lists for people omit both."""

SCRIPT_KEY: Final = re.compile(SCRIPT_PREFIX + rb"[0-9a-f]{40}\Z")
OTHER_DATABASE: Final = re.compile(rb"redis-db(1[0-5]|[1-9]):|" + SCRIPT_KEY.pattern)
"""Matches the keys that database 0 of the Redis port hides: those of 1 to 15, and scripts."""
_OF_REDIS: Final = b"redis-"

WHY_CLOSED: Final = (
    "keys that begin with \\xffordered: are the storage of the ordered databases: access them "
    "through the Redis port, as databases 16 to 31"
)

DATABASES: Final = range(16, 32)
"""The numbers of the ordered databases."""
EVENT_LETTERS: Final = "Ag$lshzxeKEtmdn"
"""The letters of the setting that asks for their keyspace events."""


def any_reserved(keys: Sequence[bytes]) -> bool:
    """Whether any of these keys is reserved; quick if none is."""
    return bool(keys) and max(keys) >= PREFIX and any(key.startswith(PREFIX) for key in keys)


def without_reserved(keys: list[bytes], prefix: bytes) -> list[bytes]:
    """The keys that a listing of this prefix shows: reserved ones only if it asks for them."""
    if prefix.startswith(PREFIX) or not any_reserved(keys):
        return keys
    return [key for key in keys if not key.startswith(PREFIX)]


def of_first_database(keys: Sequence[bytes]) -> Sequence[bytes]:
    """Those of these keys that database 0 of the Redis port shows; quick if all are."""
    if _OF_REDIS not in b"".join(keys):
        return keys
    is_other = OTHER_DATABASE.match
    return [key for key in keys if not (key.startswith(_OF_REDIS) and is_other(key))]


def reserved_prefix(key: bytes) -> bytes:
    """`ROOM_PREFIX` or `PREFIX`; empty for an ordinary key. The keys of a round have the same."""
    if not key.startswith(PREFIX):
        return b""
    return ROOM_PREFIX if key.startswith(ROOM_PREFIX) else PREFIX


def database_label(database: int) -> str:
    """Name an ordered database for people: also by the number that applications select."""
    return f"{database} ({database - DATABASES.start} at the ordered port)"

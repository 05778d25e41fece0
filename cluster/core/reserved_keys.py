"""The reserved keys of ordered databases, and how the store treats them.

Each database has a register that names its leader and in-sync owners. Its rows are not in the
store. Releases up to 0.10.0 stored them in *pages*, which stay until the database has been
converted. All these keys are:

* **Private and hidden.** Only the node's own `ordered` actor reads and writes them
  (`replicator.replication.admission`). Scans skip them unless their prefix is requested
  (`storage.scanning`).
* **Never evicted**, and not covered by watermarks (`storage.memory.watermarks`).
* **Always admitted**, because a full database still needs a leader. Only an undersized node refuses
  them (`storage.memory.limit`).
* **Saved to disk** before a node replies about them (`services.replicator.held_replies`).

They never share a round with ordinary keys, which would otherwise wait for the disk or bypass the
memory limit.
"""

import re
from collections.abc import Sequence
from typing import Final

PREFIX: Final = b"\xffordered:"
"""The prefix of all reserved keys. It is invalid UTF-8, so no text key can start with it."""

PAGE_MARK: Final = b":page:"
"""Follows the database number in the key of a page."""

SCRIPT_PREFIX: Final = b"redis-script:"
INNER_PREFIXES: Final = PREFIX, SCRIPT_PREFIX
"""Prefixes that reports omit. Scripts are stored as ordinary keys, but no client chose those."""

SCRIPT_KEY: Final = re.compile(SCRIPT_PREFIX + rb"[0-9a-f]{40}\Z")
OTHER_DATABASE: Final = re.compile(rb"redis-db(1[0-5]|[1-9]):|" + SCRIPT_KEY.pattern)
"""Matches the keys hidden from Redis database 0: those of databases 1 to 15, and scripts."""
REDIS_PREFIX: Final = b"redis-"
"""The prefix that those keys share."""

WHY_CLOSED: Final = (
    "keys that begin with \\xffordered: are the storage of the ordered databases: access them "
    "through the ordered port"
)

DATABASES: Final = range(16, 32)
"""The numbers of the ordered databases."""
EVENT_LETTERS: Final = "Ag$lshzxeKEtmdn"
"""The flag letters that the keyspace notification setting accepts."""


def register_key(database: int) -> bytes:
    """Return the key of a database's register. The owners of this key hold the database's rows."""
    return PREFIX + b"%d:head" % database


EVENT_SETTING_KEY: Final = PREFIX + b"events"
"""The register that holds what CONFIG SET has said about keyspace events."""
REGISTER_KEYS: Final = frozenset((*map(register_key, DATABASES), EVENT_SETTING_KEY))
"""The reserved keys that are never deleted."""


def database_of(key: bytes) -> int | None:
    """Return the database of the cache port that a key belongs to, or None for a script."""
    found = OTHER_DATABASE.match(key)
    if found is None:
        return 0  # its keys have no prefix
    digits = found[1]
    return int(digits) if digits else None


def any_reserved(keys: Sequence[bytes]) -> bool:
    """Return whether any key is reserved. Optimized for the case that none is."""
    return bool(keys) and max(keys) >= PREFIX and any(key.startswith(PREFIX) for key in keys)


def without_reserved(keys: list[bytes], prefix: bytes) -> list[bytes]:
    """Filter reserved keys out of a listing, unless `prefix` explicitly selects them."""
    if prefix.startswith(PREFIX) or not any_reserved(keys):
        return keys
    return [key for key in keys if not key.startswith(PREFIX)]


def of_first_database(keys: Sequence[bytes]) -> Sequence[bytes]:
    """Return the keys that are visible in Redis database 0. Optimized for the case that all are."""
    if REDIS_PREFIX not in b"".join(keys):
        return keys
    is_other = OTHER_DATABASE.match
    return [key for key in keys if not (key.startswith(REDIS_PREFIX) and is_other(key))]


def reserved_prefix(key: bytes) -> bytes:
    """Return `PREFIX` for a reserved key and b"" for any other. A round never mixes these."""
    return PREFIX if key.startswith(PREFIX) else b""


def database_label(database: int) -> str:
    """Return a database's name for people, with the number that its clients select."""
    return f"ordered {database - DATABASES.start}" if database in DATABASES else str(database)


NAME_PREFIXES: Final = {number: b"redis-db%d:" % number for number in DATABASES}
"""Precede the keys of ordered databases in JSON, traces, backups and the rules of identities."""
SHOWN_PREFIXES: Final = {number: f"{database_label(number)}:".encode() for number in DATABASES}
"""Replace those prefixes for people, as in `ordered 0:celery`."""


def split_name(name: bytes) -> tuple[int | None, bytes]:
    """Return the ordered database that a name begins with in either form, and the rest."""
    for prefixes in (NAME_PREFIXES, SHOWN_PREFIXES):
        for database, prefix in prefixes.items():
            if name.startswith(prefix):
                return database, name.removeprefix(prefix)
    return None, name


def shown_name(name: bytes) -> bytes:
    """Return the name of a key as people see it."""
    database, key = split_name(name)
    return name if database is None else SHOWN_PREFIXES[database] + key


def stored_name(name: bytes) -> bytes:
    """Return the name of a key as programs see it."""
    database, key = split_name(name)
    return name if database is None else NAME_PREFIXES[database] + key


def cuts_a_name(prefix: bytes) -> bool:
    """Whether a prefix lacks a final separator, so that `shop1` also matches `shop12:cart`."""
    last = prefix[-1:]
    return last.isalnum() or not last.isascii()

"""Finds the keys that hold most of a table's state, for error messages and `doctor`.

The result is an estimate from a sample. It only names keys, and never decides what is evicted.
"""

import re
from collections import Counter
from itertools import islice
from typing import Final

import attrs

from cluster.core.messages.operations import Purpose
from cluster.core.reserved_keys import OTHER_DATABASE, database_of
from cluster.core.storage.clock import LOWEST_BALLOT
from cluster.core.storage.protection import purpose_of
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable

SAMPLED_MAX: Final = 500
LOOKED_MAX: Final = 20_000
"""A sample ends after this many keys that are state, or this many records (about 3 ms)."""
PARTITION_RECORDS: Final = 500
"""About how many records of one partition are examined."""

PREFIX_BYTES_MAX: Final = 40
_SEGMENT: Final = re.compile(rb"[^:]*:|\D+(?=\d)")
"""The next part of a key: up to a colon, or else up to a number."""


@attrs.frozen
class StateGroup:
    """Keys of one database with a common prefix.

    Attributes:
        database: their Redis database, or None if other clients have written them.
        prefix: the prefix as it is stored, including that of the database.
    """

    database: int | None
    prefix: bytes

    def as_known_from(self, key: bytes) -> "StateGroup":
        """Return the group without its prefix, unless this key has it too."""
        return self if key.startswith(self.prefix) else attrs.evolve(self, prefix=b"")

    @property
    def name(self) -> str:
        """The keys, in words."""
        in_database = OTHER_DATABASE.sub(b"", self.prefix, 1) if self.database else self.prefix
        shown = in_database.decode(errors="backslashreplace")
        keys = f"keys that begin with {shown!r}" if shown else ""
        if self.database is None:
            return keys or "keys of Python or HTTP clients"
        return f"Redis database {self.database}" + (keys and f", in {keys}")

    @property
    def advice(self) -> str:
        """What to change so that these keys take less memory."""
        if self.database is None:
            as_cache = "if they are cached data, write them with set or evictable=True"
        else:
            flag = f"--resp-evict {self.database}"
            as_cache = f"if all its keys may be evicted, even locks, start all nodes with {flag}"
        return f"{as_cache}; otherwise delete keys, shorten their TTLs, or raise --memory-max"


def largest_group(table: RecordTable) -> StateGroup | None:
    """Return the database with the most state, and the prefix of most of that, if there is any."""
    by_database: dict[int | None, dict[bytes, int]] = {}
    for key, record in _sample(table):
        database = database_of(key) or (0 if purpose_of(record) is Purpose.REDIS_STATE else None)
        by_database.setdefault(database, {})[key] = RECORD_OVERHEAD_BYTES + len(key) + len(record)
    if not by_database:
        return None
    database = max(by_database, key=lambda each: sum(by_database[each].values()))
    return StateGroup(database, _main_prefix(by_database[database]))


def _sample(table: RecordTable) -> list[tuple[bytes, bytes]]:
    """Return some keys that are state, with their records. Partitions are random sets of keys."""
    found: list[tuple[bytes, bytes]] = []
    looked = 0
    for records in map(table.partition, range(table.partitions)):
        stride = len(records) // PARTITION_RECORDS + 1
        looked += len(records) // stride
        found += [
            (key, record)
            for key, record in islice(records.items(), 0, None, stride)
            if record >= LOWEST_BALLOT and table.must_keep(key, record)
        ]
        if len(found) >= SAMPLED_MAX or looked >= LOOKED_MAX:
            break
    return found


def _main_prefix(sizes: dict[bytes, int]) -> bytes:
    """Return the longest prefix of whole segments that has at least a third of the total size."""
    prefix, total = b"", sum(sizes.values())
    while True:
        longer = Counter[bytes]()
        for key, size_bytes in sizes.items():
            if key.startswith(prefix) and (found := _SEGMENT.match(key, len(prefix))):
                longer[key[: found.end()]] += size_bytes
        best, size_bytes = (longer.most_common(1) or [(prefix, 0)])[0]
        if 3 * size_bytes < total or len(best) > PREFIX_BYTES_MAX:
            return prefix
        prefix = best

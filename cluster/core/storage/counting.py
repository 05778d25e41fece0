"""Counts the keys in partitions, so that owners can agree on a total without listing the keys."""

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final, NamedTuple, TypeAlias

from cluster.core.reserved_keys import of_first_database, without_reserved
from cluster.core.storage.scanning import visible_keys
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of

COUNT_LOOKED_MAX: Final = 5_000
"""A call stops at the next partition boundary after examining this many records (a few ms)."""
PARTITION_RECORDS: Final = 32
"""Each partition counts as this many extra records, which limits the size of a reply."""
KNOWN_MAX: Final = 16_384
"""The maximum number of cached counts. By default, this covers all partitions for 16 databases."""

_DIGESTS: Final = 1 << 53
"""The modulus for digests, which keeps them exact in JSON."""


class KeyCount(NamedTuple):
    """A number of keys and a digest of their names. Neither depends on the keys' values."""

    keys: int
    digest: int


class KeySelection(NamedTuple):
    """Selects the keys with a prefix, and with `is_first_database` only those in database 0."""

    prefix: bytes
    is_first_database: bool


_NO_KEYS: Final = KeyCount(0, 0)
_Known: TypeAlias = dict[int, tuple[int, int, KeyCount]]
"""By partition: its root digest, a time before which no value expires, and its count until then."""


class KeyCounter:
    """Counts the keys in a table, caching each count until its partition changes."""

    def __init__(self, table: RecordTable) -> None:
        self._table: Final = table
        selections_max = max(1, KNOWN_MAX // table.partitions)
        self._known_of: Final = lru_cache(selections_max)(lambda _selection: _Known())

    def count(self, selection: KeySelection, first: int, wall_ms: int) -> list[KeyCount]:
        """Count visible keys per partition, starting at `first`; see `COUNT_LOOKED_MAX`."""
        table, digests, known = self._table, self._table.digests, self._known_of(selection)
        end = min(table.partitions, first + COUNT_LOOKED_MAX // PARTITION_RECORDS + 1)
        are_all_exact = digests.are_exact(range(first, end))
        counts = list[KeyCount]()
        looked = 0
        for partition in range(first, end):
            count = _NO_KEYS
            if records := table.partition(partition):
                root, until_ms = digests.root(partition), table.unexpired_until_ms(partition)
                known_root, known_until_ms, count = known.pop(partition, (None, None, count))
                # A digest may be stale, and it ignores expiries.
                is_valid = wall_ms < until_ms and (are_all_exact or digests.are_exact([partition]))
                if not (is_valid and root == known_root and until_ms == known_until_ms):
                    looked += len(records)
                    count = _count_of(records, selection, wall_ms)
                if is_valid:
                    known[partition] = root, until_ms, count
            counts.append(count)
            looked += PARTITION_RECORDS
            if looked >= COUNT_LOOKED_MAX:
                break
        return counts


def _count_of(records: Mapping[bytes, bytes], selection: KeySelection, wall_ms: int) -> KeyCount:
    if prefix := selection.prefix:
        records = {key: records[key] for key in records if key.startswith(prefix)}
    visible = without_reserved(visible_keys(records, records.values(), wall_ms), prefix=b"")
    keys = of_first_database(visible) if selection.is_first_database else visible
    return KeyCount(len(keys), sum(map(hash_of, keys)) % _DIGESTS)


def agreed_count(counts: Iterable[KeyCount], majority: int) -> int | None:
    """Return a partition's key count if a majority of its replicas has the same keys, else None."""
    votes = [*counts]
    return next((each.keys for each in votes if votes.count(each) >= majority), None)

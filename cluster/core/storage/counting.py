"""Counts the keys in partitions, so that owners can agree on a total without listing the keys."""

from collections import OrderedDict
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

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


class _PartitionState(NamedTuple):
    """While this state is unchanged, readers see the same keys in a partition."""

    root: int
    unexpired_until_ms: int


class KeyCounter:
    """Counts the keys in a table, caching each count until its partition changes."""

    def __init__(self, table: RecordTable) -> None:
        self._table: Final = table
        self._known: Final = OrderedDict[
            tuple[KeySelection, int], tuple[_PartitionState, KeyCount]
        ]()

    def count(self, selection: KeySelection, first: int, wall_ms: int) -> list[KeyCount]:
        """Count visible keys per partition, starting at `first`; see `COUNT_LOOKED_MAX`."""
        counts = list[KeyCount]()
        looked = 0
        for partition in range(first, self._table.partitions):
            state = self._state_of(partition, wall_ms)
            known_state, count = self._known.pop((selection, partition), (None, None))
            if count is None or known_state != state:
                records = self._table.partition(partition)
                looked += len(records)
                count = _count_of(records, selection, wall_ms)
            if state is not None:
                self._known[selection, partition] = state, count
            if len(self._known) > KNOWN_MAX:
                self._known.popitem(last=False)
            counts.append(count)
            looked += PARTITION_RECORDS
            if looked >= COUNT_LOOKED_MAX:
                break
        return counts

    def _state_of(self, partition: int, wall_ms: int) -> _PartitionState | None:
        """Return None if the digest is stale or values may have expired (digests ignore that)."""
        digests = self._table.digests
        until_ms = self._table.unexpired_until_ms(partition)
        if wall_ms >= until_ms or not digests.are_exact([partition]):
            return None
        return _PartitionState(digests.root(partition), until_ms)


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

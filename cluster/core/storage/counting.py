"""Counts the keys of partitions, so that owners can agree on a number without listing them."""

from collections import Counter
from collections.abc import Iterable
from typing import Final, NamedTuple

from cluster.core.reserved_keys import of_first_database, without_reserved
from cluster.core.storage.scanning import visible_keys
from cluster.core.storage.table import RecordTable
from cluster.core.values import hash_of

COUNT_LOOKED_MAX: Final = 5_000
"""Records looked at after which a count ends with their partition: about 2 ms of work."""
PARTITION_RECORDS: Final = 32
"""Each partition counts as so many more, which limits the length of an answer."""

_DIGESTS: Final = 1 << 53
"""Digests are below this, so that they are exact in JSON."""


class KeyCount(NamedTuple):
    """A number of keys, and a digest of their names: a new value of a key changes neither."""

    keys: int
    digest: int


def count_keys(
    table: RecordTable, first: int, prefix: bytes, wall_ms: int, *, is_first_database: bool
) -> list[KeyCount]:
    """Count the keys that readers can see in each of some partitions; none is reserved.

    Args:
        table: the table to look at.
        first: the first of these partitions.
        prefix: count only keys that begin with this.
        wall_ms: the wall clock in milliseconds, which decides what has expired.
        is_first_database: count only the keys that clients of Redis see in database 0.
    """
    counts = list[KeyCount]()
    looked = 0
    for partition in range(first, table.partitions):
        records = table.partition(partition)
        looked += len(records) + PARTITION_RECORDS
        if prefix:
            records = {key: records[key] for key in records if key.startswith(prefix)}
        visible = without_reserved(visible_keys(records, records.values(), wall_ms), b"")
        keys = of_first_database(visible) if is_first_database else visible
        counts.append(KeyCount(len(keys), sum(map(hash_of, keys)) % _DIGESTS))
        if looked >= COUNT_LOOKED_MAX:
            break
    return counts


def agreed_count(counts: Iterable[KeyCount], majority: int) -> int | None:
    """Return the number of keys of a partition if a majority of its copies has the same keys."""
    agreed = (count.keys for count, copies in Counter(counts).items() if copies >= majority)
    return next(agreed, None)

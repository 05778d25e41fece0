"""Values that may be counters or locks, although nobody has declared them so, are evicted last.

These are the short values, such as a counter's start value or a Redis lock with a long TTL, Redis
hashes, and the values without an expiry. They are grouped by their kind and their TTL.

Invariant: the spared groups take at most half of the evictable memory, so they cannot displace the
cache. Beyond that, the largest groups are evicted like cached data, and the others stay spared.

Example: a crawler creates sessions with `SET NX EX 1209600` until they fill the memory. Their group
is then evicted by popularity. A lock from `SET NX EX 600` and the 1000 from `set("order", 1000)`
belong to small groups, and stay.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Final, NamedTuple

from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import LOWEST_BALLOT, is_cached_stamp, wall_ms_of
from cluster.core.storage.members import has_named_members
from cluster.core.storage.protection import is_number, must_keep
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable
from cluster.core.types import MS_PER_S

SPARED_SHARE: Final = 2
LEAST_SHARE: Final = 40
"""Spared values may take 1/`SPARED_SHARE` of the evictable memory, or 1/`LEAST_SHARE` of all memory
if that is more, since evicting so little would hardly help.
"""

CENSUS_MS: Final = 1_000
CENSUS_RECORDS: Final = 1_000
PARTITION_RECORDS: Final = 100
"""How often the groups are measured, and the sample size in total and per partition."""

_NO_TTL: Final = -1


class Group(NamedTuple):
    """Values that were written in the same way. Their TTLs differ by less than a factor of two."""

    ttl_bits: int
    encoding: int
    is_short: bool
    is_number: bool
    is_register: bool


def group_of(record: bytes) -> Group | None:
    """Return the group of a record that has a value, or None if it is plainly cached data."""
    flags = record[rec.FLAGS_AT]
    is_short = len(record) - rec.VALUE_AT[flags] <= rec.SHORT_BYTES_MAX
    if flags & rec.EXPIRES and not is_short and not has_named_members(record):
        return None
    stamp = rec.value_stamp_of(record)
    is_register, is_numeric = stamp >= LOWEST_BALLOT, is_number(record)
    if is_register and is_cached_stamp(stamp):
        if not is_numeric:
            return None
        is_register = False  # a start value can be set on a key that is a register already
    ttl_bits = _NO_TTL
    if flags & rec.EXPIRES:
        ttl_bits = ((rec.expiry_of(record) - wall_ms_of(stamp)) // MS_PER_S).bit_length()
    return Group(ttl_bits, flags & rec.ENCODING_MASK, is_short, is_numeric, is_register)


class SparedGroups:
    """Decides which values of one table may be evicted."""

    def __init__(
        self, time: BatchTime, table: RecordTable, may_evict_register: Callable[[int, bytes], bool]
    ) -> None:
        """`may_evict_register` takes a partition and a record; see `eviction.registers`."""
        self._may_evict_register: Final = may_evict_register
        self._time: Final = time
        self._table: Final = table
        self._evictable: set[Group | None] = {None}
        self._measured_ms = -CENSUS_MS
        self._next_partition = 0

    def may_evict(self, key: bytes, record: bytes) -> bool:
        """Return whether a record has a value that is neither protected nor spared."""
        if not record[rec.FLAGS_AT] & rec.ENCODING_MASK or key.startswith(PREFIX):
            return False
        is_unprotected = record < LOWEST_BALLOT or not must_keep(key, record)
        return is_unprotected and group_of(record) in self._evictable

    def refresh(self, age_ms: int = CENSUS_MS) -> None:
        """Choose the spared groups again, if the last choice is at least `age_ms` old."""
        if 0 <= self._time.wall_ms - self._measured_ms < age_ms:
            return
        self._measured_ms = self._time.wall_ms
        sizes, blocked = self._census()
        # Blocked registers leave less to evict now, but their groups must go first afterwards.
        self._evictable = {None, *self._largest(sizes), *self._largest(sizes - blocked)}

    def _largest(self, sizes: Counter[Group | None]) -> Iterator[Group | None]:
        """Yield the largest groups, until the remaining ones fit into their share."""
        allowed = max(sizes.total() // SPARED_SHARE, self._table.held_bytes // LEAST_SHARE)
        excess = sizes.total() - sizes[None] - allowed
        for group, size in sizes.most_common():
            if group is not None and excess > 0:
                excess -= size
                yield group

    def _census(self) -> tuple[Counter[Group | None], Counter[Group | None]]:
        """Estimate the memory of each group, and the part of it that cannot be evicted for now."""
        table = self._table
        sample = list(self._sample())
        scale = len(table) / max(sum(weight for *_, weight in sample), 1)
        sizes, blocked = Counter[Group | None](), Counter[Group | None]()
        # A sample would miss a few very large values, so cached data counts as all that is left.
        kept_bytes = table.counted_marker_bytes + table.protected_bytes + table.row_bytes
        sizes[None] = table.held_bytes - kept_bytes
        for partition, key, record, weight in sample:
            if not rec.has_value(record) or must_keep(key, record):
                continue
            size = round(scale * weight * (RECORD_OVERHEAD_BYTES + len(key) + len(record)))
            sizes[None] -= size
            if not key.startswith(PREFIX):
                sizes[group := group_of(record)] += size
                if record >= LOWEST_BALLOT and not self._may_evict_register(partition, record):
                    blocked[group] += size
        return +sizes, blocked

    def _sample(self) -> Iterator[tuple[int, bytes, bytes, int]]:
        """Yield (partition, key, record, records represented) from the next few partitions."""
        table, looked = self._table, 0
        for _ in range(table.partitions):
            partition = self._next_partition
            self._next_partition = (partition + 1) % table.partitions
            records = table.partition(partition)
            stride = len(records) // PARTITION_RECORDS + 1
            for key, record in islice(records.items(), 0, None, stride):
                looked += 1
                yield partition, key, record, stride
            if looked >= CENSUS_RECORDS:
                return

"""The record table, which stores a node's records by key in one dict per partition.

Records are bytes objects (see `record`). A 16-byte key with a 100-byte value therefore takes about
266 bytes, the garbage collector has nothing to follow, and a merge is one comparison. There are
many small dicts rather than one large one, so a resize moves about a thousand entries instead of a
million. The collector would still visit these dicts, so a process with a large table calls
`gc.freeze` after building the empty table. The table then keeps using the same dicts.

**Expiry** needs no index. Readers detect expired records with `record.is_visible`, so the table
only has to free their values. A sweep scans one partition, replaces expired records with markers
(`record.expiry_marker`), and finds the next expiry, before which the partition is not due again.
Partitions are random samples of the keys. As in Redis's active expire cycle, sweeping continues
while partitions have many expired records, and pauses when they have few. As a result, at most
about one in `_SWEEP_WORTH` records is an expired value, and unproductive sweeps cost about 0.1 % of
a core. A time index would instead need about 60 bytes per expiring record and more work per write,
and its buckets could grow to millions of keys that share a TTL.

**Markers** include all records without a value, and the ballots of retired registers. They stay
until the owners agree to purge them (`replicator.purging.tombstone_gc`). That takes minutes, so
their memory depends on the delete rate, not on the cache size. The first `uncounted_bytes_max`
bytes of markers do not count towards `held_bytes`.

The table reads no clock, and expects validated input (`types.check_key`, `record.check`). It knows
nothing about owners or quorums. It reports every change to its digests (`merkle`).
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial
from itertools import chain, repeat
from types import MappingProxyType
from typing import Any, Final

import attrs

from cluster.core.reserved_keys import PAGE_MARK, PREFIX, any_reserved
from cluster.core.storage.change_log import ChangeLog
from cluster.core.storage.changes import KeyChanges
from cluster.core.storage.clock import LOWEST_BALLOT, STAMP_BYTES, is_ballot
from cluster.core.storage.merkle import Digests, digest_of
from cluster.core.storage.overwritten import LAST_BYTE, Overwritten
from cluster.core.storage.protection import must_keep
from cluster.core.storage.purge_cutoffs import PurgeCutoffs
from cluster.core.storage.record import (
    ENCODING_MASK,
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    TOMBSTONE,
    ends_by_its_ballot,
    expiry_marker,
    flags_of,
    value_of,
    version,
)
from cluster.core.storage.retired_registers import RetiredRegisters
from cluster.core.storage.unsaved import Unsaved
from cluster.core.types import (
    BITS_PER_BYTE,
    VIRTUAL_NODES_DEFAULT,
    Stamp,
    hash_of,
    partition_shift,
)

RECORD_OVERHEAD_BYTES: Final = 128
"""The memory overhead per record: two object headers and a dict entry, as measured with 1,000,000
records (`tests/measure/record_table.py`).
"""

DELETED_TOGETHER_MIN: Final = 16
"""The minimum number of deletes with one stamp for which a specialised loop is used."""

BOOKMARKS_MAX: Final = 256
"""The number of bookmarks kept. Older ones are invalidated by any removal in their partition."""

_NEVER: Final = b"\xff" * EXPIRY_BYTES
_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_EXPIRING_VALUE_FLAGS: Final = frozenset(
    flags for flags in range(1 << BITS_PER_BYTE) if flags & EXPIRES and flags & ENCODING_MASK
)
"""The flags of records that have both a value and an expiry."""

_EXPIRES_OR_DELETED: Final = EXPIRES | TOMBSTONE
"""Records with these flags go through `_count_in`. So do registers, which may be state."""

_DROPPED: Final = -1
"""The pseudo-partition of records waiting to be freed. It indexes the last item of `_spared`."""

_SWEEP_WORTH: Final = 8
"""A sweep is productive if at least one in this many of the partition's records had expired."""

_SWEEP_WASTED_MAX: Final = 1000
"""Sweeping pauses once unproductive sweeps have examined this many records in one call."""

_SWEEP_REST_RECORDS_PER_MS: Final = 4
"""Unproductive sweeps pause for 1 ms per this many records. A cold record costs about 0.3 us."""

_SWEEP_REST_MS_MAX: Final = 10_000


class DroppedRecords:
    """A table's records that are waiting to be freed.

    A dropped partition disappears immediately, but is freed in slices, at 0.3 us per record.

    Attributes:
        count: the number of waiting records.
    """

    __slots__ = ("_partitions", "count")

    def __init__(self) -> None:
        self._partitions: Final[list[dict[bytes, bytes]]] = []
        self.count = 0

    def add(self, records: dict[bytes, bytes]) -> None:
        """Add the records of a partition that was dropped."""
        if records:
            self._partitions.append(records)
            self.count += len(records)

    def take(self, limit: int) -> list[tuple[bytes, bytes]]:
        """Remove and return up to `limit` records."""
        found: list[tuple[bytes, bytes]] = []
        while self._partitions and len(found) < limit:
            records = self._partitions[-1]
            while records and len(found) < limit:
                found.append(records.popitem())
            if not records:
                self._partitions.pop()
        self.count -= len(found)
        return found


@attrs.frozen
class TableStatistics:
    """Counts of the records in a table.

    Attributes:
        records: keys held, including tombstones and expired records.
        bytes: sum of the lengths of keys and records.
        tombstones: deleted keys.
        expiring: records that have a value and an expiry.
        gone: expiry markers, which are expired records whose value was dropped.
        reserved: reserved keys that have a value.
        held_bytes: the memory that counts towards the limit, including `row_bytes`.
        row_bytes: the memory of the rows of ordered databases.
        marker_bytes: the total memory of tombstones, expiry markers and retired registers.
        protected_bytes: the memory of state, which is never evicted.
    """

    records: int
    bytes: int
    tombstones: int
    expiring: int
    gone: int
    reserved: int = 0
    held_bytes: int = 0
    row_bytes: int = 0
    marker_bytes: int = 0
    protected_bytes: int = 0


class RecordTable:
    """Stores records by key, merging them as they arrive. Its counts are always exact.

    The counts of tombstones, expiring records and expiry markers include the records of dropped
    partitions that have not been freed yet.

    Invariant: `_sweep_at[p]` is no later than the earliest expiry of a value in partition `p`, so
    every expiring value is swept. It is stored as 8 bytes, for direct comparison with records. The
    exception is an expired value that a sweep has to keep (`record.ends_by_its_ballot`).
    """

    __slots__ = (
        "_bookmarks",
        "_bytes",
        "_length",
        "_marker_bytes",
        "_partitions",
        "_rest_until_ms",
        "_shift",
        "_spare_dicts",
        "_spared",
        "_sweep_at",
        "_sweep_next",
        "aside_bytes",
        "cache_databases",
        "changes",
        "deleted_registers",
        "digests",
        "dropped",
        "expiring",
        "gone",
        "gone_register_bytes",
        "gone_registers",
        "log",
        "must_keep",
        "overwritten",
        "page_bytes",
        "protected_bytes",
        "purge_cutoffs",
        "removals",
        "reserved",
        "retired_registers",
        "row_bytes",
        "tombstones",
        "uncounted_bytes_max",
        "unsaved",
    )

    def __init__(  # noqa: PLR0915 - one line for each slot
        self, partitions: int = VIRTUAL_NODES_DEFAULT, cache_databases: tuple[int, ...] = ()
    ) -> None:
        self.cache_databases: Final = cache_databases
        """The Redis databases that `--resp-evict` declares to be caches."""
        self.must_keep: Final = partial(must_keep, cache_databases)
        """Takes a key and its record, and returns whether that is protected from eviction."""
        self._shift = partition_shift(partitions)
        self._partitions: list[dict[bytes, bytes]] = [{} for _ in range(partitions)]
        self._spare_dicts: list[dict[bytes, bytes]] = [{} for _ in range(partitions)]
        """Each partition's second dict, which takes over while a dropped one is being freed."""
        self.digests: Final = Digests(self._partitions, self._shift)
        """Digests of the held records, by partition."""
        self.removals: Final = [0] * partitions
        """Number of removed records, by partition; see `bookmark`."""
        self._bookmarks: dict[bytes, int] = {}
        """Maps each bookmarked key to its partition's `removals` count when first bookmarked."""
        self.purge_cutoffs: Final = PurgeCutoffs(partitions)
        """How far each partition has been purged, so that purged records are not accepted again."""
        self.retired_registers: Final = RetiredRegisters(self._shift)
        """Retired registers, whose records are no longer visible here."""
        self.dropped: Final = DroppedRecords()
        self.overwritten: Final = Overwritten(self._shift)
        """Records that were recently overwritten or removed."""
        self.changes: KeyChanges[Any] | None = None
        """Collects changed keys for near caches. It is None while no client follows changes."""
        self.log: ChangeLog | None = None
        """Recently changed keys. It is None until a shared near cache polls this node."""
        self.unsaved: Unsaved | None = None
        """Collects changed keys for the journal. It is None if the node has no journal."""
        self._sweep_at = [_NEVER] * partitions
        self._rest_until_ms = 0
        self._sweep_next = 0
        self._length = 0
        self._bytes = 0
        self._marker_bytes = 0
        self._spared = [0] * (partitions + 1)
        """The number of markers and protected values per partition, and in `_DROPPED`."""
        self.protected_bytes = 0
        """The memory of the values that `must_keep` protects."""
        self.aside_bytes = 0
        """The memory of quarantined records, which `recovery.stray_writes` holds."""
        self.uncounted_bytes_max = 0
        """The maximum marker memory that is excluded from `held_bytes`."""
        self.tombstones = 0
        """The number of stored tombstones."""
        self.deleted_registers = 0
        """The number of LINEARIZABLE tombstones."""
        self.expiring = 0
        """The number of records that have a value and an expiry."""
        self.gone = 0
        """The number of expiry markers, which are expired records whose value was dropped."""
        self.gone_registers = 0
        """The number of LINEARIZABLE expiry markers."""
        self.gone_register_bytes = 0
        """The memory used by LINEARIZABLE expiry markers."""
        self.reserved = 0
        """The number of reserved keys that have a value."""
        self.page_bytes = 0
        """The memory of the pages in which release 0.10.0 stored ordered databases."""
        self.row_bytes = 0
        """The memory of the rows of ordered databases, which the `ordered` actor holds."""

    def __len__(self) -> int:
        """Return the number of stored keys, including tombstones and expiry markers."""
        return self._length

    @property
    def partitions(self) -> int:
        """Number of partitions."""
        return len(self._partitions)

    @property
    def held_bytes(self) -> int:
        """The memory that counts towards the limit, including rows and the overhead per record."""
        retired = self.retired_registers.bytes
        uncounted = min(self._marker_bytes + retired, self.uncounted_bytes_max)
        return self._bytes + self.row_bytes + retired - uncounted

    @property
    def marker_bytes(self) -> int:
        """The total memory of tombstones, expiry markers and retired registers."""
        return self._marker_bytes + self.retired_registers.bytes

    @property
    def counted_marker_bytes(self) -> int:
        """The part of `held_bytes` that markers take."""
        return max(0, self.marker_bytes - self.uncounted_bytes_max)

    def count_rows(self, size_bytes: int) -> bool:
        """Set `row_bytes`, and return whether it has changed."""
        before, self.row_bytes = self.row_bytes, size_bytes
        return size_bytes != before

    def growth(self, keys: Sequence[bytes], records: Sequence[bytes]) -> int:
        """Return how much `held_bytes` would grow if these records were merged.

        Deleting or evicting a stored record is how memory is freed, so it never counts as growth,
        even though the marker may add an 8-byte expiry.
        """
        grows = 0
        markers = self.marker_bytes
        uncounted = min(markers, self.uncounted_bytes_max)
        for key, record, held in zip(keys, records, self.peek_many(keys), strict=True):
            has_value = record[FLAGS_AT] & ENCODING_MASK
            if held is None:
                size = _size_of(key, record)
                grows += size
            elif record > held:
                size = _size_of(key, record if has_value else min(record, held, key=len))
                before = _size_of(key, held)
                grows += size - before
                markers -= 0 if held[FLAGS_AT] & ENCODING_MASK else before
            else:
                continue
            markers += 0 if has_value else size
        return grows + uncounted - min(markers, self.uncounted_bytes_max)

    def get(self, key: bytes) -> bytes | None:
        """Return the key's record, even if it is deleted or expired, or None if there is none."""
        return self._partitions[hash_of(key) >> self._shift].get(key)

    def peek_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the result of `get` for each key, without counting a use of the keys."""
        partitions, shift = self._partitions, self._shift
        return [partitions[hash_of(key) >> shift].get(key) for key in keys]

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Like `peek_many`, but an evicting table counts a use of each key."""
        return self.peek_many(keys)

    def read_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the records that answer a read. An evicting table adds watermark markers."""
        return self.peek_many(keys)

    def apply(self, key: bytes, record: bytes) -> Stamp | None:
        """Merge one record.

        Returns:
            None if the table now holds this record, or a later state with the same stamp (touched,
            or an expiry marker), or has already purged it. Otherwise, the newer record's stamp.
        """
        lost = self.apply_many((key,), (record,))
        for _, newer in lost:
            return newer
        return None

    def apply_many(
        self, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> list[tuple[int, Stamp]]:
        """Merge many records in order.

        Returns:
            The index of each record that lost, with the stamp of the record that won.
        """
        assert len(keys) == len(records)
        stale = self.digests.begin(len(keys))
        if (
            len(keys) >= DELETED_TOGETHER_MIN
            and records[0][FLAGS_AT] == TOMBSTONE
            and records.count(records[0]) == len(records)
            and not any_reserved(keys)
        ):
            return self._delete_many(keys, records[0], stale)
        return self._merge_many(keys, records, stale)

    def _merge_many(  # noqa: PLR0915 - the hottest loop: no calls for each record
        self, keys: Sequence[bytes], records: Sequence[bytes], stale: list[bool] | None
    ) -> list[tuple[int, Stamp]]:
        """Merge records of any kind, and return those that lost.

        During a write burst, `stale` is the list from `Digests.begin`. Changed partitions are then
        only flagged in it, and their digests are rebuilt later.
        """
        partitions = self._partitions
        shift = self._shift
        sums, roots, leaf_shift = self.digests.open
        refused: list[tuple[int, Stamp]] = []
        added_bytes = 0
        purged = self.purge_cutoffs
        overwritten, horizon = self.overwritten, self.overwritten.horizon
        hashes = map(hash_of, keys)
        for index, (key, record, hashed) in enumerate(zip(keys, records, hashes, strict=True)):
            partition = hashed >> shift
            held_records = partitions[partition]
            held = held_records.get(key)
            if held is None:
                is_plain = not record[FLAGS_AT] & _EXPIRES_OR_DELETED and record < LOWEST_BALLOT
                if not is_plain:
                    may_be_purged = (
                        record[HEADER_BYTES:_EXPIRY_END] <= purged.expiries[partition]
                        and record[FLAGS_AT] & _EXPIRES_OR_DELETED
                    )
                    if may_be_purged and purged.has(partition, hashed >> leaf_shift, record):
                        continue
                    self._count_in(partition, key, record)
                self._length += 1
                added_bytes += RECORD_OVERHEAD_BYTES + len(key) + len(record)
                if key >= PREFIX:
                    self._count_reserved(key, record, 1)
            elif record > held:
                is_plain = (
                    not (record[FLAGS_AT] | held[FLAGS_AT]) & _EXPIRES_OR_DELETED
                    and record < LOWEST_BALLOT
                )
                if not is_plain:
                    if _was_later(held, record):
                        continue
                    self._count_out(partition, key, held)
                    self._count_in(partition, key, record)
                    if key >= PREFIX:
                        self._count_reserved(key, record, 1)
                        self._count_reserved(key, held, -1)
                added_bytes += len(record) - len(held)
                if horizon < held < LOWEST_BALLOT:  # inlined `Overwritten.note`
                    overwritten.marks[hashed ^ hash(held[:LAST_BYTE])] = held[LAST_BYTE]
                    if held > overwritten.highest:
                        overwritten.highest = held[:STAMP_BYTES]
            else:
                stamp = held[:STAMP_BYTES]
                if stamp != record[:STAMP_BYTES]:
                    refused.append((index, stamp))
                continue
            held_records[key] = record
            if stale is not None:
                stale[partition] = True
                continue
            if not is_plain:
                self.digests.changed(hashed, held, record)
                continue
            # This is `Digests.changed`, inlined for ordinary records.
            change = digest_of(record[:STAMP_BYTES], hashed)
            if held is not None:
                change ^= digest_of(held[:STAMP_BYTES], hashed)
            sums[hashed >> leaf_shift] ^= change
            roots[partition] ^= change
        self._bytes += added_bytes
        if self.changes is not None:
            self.changes.note(keys, records)
        if self.log is not None:
            self.log.note(keys)
        if self.unsaved is not None:
            self.unsaved.note(keys)
        return refused

    def _delete_many(
        self, keys: Sequence[bytes], tombstone: bytes, stale: list[bool] | None
    ) -> list[tuple[int, Stamp]]:
        """Merge one tombstone into many keys, twice as fast as `_merge_many` if they have values.

        Keys that hold no value, or a newer record, are left to `_merge_many`.
        """
        partitions, shift = self._partitions, self._shift
        sums, roots, leaf_shift = self.digests.open
        overwritten, horizon = self.overwritten, self.overwritten.horizon
        new_version, others, deleted = version(tombstone), list[int](), list[bytes]()
        changed_partitions = list[int]()
        marked = [overwritten.highest]
        freed_bytes = 0
        for index, (key, hashed) in enumerate(zip(keys, map(hash_of, keys), strict=True)):
            partition = hashed >> shift
            held_records = partitions[partition]
            held = held_records.get(key)
            if held is None or held > tombstone or not held[FLAGS_AT] & ENCODING_MASK:
                others.append(index)
                continue
            held_records[key] = tombstone
            deleted.append(key)
            changed_partitions.append(partition)
            freed_bytes += len(held)
            old_version = held[:STAMP_BYTES]
            if horizon < held < LOWEST_BALLOT:  # inlined `Overwritten.note`
                overwritten.marks[hashed ^ hash(old_version[:LAST_BYTE])] = old_version[LAST_BYTE]
                marked.append(old_version)
            if held[FLAGS_AT] & EXPIRES or held >= LOWEST_BALLOT:
                self._count_out(partition, key, held)
                old_version = version(held)
            if stale is None:
                change = digest_of(new_version, hashed) ^ digest_of(old_version, hashed)
                sums[hashed >> leaf_shift] ^= change
                roots[partition] ^= change
        for partition, count in Counter(changed_partitions).items():
            self._spared[partition] += count
            self.digests.note_marker(partition, tombstone)
            if stale is not None:
                stale[partition] = True
        overwritten.highest = max(marked)
        self.tombstones += len(deleted)
        self.deleted_registers += len(deleted) * is_ballot(tombstone)
        self._bytes += len(deleted) * len(tombstone) - freed_bytes
        self._marker_bytes += len(deleted) * (RECORD_OVERHEAD_BYTES + len(tombstone))
        self._marker_bytes += sum(map(len, deleted))
        if self.changes is not None:
            self.changes.note(deleted, [tombstone] * len(deleted))
        if self.log is not None:
            self.log.note(deleted)
        if self.unsaved is not None:
            self.unsaved.note(deleted)
        lost = self._merge_many([keys[at] for at in others], [tombstone] * len(others), stale)
        return [(others[at], stamp) for at, stamp in lost]

    def restore(self, partition: int, records: dict[bytes, bytes]) -> None:
        """Fill an empty partition with the records that it held before a restart.

        Args:
            partition: the partition.
            records: its records by key. The table takes ownership of this dict.
        """
        assert not self._partitions[partition], "nothing is merged"
        self._partitions[partition] = records
        self._length += len(records)
        self._count_all_reserved(records, 1)
        held = [*records.values()]
        size = sum(map(len, records)) + sum(map(len, held))
        self._bytes += size + RECORD_OVERHEAD_BYTES * len(records)
        if held and (max(map(flags_of, held)) >= EXPIRES or max(held) >= LOWEST_BALLOT):
            for key, record in records.items():
                if record[FLAGS_AT] & _EXPIRES_OR_DELETED or record >= LOWEST_BALLOT:
                    self._count_in(partition, key, record)
        self.digests.rebuild(partition)

    def take_over(self, other: "RecordTable") -> None:
        """Take over all the contents of another table, which must not be used afterwards."""
        assert not len(self), "nothing is merged"
        assert other.cache_databases == self.cache_databases, "both count the same keys as state"
        other.uncounted_bytes_max = self.uncounted_bytes_max
        for name in RecordTable.__slots__:
            setattr(self, name, getattr(other, name))

    def remove(self, key: bytes) -> None:
        """Remove an existing key's record, without leaving a tombstone."""
        hashed = hash_of(key)
        held = self._partitions[hashed >> self._shift].pop(key)
        self._length -= 1
        self.removals[hashed >> self._shift] += 1
        self._bookmarks.pop(key, None)
        self._bytes -= _size_of(key, held)
        self._count_out(hashed >> self._shift, key, held)
        self._count_reserved(key, held, -1)
        self.digests.removed(hashed, held)
        self.overwritten.note(hashed, held)
        if self.unsaved is not None:
            self.unsaved.note((key,))

    def drop(self, partition: int) -> None:
        """Drop the local replica of a partition, and all state about it.

        The memory is freed gradually by calls to `free_dropped`.
        """
        records = self._partitions[partition]
        if records:
            spare, self._spare_dicts[partition] = self._spare_dicts[partition], records
            self._partitions[partition] = (
                {} if spare else spare
            )  # the last drop may not be freed yet
        self._length -= len(records)
        self.dropped.add(records)
        self._spared[_DROPPED] += self._spared[partition]
        self._spared[partition] = 0
        if self.reserved:
            self._count_all_reserved(records, -1)
        self.removals[partition] += len(records) + 1
        self._bookmarks.clear()
        self._sweep_at[partition] = _NEVER
        self.digests.drop(partition)
        self.purge_cutoffs.drop(partition)
        self.retired_registers.drop(partition)
        if self.log is not None:
            self.log.dropped.add(partition)
        if self.unsaved is not None:
            self.unsaved.note_partitions((partition,))

    def free_dropped(self, limit: int) -> int:
        """Free up to `limit` dropped records, and return how many were freed."""
        records = self.dropped.take(limit)
        for key, record in records:
            self._bytes -= _size_of(key, record)
            self._count_out(_DROPPED, key, record)
        return len(records)

    def retire_record(self, key: bytes) -> None:
        """Drop a register's record but keep its ballot; see `retired_registers`."""
        held = self._partitions[hash_of(key) >> self._shift][key]
        self.remove(key)
        self.retired_registers.note(key, held)

    def recover_retired(self, key: bytes, ballot: Stamp) -> None:
        """Adopt another owner's retired register, unless its record or a newer one is stored."""
        if ballot > (self.get(key) or b""):
            self.retired_registers.note(key, ballot)
            self.digests.has_news = True
            if self.unsaved is not None:
                self.unsaved.note((key,))

    def partition(self, partition: int) -> Mapping[bytes, bytes]:
        """Return a live, read-only view of a partition's records, in insertion order.

        A key that was removed and added again moves to the end.
        """
        return MappingProxyType(self._partitions[partition])

    def bookmark(self, key: bytes) -> int:
        """Record that a partition scan pauses at a key, and return a mark for `is_in_place`."""
        removals = self.removals[hash_of(key) >> self._shift]
        self._bookmarks[key] = self._bookmarks.pop(key, removals)
        if len(self._bookmarks) > BOOKMARKS_MAX:
            del self._bookmarks[next(iter(self._bookmarks))]
        return removals

    def is_in_place(self, key: bytes, mark: int) -> bool:
        """Whether a key has certainly not been removed since `bookmark` returned this mark."""
        return self._bookmarks.get(key, self.removals[hash_of(key) >> self._shift]) <= mark

    def states_of(
        self, keys: Sequence[bytes], partition: int | None = None
    ) -> tuple[list[bytes], list[tuple[bytes, Stamp]]]:
        """Return the state that the journal saves for these keys; see `unsaved.Saved`."""
        if partition is None:
            records = [record or b"" for record in self.peek_many(keys)]
        else:
            records = [*map(self._partitions[partition].get, keys, repeat(b""))]
        if not self.retired_registers.count:
            return records, []
        ballots = ((key, self.retired_registers.of(key)) for key in keys)
        return records, [(key, ballot) for key, ballot in ballots if ballot]

    def keys_in(self, partition: int) -> list[bytes]:
        """Return a partition's keys that have a record or a retired ballot to save."""
        held = self._partitions[partition]
        retired = (
            key for key, _ in self.retired_registers.in_partition(partition) if key not in held
        )
        return [*held, *retired]

    def size_of(self, partition: int) -> int:
        """Return the number of records and retired registers in a partition."""
        return len(self._partitions[partition]) + self.retired_registers.count_in(partition)

    def values_in(self, partition: int) -> int:
        """Return the number of values in a partition, excluding protected ones."""
        return len(self._partitions[partition]) - self._spared[partition]

    def longest_value_bytes(self, above: int) -> int:
        """Return the longest value's size if it exceeds `above`, else 0. This scans all records."""
        longest = above
        for records in self._partitions:
            if max(map(len, records.values()), default=0) > longest:
                long = (each for each in records.values() if len(each) > longest)
                longest = max(longest, *(len(value_of(each)) for each in long))
        return longest if longest > above else 0

    def watermarks_of(self, _partition: int) -> bytes:
        """Return a partition's eviction watermarks for the journal. This table has none."""
        return b""

    def report_changes_to(self, changes: KeyChanges[Any] | None) -> None:
        """Report changed keys to `changes` from now on, or stop reporting if it is None."""
        self.changes = changes

    def statistics(self) -> TableStatistics:
        """Return a snapshot of the table's counts."""
        return TableStatistics(
            records=len(self),
            bytes=self._bytes - RECORD_OVERHEAD_BYTES * (len(self) + self.dropped.count),
            tombstones=self.tombstones,
            expiring=self.expiring,
            gone=self.gone,
            reserved=self.reserved,
            held_bytes=self.held_bytes,
            row_bytes=self.row_bytes,
            marker_bytes=self.marker_bytes,
            protected_bytes=self.protected_bytes,
        )

    def unexpired_until_ms(self, partition: int) -> int:
        """Return a wall clock time before which none of the partition's values expires."""
        return int.from_bytes(self._sweep_at[partition])

    def next_sweep_ms(self) -> int | None:
        """Return the wall clock time at which `expire` is next due, or None if nothing expires."""
        earliest = min(self._sweep_at)
        if earliest == _NEVER:
            return None
        return max(int.from_bytes(earliest, "big"), self._rest_until_ms)

    def expire(self, wall_ms: int, limit: int) -> int:
        """Do one slice of the work of dropping expired values.

        Args:
            wall_ms: the wall clock time, in milliseconds since the epoch.
            limit: the number of records to examine, at about 0.5 us each including the drop. The
                slice ends after the partition that reaches the limit.

        Returns:
            How many values were dropped. `next_sweep_ms` says when to call again.
        """
        if wall_ms < self._rest_until_ms <= wall_ms + _SWEEP_REST_MS_MAX:
            return 0  # a longer pause is ignored, since it means that the wall clock was set back
        wall = wall_ms.to_bytes(EXPIRY_BYTES, "big")
        dropped = looked = wasted = 0
        while looked < limit and wasted < _SWEEP_WASTED_MAX:
            partition = self._next_due(wall)
            if partition is None:
                break
            size = len(self._partitions[partition])
            found = self._sweep(partition, wall)
            looked += size
            dropped += found
            if found * _SWEEP_WORTH < size:
                wasted += size
        rest_ms = min(wasted // _SWEEP_REST_RECORDS_PER_MS, _SWEEP_REST_MS_MAX)
        self._rest_until_ms = wall_ms + rest_ms if rest_ms else 0
        return dropped

    def _count_in(self, partition: int, key: bytes, record: bytes) -> None:
        """Count a register, or an expiring or deleted record, and schedule its sweep."""
        flags = record[FLAGS_AT]
        if flags & _EXPIRES_OR_DELETED:
            self.digests.note_marker(partition, record)
        if flags in _EXPIRING_VALUE_FLAGS:
            self.expiring += 1
            if record >= LOWEST_BALLOT and self.must_keep(key, record):
                self._spared[partition] += 1
                self.protected_bytes += _size_of(key, record)
            expiry = record[HEADER_BYTES:_EXPIRY_END]
            if expiry < self._sweep_at[partition]:  # noqa: PLR1730 - min() costs three times this
                self._sweep_at[partition] = expiry
        elif flags & TOMBSTONE:
            self.tombstones += 1
            self.deleted_registers += is_ballot(record)
            self._spared[partition] += 1
            self._marker_bytes += _size_of(key, record)
        elif flags & EXPIRES:
            self.gone += 1
            if is_ballot(record):
                self.gone_registers += 1
                self.gone_register_bytes += _size_of(key, record)
            self._spared[partition] += 1
            self._marker_bytes += _size_of(key, record)
        elif record >= LOWEST_BALLOT and self.must_keep(key, record):
            self._spared[partition] += 1
            self.protected_bytes += _size_of(key, record)

    def _count_out(self, partition: int, key: bytes, record: bytes) -> None:
        """Undo `_count_in` for a record that leaves the table."""
        flags = record[FLAGS_AT]
        if flags in _EXPIRING_VALUE_FLAGS:
            self.expiring -= 1
            if record >= LOWEST_BALLOT and self.must_keep(key, record):
                self._spared[partition] -= 1
                self.protected_bytes -= _size_of(key, record)
        elif flags & TOMBSTONE:
            self.tombstones -= 1
            self.deleted_registers -= is_ballot(record)
            self._spared[partition] -= 1
            self._marker_bytes -= _size_of(key, record)
        elif flags & EXPIRES:
            self.gone -= 1
            if is_ballot(record):
                self.gone_registers -= 1
                self.gone_register_bytes -= _size_of(key, record)
            self._spared[partition] -= 1
            self._marker_bytes -= _size_of(key, record)
        elif record >= LOWEST_BALLOT and self.must_keep(key, record):
            self._spared[partition] -= 1
            self.protected_bytes -= _size_of(key, record)

    def _next_due(self, wall: bytes) -> int | None:
        """Return the next partition that is due for a sweep, in round-robin order."""
        due_at, first = self._sweep_at, self._sweep_next
        for partition in chain(range(first, len(due_at)), range(first)):
            if due_at[partition] <= wall:
                self._sweep_next = (partition + 1) % len(due_at)
                return partition
        return None

    def _sweep(self, partition: int, wall: bytes) -> int:
        """Replace a partition's expired values with markers, and return how many there were."""
        records = self._partitions[partition]
        earliest = _NEVER
        expired: list[tuple[bytes, bytes]] = []
        for key, record in records.items():
            if record[FLAGS_AT] in _EXPIRING_VALUE_FLAGS:
                expiry = record[HEADER_BYTES:_EXPIRY_END]
                if expiry <= wall:
                    if not ends_by_its_ballot(record):
                        expired.append((key, record))
                elif expiry < earliest:
                    earliest = expiry
        for key, record in expired:
            records[key] = marker = expiry_marker(record)
            self._bytes += len(marker) - len(record)
            self._marker_bytes += _size_of(key, marker)
            if is_ballot(record):
                self.gone_registers += 1
                self.gone_register_bytes += _size_of(key, marker)
            if record >= LOWEST_BALLOT and self.must_keep(key, record):
                self.protected_bytes -= _size_of(key, record)
            else:
                self._spared[partition] += 1
        if self.reserved:
            self._count_all_reserved(dict(expired), -1)
        self.expiring -= len(expired)
        self.gone += len(expired)
        self._sweep_at[partition] = earliest
        if self.log is not None:
            self.log.note([key for key, _ in expired])
        if self.unsaved is not None:
            self.unsaved.note([key for key, _ in expired])
        return len(expired)

    def _count_reserved(self, key: bytes, record: bytes, sign: int) -> None:
        """Add (1) or subtract (-1) a record if it is the value of a reserved key."""
        if key.startswith(PREFIX) and record[FLAGS_AT] & ENCODING_MASK:
            self.reserved += sign
            if PAGE_MARK in key:  # a page is written once, so its size never changes
                self.page_bytes += sign * _size_of(key, record)

    def _count_all_reserved(self, records: Mapping[bytes, bytes], sign: int) -> None:
        """Call `_count_reserved` for each record. This is fast if no key is reserved."""
        if max(records, default=b"") >= PREFIX:
            for key, record in records.items():
                self._count_reserved(key, record, sign)


def _size_of(key: bytes, record: bytes) -> int:
    return RECORD_OVERHEAD_BYTES + len(key) + len(record)


def _was_later(held: bytes, record: bytes) -> bool:
    """Whether the held record is an expiry marker with the stamp of `record` and a later expiry.

    A marker ranks below every record with a value, so that a later touch restores the value. An
    earlier touch must not.
    """
    return (
        not held[FLAGS_AT] & (TOMBSTONE | ENCODING_MASK)
        and record[FLAGS_AT] < TOMBSTONE
        and held[:STAMP_BYTES] == record[:STAMP_BYTES]
        and record[HEADER_BYTES:_EXPIRY_END] < held[HEADER_BYTES:_EXPIRY_END]
    )

"""The record table: the records of one replica by key, in one dict per partition.

Records are bytes objects (`record`), so a dict of them costs about 266 bytes per record of 16-byte
key and 100-byte value, holds nothing the garbage collector could follow, and merging is one
comparison. There are many small dicts instead of one large: growing one moves about a thousand
entries, not a million. (Up to Python 3.13 such dicts are not even tracked; from 3.14 on all dicts
are, and a process that holds a large table calls `gc.freeze` once the empty table is built.)

**Expiry** needs no index. Readers see by `record.is_visible` that a record has expired. The table
only has to free the values, and does so by sweeping. A sweep looks at all records of one partition,
replaces expired ones by their expiry markers (`record.expiry_marker`), and finds the partition's
next expiry, before which the partition is not due again. Partitions are random samples of the keys.
So, as in the active expire cycle of Redis, a partition with many expired records suggests that the
next one has many, too, and sweeping continues; one with few is followed by a rest. Thus expired
values make up about one in `_SWEEP_WORTH` of the records at most, and useless sweeps cost about 0.1
% of a core. The alternative was an index by time: some 60 bytes for every expiring record, more
work for every write of one, and containers that grow to millions of keys where keys share their
time to live.

**Markers**, which here are all records without a value and the ballots of retired registers, stay
until the owners agree (`replicator.purging.tombstone_gc`). That takes minutes, so their memory
depends on the rate of deletes, not on the size of a cache. Up to `uncounted_bytes_max` it does not
count as held.

The table reads no clock and checks no record: records from outside were checked before
(`types.check_key`, `record.check`). It does not know owners and quorums. It reports its changes to
its digests (`merkle`).
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from types import MappingProxyType
from typing import Any, Final

import attrs

from cluster.core.reserved_keys import PREFIX, any_reserved
from cluster.core.storage.change_log import ChangeLog
from cluster.core.storage.changes import KeyChanges
from cluster.core.storage.clock import LOWEST_BALLOT, STAMP_BYTES, is_ballot
from cluster.core.storage.locks.held import DROPPED, HeldLocks
from cluster.core.storage.merkle import Digests, digest_of
from cluster.core.storage.overwritten import LAST_BYTE, Overwritten
from cluster.core.storage.purge_cutoffs import PurgeCutoffs
from cluster.core.storage.record import (
    ENCODING_MASK,
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    KEPT,
    TOMBSTONE,
    ends_by_its_ballot,
    expiry_marker,
    flags_of,
    is_lock,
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
"""Memory that a record takes beside the bytes of key and record: two objects and their place in a
dict, as measured at 1,000,000 records (`tests/measure/record_table.py`)."""

DELETED_TOGETHER_MIN: Final = 16
"""From this many keys on, deletes with one stamp are merged by a loop of their own."""

BOOKMARKS_MAX: Final = 256
"""Bookmarks that are kept. An older one holds only while its partition removes no record at all."""

_NEVER: Final = b"\xff" * EXPIRY_BYTES
_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_EXPIRING_VALUE_FLAGS: Final = frozenset(
    flags for flags in range(1 << BITS_PER_BYTE) if flags & EXPIRES and flags & ENCODING_MASK
)
"""The flags of records that have both a value and an expiry."""

_EXPIRES_OR_DELETED: Final = EXPIRES | TOMBSTONE
_COUNTED: Final = _EXPIRES_OR_DELETED | KEPT
"""The flags of records that `_count_in` has to see. A lock without an expiry has only KEPT."""

_SWEEP_WORTH: Final = 8
"""A sweep was worthwhile if at least one in this many of the records it looked at had expired."""

_SWEEP_WASTED_MAX: Final = 1000
"""Records looked at by useless sweeps, in one call, after which sweeping rests."""

_SWEEP_REST_RECORDS_PER_MS: Final = 4
"""The rest is 1 ms for this many records looked at by useless sweeps; one costs about 0.3 us out of
cache."""

_SWEEP_REST_MS_MAX: Final = 10_000


class DroppedRecords:
    """The records of one table that wait to be freed.

    A dropped partition is invisible at once. Freeing takes 0.3 us a record, and is done in slices.

    Attributes:
        count: number of these records.
    """

    __slots__ = ("_partitions", "count")

    def __init__(self) -> None:
        """Start without records."""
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
        gone: expiry markers: expired records whose value was dropped.
        reserved: reserved keys that have a value.
        held_bytes: memory as it counts for a limit.
        marker_bytes: memory of tombstones, expiry markers and retired registers, counted or not.
    """

    records: int
    bytes: int
    tombstones: int
    expiring: int
    gone: int
    reserved: int = 0
    held_bytes: int = 0
    marker_bytes: int = 0


class RecordTable:
    """Records by key, merged as they arrive; counts are exact at all times.

    (The counts of tombstones, of expiring records and of expiry markers include records of dropped
    partitions that still take memory.)

    Invariant: `_sweep_at[p]` is not later than the earliest expiry of a value in partition `p`, so
    every expiring value is swept. It is 8 bytes, as in the record, and compares so.
    """

    __slots__ = (
        "_bookmarks",
        "_bytes",
        "_marker_bytes",
        "_partitions",
        "_rest_until_ms",
        "_shift",
        "_spared",
        "_sweep_at",
        "_sweep_next",
        "aside_bytes",
        "changes",
        "deleted_registers",
        "digests",
        "dropped",
        "expiring",
        "gone",
        "gone_register_bytes",
        "gone_registers",
        "locks",
        "log",
        "overwritten",
        "purge_cutoffs",
        "removals",
        "reserved",
        "retired_registers",
        "tombstones",
        "uncounted_bytes_max",
        "unsaved",
    )

    def __init__(self, partitions: int = VIRTUAL_NODES_DEFAULT) -> None:
        self._shift = partition_shift(partitions)
        self._partitions: list[dict[bytes, bytes]] = [{} for _ in range(partitions)]
        self.digests: Final = Digests(self._partitions, self._shift)
        """Digests of the held records, by partition."""
        self.removals: Final = [0] * partitions
        """Number of removed records, by partition; see `bookmark`."""
        self._bookmarks: dict[bytes, int] = {}
        """Keys that have kept their place since their partition had so many `removals`."""
        self.purge_cutoffs: Final = PurgeCutoffs(partitions)
        """Up to when records were purged; purged records are not accepted again."""
        self.retired_registers: Final = RetiredRegisters(self._shift)
        """Retired registers, whose records are no longer visible here."""
        self.dropped: Final = DroppedRecords()
        self.overwritten: Final = Overwritten(self._shift)
        """Records that were held until a moment ago."""
        self.changes: KeyChanges[Any] | None = None
        """Collects changed keys while any client follows them; None if none does."""
        self.log: ChangeLog | None = None
        """Recently changed keys; None until a shared near cache polls this node."""
        self.unsaved: Unsaved | None = None
        """Collects the keys whose state has changed, for the journal; None if there is none."""
        self._sweep_at = [_NEVER] * partitions
        self._rest_until_ms = 0
        self._sweep_next = 0
        self._bytes = 0
        self._marker_bytes = 0
        self._spared = [0] * (partitions + 1)
        """Number of markers and locks, by partition; the last one is for dropped records."""
        self.locks: Final = HeldLocks(partitions, RECORD_OVERHEAD_BYTES)
        """The memory of the locks, by kind."""
        self.aside_bytes = 0
        """Memory of dropped records that are kept elsewhere (`recovery.stray_writes`)."""
        self.uncounted_bytes_max = 0
        """Most memory of markers that is left out of `held_bytes`."""
        self.tombstones = 0
        """Number of tombstones that are held."""
        self.deleted_registers = 0
        """Number of tombstones of level LINEARIZABLE."""
        self.expiring = 0
        """Number of records that have a value and an expiry."""
        self.gone = 0
        """Number of expiry markers: expired records whose value was dropped."""
        self.gone_registers = 0
        """Number of expiry markers of level LINEARIZABLE."""
        self.gone_register_bytes = 0
        """Their memory."""
        self.reserved = 0
        """Number of reserved keys that have a value."""

    def __len__(self) -> int:
        """Number of keys held, including tombstones and expiry markers."""
        return sum(map(len, self._partitions))

    @property
    def partitions(self) -> int:
        """Number of partitions."""
        return len(self._partitions)

    @property
    def held_bytes(self) -> int:
        """Memory of the records with overhead, as it counts for a limit; known without counting."""
        retired = self.retired_registers.bytes
        return self._bytes + retired - min(self._marker_bytes + retired, self.uncounted_bytes_max)

    @property
    def marker_bytes(self) -> int:
        """Memory of tombstones, expiry markers and retired registers, counted or not."""
        return self._marker_bytes + self.retired_registers.bytes

    @property
    def counted_marker_bytes(self) -> int:
        """The part of `held_bytes` that markers take."""
        return max(0, self.marker_bytes - self.uncounted_bytes_max)

    def growth(self, keys: Sequence[bytes], records: Sequence[bytes]) -> int:
        """By how many bytes `held_bytes` would grow if these records were merged.

        Deleting or evicting a held record counts as no growth, though it may take the 8 bytes of an
        expiry: it is how memory is freed.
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
        """The record held for the key, in any state; None if there is none."""
        return self._partitions[hash_of(key) >> self._shift].get(key)

    def peek_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The result of `get` for each key, in the same order. It counts as no use of the keys."""
        partitions, shift = self._partitions, self._shift
        return [partitions[hash_of(key) >> shift].get(key) for key in keys]

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """As `peek_many`, but a table that evicts counts a use of each key."""
        return self.peek_many(keys)

    def read_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The records that an owner answers to a read; a table that evicts adds its watermarks."""
        return self.peek_many(keys)

    def apply(self, key: bytes, record: bytes) -> Stamp | None:
        """Merges one record.

        Returns:
            None if the table now holds what was written: this record, or a later state with the
            same stamp (touched, or an expiry marker). Otherwise the stamp of the newer record that
            it keeps.
        """
        lost = self.apply_many((key,), (record,))
        for _, newer in lost:
            return newer
        return None

    def apply_many(
        self, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> list[tuple[int, Stamp]]:
        """Merges many records, in their order.

        Returns:
            For each record that lost, its index and what `apply` returns; empty if none did.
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
        """Merges records of any kind, and returns those that lost.

        In a burst of writes, `Digests.begin` returns `stale`. Then the digests of a partition are
        only marked there, and computed later.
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
                is_plain = not record[FLAGS_AT] & _COUNTED
                if not is_plain:
                    may_be_purged = (
                        record[HEADER_BYTES:_EXPIRY_END] <= purged.expiries[partition]
                        and record[FLAGS_AT] & _EXPIRES_OR_DELETED
                    )
                    if may_be_purged and purged.has(partition, hashed >> leaf_shift, record):
                        continue
                    self._count_in(partition, key, record)
                added_bytes += RECORD_OVERHEAD_BYTES + len(key) + len(record)
                if key >= PREFIX:
                    self.reserved += _is_reserved_value(key, record)
            elif record > held:
                is_plain = not (record[FLAGS_AT] | held[FLAGS_AT]) & _COUNTED
                if not is_plain:
                    if _was_later(held, record):
                        continue
                    self._count_out(partition, key, held)
                    self._count_in(partition, key, record)
                    if key >= PREFIX:
                        self.reserved += _is_reserved_value(key, record)
                        self.reserved -= _is_reserved_value(key, held)
                added_bytes += len(record) - len(held)
                if horizon < held < LOWEST_BALLOT:  # `Overwritten.note`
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
            # The same as `Digests.changed`, inlined for ordinary records: all inputs are at hand.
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
        """Merges one tombstone into many keys; with values there, twice as fast as `_merge_many`.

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
            if horizon < held < LOWEST_BALLOT:  # `Overwritten.note`
                overwritten.marks[hashed ^ hash(old_version[:LAST_BYTE])] = old_version[LAST_BYTE]
                marked.append(old_version)
            if held[FLAGS_AT] & _COUNTED:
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
        """Takes over the records of an empty partition as they were before a restart.

        Args:
            partition: the partition.
            records: its records by key, not used by the caller any more.
        """
        assert not self._partitions[partition], "nothing is merged"
        self._partitions[partition] = records
        self.reserved += _reserved_values(records)
        held = [*records.values()]
        size = sum(map(len, records)) + sum(map(len, held))
        self._bytes += size + RECORD_OVERHEAD_BYTES * len(records)
        if max(map(flags_of, held), default=0) >= KEPT:
            for key, record in records.items():
                if record[FLAGS_AT] & _COUNTED:
                    self._count_in(partition, key, record)
        self.digests.rebuild(partition)

    def take_over(self, other: "RecordTable") -> None:
        """Takes over everything that another table holds, which is not used any more."""
        assert not len(self), "nothing is merged"
        other.uncounted_bytes_max = self.uncounted_bytes_max
        for name in RecordTable.__slots__:
            setattr(self, name, getattr(other, name))

    def remove(self, key: bytes) -> None:
        """Removes the record of a key, as if it had never been there; the key must be held."""
        hashed = hash_of(key)
        held = self._partitions[hashed >> self._shift].pop(key)
        self.removals[hashed >> self._shift] += 1
        self._bookmarks.pop(key, None)
        self._bytes -= _size_of(key, held)
        self._count_out(hashed >> self._shift, key, held)
        self.reserved -= _is_reserved_value(key, held)
        self.digests.removed(hashed, held)
        self.overwritten.note(hashed, held)
        if self.unsaved is not None:
            self.unsaved.note((key,))

    def drop(self, partition: int) -> None:
        """Drops the local replica of a partition, with all that is known about it.

        Its memory is free once `free_dropped` was called often enough.
        """
        records = self._partitions[partition]
        self._partitions[partition] = {}
        self.dropped.add(records)
        self._spared[DROPPED] += self._spared[partition]
        self._spared[partition] = 0
        self.locks.drop(partition)
        self.reserved -= _reserved_values(records) if self.reserved else 0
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
        """Frees the memory of up to `limit` dropped records. Returns how many were freed."""
        records = self.dropped.take(limit)
        for key, record in records:
            self._bytes -= _size_of(key, record)
            self._count_out(DROPPED, key, record)
        return len(records)

    def retire_record(self, key: bytes) -> None:
        """Drops the held record of a register, but not its ballot (`retired_registers`)."""
        held = self._partitions[hash_of(key) >> self._shift][key]
        self.remove(key)
        self.retired_registers.note(key, held)

    def recover_retired(self, key: bytes, ballot: Stamp) -> None:
        """Takes over a retired register of another owner, unless that or a newer record is held."""
        if ballot > (self.get(key) or b""):
            self.retired_registers.note(key, ballot)
            self.digests.has_news = True
            if self.unsaved is not None:
                self.unsaved.note((key,))

    def partition(self, partition: int) -> Mapping[bytes, bytes]:
        """A live, read-only view of one partition: records by key, in order of first arrival.

        A key that was removed and added again is at the end.
        """
        return MappingProxyType(self._partitions[partition])

    def bookmark(self, key: bytes) -> int:
        """Notes that a reader of `partition` pauses at a key; returns a mark for `is_in_place`."""
        removals = self.removals[hash_of(key) >> self._shift]
        self._bookmarks[key] = self._bookmarks.pop(key, removals)
        if len(self._bookmarks) > BOOKMARKS_MAX:
            del self._bookmarks[next(iter(self._bookmarks))]
        return removals

    def is_in_place(self, key: bytes, mark: int) -> bool:
        """Whether a key was certainly not removed since its `bookmark`, so a reader can go on."""
        return self._bookmarks.get(key, self.removals[hash_of(key) >> self._shift]) <= mark

    def states_of(self, keys: Sequence[bytes]) -> tuple[list[bytes], list[tuple[bytes, Stamp]]]:
        """What the journal saves of some keys: see `unsaved.Saved`."""
        records = [record or b"" for record in self.peek_many(keys)]
        if not self.retired_registers.count:
            return records, []
        ballots = ((key, self.retired_registers.of(key)) for key in keys)
        return records, [(key, ballot) for key, ballot in ballots if ballot]

    def keys_in(self, partition: int) -> list[bytes]:
        """The keys of a partition that have a state for the journal."""
        held = self._partitions[partition]
        retired = (
            key for key, _ in self.retired_registers.in_partition(partition) if key not in held
        )
        return [*held, *retired]

    def size_of(self, partition: int) -> int:
        """Number of records and retired registers in a partition."""
        return len(self._partitions[partition]) + self.retired_registers.count_in(partition)

    def values_in(self, partition: int) -> int:
        """Number of values in a partition, without the locks."""
        return len(self._partitions[partition]) - self._spared[partition]

    def longest_value_bytes(self, above: int) -> int:
        """Bytes of the longest value if it has more than `above`, else 0. Looks at every record."""
        longest = above
        for records in self._partitions:
            if max(map(len, records.values()), default=0) > longest:
                long = (each for each in records.values() if len(each) > longest)
                longest = max(longest, *(len(value_of(each)) for each in long))
        return longest if longest > above else 0

    def watermarks_of(self, _partition: int) -> bytes:
        """The eviction watermarks of a partition for the journal; empty if there are none."""
        return b""

    def report_changes_to(self, changes: KeyChanges[Any] | None) -> None:
        """Have the keys that change from now on collected there; None ends that."""
        self.changes = changes

    def statistics(self) -> TableStatistics:
        """Exact counts at this moment."""
        return TableStatistics(
            records=len(self),
            bytes=self._bytes - RECORD_OVERHEAD_BYTES * (len(self) + self.dropped.count),
            tombstones=self.tombstones,
            expiring=self.expiring,
            gone=self.gone,
            reserved=self.reserved,
            held_bytes=self.held_bytes,
            marker_bytes=self.marker_bytes,
        )

    def unexpired_until_ms(self, partition: int) -> int:
        """Wall clock time before which no value that a partition holds has expired."""
        return int.from_bytes(self._sweep_at[partition])

    def next_sweep_ms(self) -> int | None:
        """Wall clock time from which on `expire` has work to do; None if no held value expires."""
        earliest = min(self._sweep_at)
        if earliest == _NEVER:
            return None
        return max(int.from_bytes(earliest, "big"), self._rest_until_ms)

    def expire(self, wall_ms: int, limit: int) -> int:
        """Drops expired values, one slice of the work.

        Args:
            wall_ms: wall clock, milliseconds since the epoch.
            limit: records to look at, about 0.5 us each including the drop; the slice ends with the
                partition in which the limit is reached.

        Returns:
            How many values were dropped. `next_sweep_ms` says when to call again.
        """
        if wall_ms < self._rest_until_ms <= wall_ms + _SWEEP_REST_MS_MAX:
            return 0  # a rest that lasts longer was begun before the wall clock was set back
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
        """Add an expiring record, a tombstone or a lock to the counts, and plan its sweep."""
        flags = record[FLAGS_AT]
        if flags & _EXPIRES_OR_DELETED:
            self.digests.note_marker(partition, record)
        if flags in _EXPIRING_VALUE_FLAGS:
            self.expiring += 1
            if record >= LOWEST_BALLOT and is_held_lock(key, record):
                self._spared[partition] += 1
                self.locks.count(partition, key, record, change=1)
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
        elif flags & KEPT and is_held_lock(key, record):
            self._spared[partition] += 1
            self.locks.count(partition, key, record, change=1)

    def _count_out(self, partition: int, key: bytes, record: bytes) -> None:
        """Take a record that leaves the table out of the counts of `_count_in`."""
        flags = record[FLAGS_AT]
        if flags in _EXPIRING_VALUE_FLAGS:
            self.expiring -= 1
            if record >= LOWEST_BALLOT and is_held_lock(key, record):
                self._spared[partition] -= 1
                self.locks.count(partition, key, record, change=-1)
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
        elif flags & KEPT and is_held_lock(key, record):
            self._spared[partition] -= 1
            self.locks.count(partition, key, record, change=-1)

    def _next_due(self, wall: bytes) -> int | None:
        """The next partition to sweep: round robin, so the one not swept for longest."""
        due_at, first = self._sweep_at, self._sweep_next
        for partition in chain(range(first, len(due_at)), range(first)):
            if due_at[partition] <= wall:
                self._sweep_next = (partition + 1) % len(due_at)
                return partition
        return None

    def _sweep(self, partition: int, wall: bytes) -> int:
        """Replace the values of a partition that have expired by markers; returns how many."""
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
            if record >= LOWEST_BALLOT and is_held_lock(key, record):
                self.locks.count(partition, key, record, change=-1)
            else:
                self._spared[partition] += 1
        self.reserved -= _reserved_values(dict(expired)) if self.reserved else 0
        self.expiring -= len(expired)
        self.gone += len(expired)
        self._sweep_at[partition] = earliest
        if self.log is not None:
            self.log.note([key for key, _ in expired])
        if self.unsaved is not None:
            self.unsaved.note([key for key, _ in expired])
        return len(expired)


def is_held_lock(key: bytes, record: bytes) -> bool:
    """Whether a record is the lock of a client, with or without an expiry."""
    return bool(record[FLAGS_AT] & _COUNTED) and is_lock(record) and not key.startswith(PREFIX)


def _size_of(key: bytes, record: bytes) -> int:
    return RECORD_OVERHEAD_BYTES + len(key) + len(record)


def _is_reserved_value(key: bytes, record: bytes) -> bool:
    return key.startswith(PREFIX) and bool(record[FLAGS_AT] & ENCODING_MASK)


def _reserved_values(records: Mapping[bytes, bytes]) -> int:
    """Count the reserved keys that have a value; quick if no key is reserved."""
    if max(records, default=b"") < PREFIX:
        return 0
    return sum(map(_is_reserved_value, records, records.values()))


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

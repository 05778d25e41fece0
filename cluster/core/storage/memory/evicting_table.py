"""The record table of a node that evicts. It counts key accesses and remembers evictions.

The table may know that a missing key was evicted (see `watermarks`). It then refuses older records
for that key from every sender, and `eviction` notifies the sender.
"""

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.memory.watermarks import EvictionLog, Watermarks, is_watermark
from cluster.core.storage.record import EXPIRES, FLAGS_AT, has_value
from cluster.core.storage.table import RecordTable
from cluster.core.types import VIRTUAL_NODES_DEFAULT

OVERRULED_MAX: Final = 1_000
"""`queue_markers` adds no markers once this many are queued. Anti-entropy finds the rest."""


class QueuedMarker(NamedTuple):
    """An eviction marker to send, and whether the record that it evicts has a value."""

    marker: bytes
    evicts_value: bool


class EvictingTable(RecordTable):
    """The record table of a node that evicts.

    `get_many` and `apply_many` count a use of each key; `get` and `peek_many` do not. For missing
    keys, the table knows the clock reading up to which they were evicted (see `watermarks`), and
    refuses older records.
    """

    __slots__ = ("evictions", "popularity", "queued_markers", "watermarks")

    def __init__(
        self,
        popularity: Popularity,
        partitions: int = VIRTUAL_NODES_DEFAULT,
        *,
        slots: int = 1,
        cache_databases: tuple[int, ...] = (),
    ) -> None:
        """Create an empty table.

        Args:
            popularity: counts how often keys are used.
            partitions: the number of partitions in the ring.
            slots: the number of watermarks per partition.
            cache_databases: the value of `--resp-evict`.
        """
        super().__init__(partitions, cache_databases)
        self.popularity: Final = popularity
        self.watermarks: Final = Watermarks(partitions, slots)
        self.evictions: Final = EvictionLog()
        self.queued_markers: Final[dict[bytes, QueuedMarker]] = {}
        """Markers for keys that were evicted here and that other owners may still hold."""

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the record of each key, or None, and count a use of each key."""
        popularity = self.popularity
        popularity.note(keys)
        if popularity.regret.watched:
            popularity.check_evictions(keys, self._is_stored)
        return self.peek_many(keys)

    def _is_stored(self, key: bytes) -> bool:
        return has_value(self.get(key))

    def read_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Like `get_many`, but return the watermark's eviction marker for a missing key, if any."""
        held = self.get_many(keys)
        if not self.watermarks.highest or None not in held:
            return held
        marker_for = self.watermarks.marker_for
        return [record or marker_for(key) or None for key, record in zip(keys, held, strict=True)]

    def apply_many(
        self, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> list[tuple[int, bytes]]:
        """Merge records and count a use of each key; see `RecordTable.apply_many`.

        A record for a missing key is stored only if it is above the key's watermark.
        """
        self.popularity.note(keys)
        highest = self.watermarks.highest
        if highest and keys and min(records)[:STAMP_BYTES] <= highest:
            return self._apply_above(keys, records)
        return super().apply_many(keys, records)

    def _apply_above(
        self, keys: Sequence[bytes], records: Sequence[bytes]
    ) -> list[tuple[int, bytes]]:
        """Merge records, except those for missing keys that are not above their watermarks."""
        lost: dict[int, bytes] = {}
        held = self.peek_many(keys)
        for at, (key, record, before) in enumerate(zip(keys, records, held, strict=True)):
            if before is None and record[:STAMP_BYTES] <= self.watermarks.highest:
                winner = self.watermarks.marker_for(key)[:STAMP_BYTES]
                if record[:STAMP_BYTES] <= winner:
                    lost[at] = winner
        if not lost:
            return super().apply_many(keys, records)
        rest = [at for at in range(len(keys)) if at not in lost]
        beaten = super().apply_many([keys[at] for at in rest], [records[at] for at in rest])
        equal_to_watermark = [
            at for at, winner in lost.items() if winner == records[at][:STAMP_BYTES]
        ]
        for at in equal_to_watermark:
            del lost[at]
        return sorted([*lost.items(), *((rest[at], winner) for at, winner in beaten)])

    def states_of(
        self, keys: Sequence[bytes], partition: int | None = None
    ) -> tuple[list[bytes], list[tuple[bytes, bytes]]]:
        """Return key states for the journal, using the watermark's marker for an evicted key."""
        records, retired = super().states_of(keys, partition)
        if all(records):
            return records, retired
        marker = self.watermarks.marker
        pairs = zip(keys, records, strict=True)
        return [record or marker(key) for key, record in pairs], retired

    def watermarks_of(self, partition: int) -> bytes:
        """Return a partition's eviction watermarks for the journal, or b"" if there are none."""
        return self.watermarks.saved(partition)

    def restore_watermarks(self, partition: int, readings: bytes) -> None:
        """Restore what `watermarks_of` returned in an earlier boot."""
        self.watermarks.restore(partition, readings)

    def drop(self, partition: int) -> None:
        """Drop the local replica of a partition, and its watermarks."""
        super().drop(partition)
        self.watermarks.drop(partition)

    def take_watermarks(self, partition: int, readings: bytes, came: Collection[bytes]) -> None:
        """Adopt the watermarks of another owner that has sent all its records for a partition.

        Records that the other owner lacks and that are not above its watermarks were evicted there,
        so they are evicted here as well. That includes older markers and tombstones, which would
        hide the watermark.

        Args:
            partition: the partition.
            readings: the other owner's watermarks.
            came: the keys that the other owner holds.
        """
        missing = {key: held for key, held in self.partition(partition).items() if key not in came}
        for key, marker in self.watermarks.take(partition, readings, missing.items()).items():
            self.apply(key, marker)
            if has_value(missing[key]):
                self.queued_markers[key] = QueuedMarker(marker, evicts_value=True)

    def queue_markers(
        self, keys: Sequence[bytes], records: Sequence[bytes], lost: Sequence[tuple[int, bytes]]
    ) -> None:
        """Queue eviction markers for another owner that sent records which were evicted here.

        No marker is queued in response to an expiry marker, since not all owners need to have
        those. Nor is one queued if the key has no watermark here: the record then lost to a stored
        marker from another node's watermark, which anti-entropy propagates.

        Args:
            keys: the keys that the other owner sent.
            records: the record for each key.
            lost: what `apply_many` returned for them.
        """
        for at, newer in lost:
            is_expiry_marker = records[at][FLAGS_AT] == EXPIRES
            if (
                is_watermark(newer)
                and not is_expiry_marker
                and len(self.queued_markers) < OVERRULED_MAX
                and (marker := self.watermarks.marker_for(keys[at]))
            ):
                self.queued_markers[keys[at]] = QueuedMarker(marker, has_value(records[at]))

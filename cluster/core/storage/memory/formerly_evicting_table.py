"""The record table of a node that no longer evicts, but has found watermarks on its disk.

The watermarks replace tombstones and eviction markers that the node dropped while it still evicted.
An owner that was away may hold the values, so the node keeps refusing older records. It drops no
more markers, and its watermarks are purged like tombstones (`replicator.purging.tombstone_gc`).
"""

from collections.abc import Collection, Sequence

from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.watermarks import highest_of
from cluster.core.storage.record import tombstone
from cluster.core.storage.table import RecordTable
from cluster.core.types import NO_BOOT


class FormerlyEvictingTable(EvictingTable):
    """A table that honours watermarks but has no evictor; see the module docstring."""

    __slots__ = ()

    def restore_watermarks(self, partition: int, readings: bytes) -> None:
        """Restore a partition's saved watermarks, and register them for purging."""
        super().restore_watermarks(partition, readings)
        self._register(partition)

    def take_watermarks(self, partition: int, readings: bytes, came: Collection[bytes]) -> None:
        """Adopt another owner's watermarks, and register them for purging."""
        super().take_watermarks(partition, readings, came)
        self._keep_queued_markers()
        self._register(partition)

    def queue_markers(
        self, keys: Sequence[bytes], records: Sequence[bytes], lost: Sequence[tuple[int, bytes]]
    ) -> None:
        """Store a marker for each of another owner's records that lost to a watermark."""
        super().queue_markers(keys, records, lost)
        self._keep_queued_markers()

    def tombstone_for_watermarks(self, partition: int) -> bytes:
        """Return a tombstone stamped with the partition's highest watermark, or b"" if none."""
        readings = self.watermarks.saved(partition)
        if not readings:
            return b""
        return tombstone(stamp(int.from_bytes(highest_of(readings), "big"), NO_BOOT))

    def _register(self, partition: int) -> None:
        if record := self.tombstone_for_watermarks(partition):
            self.digests.note_marker(partition, record)

    def _keep_queued_markers(self) -> None:
        """Store the queued markers for anti-entropy to propagate, since no evictor sends them."""
        keys = list(self.queued_markers)
        markers = [marker for marker, _ in self.queued_markers.values()]
        self.queued_markers.clear()
        if keys:
            RecordTable.apply_many(self, keys, markers)  # the override would refuse them

"""Remembers what a table has purged, so that it does not accept it again.

Owners purge tombstones and expired records one after the other. In between, a reader finds such a
record at one owner and not at another, and sends it there: a key that is read often would never be
purged. But an owner that has the proof (`replicator.purging.tombstone_gc`) knows that no owner
holds anything older of such a key, even if it never had the key itself. So the record has nothing
left to protect against.
"""

from typing import Final

from cluster.core.storage.clock import reading_of
from cluster.core.storage.record import EXPIRY_BYTES, FLAGS_AT, HEADER_BYTES, TOMBSTONE

MS_BYTES: Final = 6
"""Length of the milliseconds in a clock reading; a counter follows."""

_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_LAST_COUNT: Final = b"\xff\xff"

MESSAGE_LIFETIME_MS: Final = 65_000
"""Longer than any message between nodes is valid, which is 60 s at most."""
EARLY_AGE_MS: Final = 15_000
"""Age limit of tombstones for early purging. The stamp of a register may be 10 s old when it is
written, and must not be past its age limit by then."""


class PurgeCutoffs:
    """The times up to which each partition was purged.

    Attributes:
        expiries: by partition, the time up to which expired records were purged, as in a record;
            empty if nothing was purged.
        latest_reading: the highest clock reading up to which tombstones were purged; 0: none.
    """

    __slots__ = ("_but", "_readings", "expiries", "latest_reading")

    def __init__(self, partitions: int) -> None:
        self.expiries: Final = [b""] * partitions
        self._readings: Final = [b""] * partitions
        self._but: Final[dict[int, frozenset[int]]] = {}
        self.latest_reading = 0

    def clear(self) -> None:
        """Forget all purges, since their proofs are no longer valid."""
        for partition in range(len(self.expiries)):
            self.expiries[partition] = self._readings[partition] = b""
        self._but.clear()
        self.latest_reading = 0

    def drop(self, partition: int) -> None:
        """Forget the purges of a partition whose local replica is dropped."""
        self.expiries[partition] = self._readings[partition] = b""
        self._but.pop(partition, None)

    def note(self, partition: int, reading: bytes, expiry: bytes, but: frozenset[int]) -> None:
        """Note that a partition is being purged.

        Args:
            partition: the partition.
            reading: tombstones up to this clock reading are purged.
            expiry: records that expired up to this time are purged.
            but: leaves that are left out.
        """
        self._readings[partition], self.expiries[partition] = reading, expiry
        self.latest_reading = max(self.latest_reading, int.from_bytes(reading, "big"))
        if but:
            self._but[partition] = but
        else:
            self._but.pop(partition, None)

    def has(self, partition: int, leaf: int, record: bytes) -> bool:
        """Whether a tombstone or expiring record was purged, or would have been."""
        if record[FLAGS_AT] >= TOMBSTONE:
            latest = self._readings[partition]
        else:
            expiry = self.expiries[partition]
            if record[HEADER_BYTES:_EXPIRY_END] > expiry:
                return False
            # A later stamp: written since, by a node whose wall clock was set back. It is kept.
            latest = expiry[EXPIRY_BYTES - MS_BYTES :] + _LAST_COUNT
        return reading_of(record) <= latest and leaf not in self._but.get(partition, ())

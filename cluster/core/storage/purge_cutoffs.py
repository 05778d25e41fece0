"""Remembers what a table has purged, so that it does not accept those records again.

Owners purge tombstones and expired records at different times. In between, a read finds such a
record at one owner and copies it to another, so a frequently read key would never be purged. But an
owner that has the proof for purging (see `replicator.purging.tombstone_gc`) knows that no owner
holds an older version of the key, even if it never had the key itself. The record is therefore no
longer needed, and can be ignored.
"""

from typing import Final

from cluster.core.storage.clock import reading_of
from cluster.core.storage.record import EXPIRY_BYTES, FLAGS_AT, HEADER_BYTES, TOMBSTONE

MS_BYTES: Final = 6
"""The size of the milliseconds part of a clock reading, which precedes the counter."""

_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_LAST_COUNT: Final = b"\xff\xff"

MESSAGE_LIFETIME_MS: Final = 65_000
"""Longer than the validity of any message between nodes, which is at most 60 s."""
EARLY_AGE_MS: Final = 15_000
"""The age limit for purging tombstones early. A register's stamp may be 10 s old when it is
written, and must not already be past the limit.
"""


class PurgeCutoffs:
    """The times up to which each partition has been purged.

    Attributes:
        expiries: for each partition, the expiry (encoded as in a record) up to which records were
            purged, or b"" if none were.
        latest_reading: the highest clock reading up to which tombstones were purged, or 0.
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
        """Record that a partition is being purged.

        Args:
            partition: the partition.
            reading: tombstones up to this clock reading are purged.
            expiry: records that expired up to this time are purged.
            but: the leaves that are excluded from the purge.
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
            # Keep a record with a later stamp. A node whose wall clock was set back wrote it since.
            latest = expiry[EXPIRY_BYTES - MS_BYTES :] + _LAST_COUNT
        return reading_of(record) <= latest and leaf not in self._but.get(partition, ())

"""Watermarks replace eviction markers that a full node cannot afford to keep.

Invariant: for every key that the node does not hold, the watermark of the key's hash slot acts as
an eviction marker (`marker_for`). An older record never returns, however long its sender was away.

Example: n1 evicts a key written at clock reading 100, while n3 is unreachable and still has the
version from 90. n1 later drops the marker and raises the slot's watermark to 100. When n3 sends its
record as a repair or hint, it gets a marker in return. A client write stamped 95 is restamped above
the watermark, and one stamped 110 is stored normally.

Reads get the marker too. If the owners' watermarks differ, a read writes the higher one back before
it reports a miss, because an owner that was not asked may still hold the value.

A full cache evicts as much as is written, and a marker is nearly as large as a small value. Keeping
only the highest reading for each of a fixed number of slots bounds that memory.

**False positives.** A key that this node never had also counts as evicted if the other owners'
record is older than an eviction in its slot. That happens only if this node has been missing the
record for as long as a record typically survives here. The other replicas are then evicted, as any
record may be, and the eviction is recorded in the `EvictionLog`.

**After a restart without a journal**, a node has no records, but did not evict them. A partition
therefore has no watermarks until it has been pulled from another owner, along with that owner's
watermarks (`take`). From then on, they are valid for both nodes.

LINEARIZABLE records are above every watermark. Watermarks do not apply to reserved keys, which are
never evicted. This module reads no clock.
"""

import struct
from array import array
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import READING_BYTES, STAMP_BYTES, is_ballot, reading_of
from cluster.core.storage.record import EXPIRES, EXPIRY_BYTES
from cluster.core.types import COUNTER_BITS, CoreError, has_bit, hash_of, partition_shift

RECENT_MAX: Final = 10_000
"""The number of recent evictions that are remembered individually."""

_LAST_BOOT: Final = b"\xff" * (STAMP_BYTES - READING_BYTES)
"""A boot id above every other, so that a watermark is above all stamps with its reading."""

SLOTS_MAX: Final = 2048
"""The maximum number of slots per partition, so that its watermarks fit in one transfer page."""


def is_watermark(stamp: bytes) -> bool:
    """Whether a stamp, or the stamp that a record begins with, was made from a watermark."""
    return stamp[READING_BYTES:STAMP_BYTES] == _LAST_BOOT


def without_watermarks(records: Iterable[bytes | None]) -> list[bytes | None]:
    """Replace markers made from watermarks with None, for returning the result of a read."""
    return [
        None if each and each[READING_BYTES:STAMP_BYTES] == _LAST_BOOT else each for each in records
    ]


class InvalidWatermarksError(CoreError):
    """Raised for invalid watermarks from another owner."""


def highest_of(readings: bytes) -> bytes:
    """Return the highest clock reading in the result of another owner's `of_partition`.

    Raises:
        InvalidWatermarksError: the watermarks are malformed.
    """
    count, rest = divmod(len(readings), READING_BYTES)
    if rest or not 0 < count <= SLOTS_MAX or count & (count - 1):
        raise InvalidWatermarksError(f"{len(readings)} bytes are no watermarks of a partition")
    highest = max(
        readings[at : at + READING_BYTES] for at in range(0, len(readings), READING_BYTES)
    )
    if is_ballot(highest):
        raise InvalidWatermarksError(f"a watermark at {highest.hex()}: registers are not evicted")
    return highest


class Watermarks:
    """The watermarks of one node; see the module docstring."""

    __slots__ = ("_partition_shift", "_readings", "_shift", "_slots", "highest", "lacking")

    def __init__(self, partitions: int, slots: int) -> None:
        """Start without evictions.

        Args:
            partitions: the number of partitions in the ring.
            slots: the number of 8-byte slots per partition, a power of two up to `SLOTS_MAX`.
        """
        assert 0 < slots <= SLOTS_MAX, "a partition has slots"
        assert slots & (slots - 1) == 0, "the number of slots is a power of two"
        self._readings: Final = array("Q", bytes(READING_BYTES * partitions * slots))
        self._slots: Final = slots
        self._partition_shift: Final = partition_shift(partitions)
        self._shift: Final = self._partition_shift - (slots.bit_length() - 1)
        self.highest = b""
        """An upper bound on the stamps of all watermarks, or b"" if there are none."""
        self.lacking = 0
        """A bitmap of the partitions in which this node lacks records that other owners hold."""

    @property
    def saved_bytes(self) -> int:
        """The most space that the watermarks take in a journal."""
        return READING_BYTES * len(self._readings) if self.highest else 0

    def raise_for(self, key: bytes, record: bytes) -> None:
        """Raise the key's watermark to cover an eviction marker that is being dropped."""
        if key.startswith(PREFIX):
            return  # a freed page, which its leader frees again if it reappears
        reading = reading_of(record)
        slot = hash_of(key) >> self._shift
        self._readings[slot] = max(self._readings[slot], int.from_bytes(reading, "big"))
        self.highest = max(self.highest, reading + _LAST_BOOT)

    def marker_for(self, key: bytes) -> bytes:
        """Return the eviction marker that a missing key's watermark implies, or b"" if none."""
        is_lacking = self.lacking and has_bit(self.lacking, hash_of(key) >> self._partition_shift)
        return b"" if is_lacking else self.marker(key)

    def marker(self, key: bytes) -> bytes:
        """Like `marker_for`, but even if the key's partition is incomplete."""
        reading = self._readings[hash_of(key) >> self._shift]
        return _left_at(reading) if reading and not key.startswith(PREFIX) else b""

    def of_partition(self, partition: int) -> bytes:
        """Return the watermarks to send to another owner, or b"" if there are no valid ones."""
        return b"" if has_bit(self.lacking, partition) else self.saved(partition)

    def saved(self, partition: int) -> bytes:
        """Return a partition's watermarks, even if the partition is incomplete."""
        if not self.highest:
            return b""
        some = self._readings[partition * self._slots : (partition + 1) * self._slots]
        return struct.pack(f">{self._slots}Q", *some) if any(some) else b""

    def drop(self, partition: int) -> None:
        """Clear the watermarks of a partition whose local replica is dropped."""
        start = partition * self._slots
        self._readings[start : start + self._slots] = array("Q", bytes(READING_BYTES * self._slots))

    def take(
        self, partition: int, readings: bytes, missing: Iterable[tuple[bytes, bytes]]
    ) -> dict[bytes, bytes]:
        """Adopt the watermarks of another owner that has sent all its records for a partition.

        Args:
            partition: the partition.
            readings: what `of_partition` returned at the other owner.
            missing: the keys and records that this node holds and the other owner does not.

        Returns:
            Eviction markers for the `missing` keys that the other owner has evicted.
        """
        theirs = self.restore(partition, readings)
        self.lacking &= ~(1 << partition)
        start = partition * self._slots
        markers = {}
        for key, record in missing:
            watermark = theirs[(hash_of(key) >> self._shift) - start]
            is_evicted = int.from_bytes(record[:READING_BYTES], "big") <= watermark
            if is_evicted and not key.startswith(PREFIX):
                markers[key] = _left_at(watermark)
        return markers

    def restore(self, partition: int, readings: bytes) -> Sequence[int]:
        """Raise a partition's watermarks to those that were saved or received.

        Returns:
            The given watermarks, resampled to this node's number of slots.
        """
        theirs: Sequence[int] = struct.unpack(f">{len(readings) // READING_BYTES}Q", readings)
        # The number of slots depends on the memory limit, so theirs may differ.
        if len(theirs) < self._slots:
            ratio = self._slots // len(theirs)
            theirs = [reading for reading in theirs for _ in range(ratio)]
        elif len(theirs) > self._slots:
            ratio = len(theirs) // self._slots
            theirs = [max(theirs[at : at + ratio]) for at in range(0, len(theirs), ratio)]
        start = partition * self._slots
        own = self._readings[start : start + self._slots]
        self._readings[start : start + self._slots] = array("Q", map(max, own, theirs))
        self.highest = max(self.highest, highest_of(readings) + _LAST_BOOT)
        return theirs


def _left_at(reading: int) -> bytes:
    """Make an eviction marker for a clock reading."""
    expiry = max(reading >> COUNTER_BITS, 1).to_bytes(EXPIRY_BYTES, "big")
    return reading.to_bytes(READING_BYTES, "big") + _LAST_BOOT + bytes((EXPIRES,)) + expiry


class EvictionLog:
    """The records that a node has decided to evict.

    Attributes:
        count: the total number of evictions.
        recent: maps recent eviction numbers (from 1) to the key, marker and time in seconds.
        on_eviction: called with each key and its marker.
    """

    __slots__ = ("count", "on_eviction", "recent")

    def __init__(self) -> None:
        self.count = 0
        self.recent: Final[dict[int, tuple[bytes, bytes, float]]] = {}
        self.on_eviction: Callable[[bytes, bytes], None] = lambda *_: None

    def note(self, key: bytes, over: bytes, now: float) -> None:
        """Record that a key was evicted by the marker `over`."""
        self.count += 1
        self.recent[self.count] = (key, over, now)
        self.recent.pop(self.count - RECENT_MAX, None)
        self.on_eviction(key, over)

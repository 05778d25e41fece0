"""Evicts records while a journal is replayed, so that it loads within a lower `--memory-max`.

A record is dropped, and a watermark stands for it, as after any eviction
(`storage.memory.watermarks`). Markers go first: the journal has one for each key that was evicted
lately. Then the oldest values go, since popularity is not saved. Registers and reserved keys stay:
no owner may end them alone.

Only the final state decides which values go, since the other owners evict them, too. If an earlier
state takes too much memory, some partitions are left to a further pass over the journal.
"""

import struct
from array import array
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import Final

from cluster.core.reserved_keys import PREFIX
from cluster.core.storage.clock import LOWEST_BALLOT, READING_BYTES
from cluster.core.storage.memory.limit import HARD_PERMILLE, slots_for
from cluster.core.storage.memory.watermarks import RECENT_MAX
from cluster.core.storage.record import ENCODING_MASK, FLAGS_AT
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES
from cluster.core.types import PERMILLE, hash_of, partition_shift

KEPT_PERMILLE: Final = 900
"""Eviction leaves this part of the limit. It begins above `HARD_PERMILLE`, which a node with
the same limit has not exceeded."""

PASS_SHARE: Final = 10
PASS_BYTES: Final = 32 << 20
"""A pass may hold this part of the limit, and this many bytes, beside a table that is full."""

KEPT_QUARTERS: Final = 3
"""A pass that has filled its room goes on with the partitions that take this much of it."""

UNCHECKED_SHARE: Final = 5
"""The records are counted again after this part of their size was replayed, at the earliest."""

SAMPLED_RECORDS: Final = 20_000
"""About how many records are looked at to find the age from which on records go."""


def _bytes_of(records: dict[bytes, bytes]) -> int:
    size_bytes = sum(map(len, records)) + sum(map(len, records.values()))
    return size_bytes + RECORD_OVERHEAD_BYTES * len(records)


def _value_bytes(records: dict[bytes, bytes]) -> int:
    return _bytes_of({key: each for key, each in records.items() if each[FLAGS_AT] & ENCODING_MASK})


def _is_marker(record: bytes) -> bool:
    return not record[FLAGS_AT] & ENCODING_MASK


def _may_go(key: bytes, record: bytes) -> bool:
    """Whether a record may be evicted: it is no register, and its key is not reserved."""
    return record < LOWEST_BALLOT and not key.startswith(PREFIX)


class LoadedLimit:
    """The memory limit of all passes over one journal.

    Args:
        partitions: number of partitions of the ring.
        bytes_max: `--memory-max`.
        uncounted_bytes_max: memory of markers that does not count for it.

    Attributes:
        loading: the partitions that this pass loads; empty once all are loaded.
        recent: the keys of the last values that were dropped.
    """

    def __init__(self, partitions: int, bytes_max: int, uncounted_bytes_max: int = 0) -> None:
        self._partitions: Final = partitions
        self._bytes_max: Final = bytes_max
        self._uncounted_bytes_max: Final = uncounted_bytes_max
        self._hard_max: Final = bytes_max * HARD_PERMILLE // PERMILLE
        self._slots: Final = slots_for(partitions, bytes_max)
        self._shift: Final = partition_shift(partitions) - (self._slots.bit_length() - 1)
        self._readings: Final[dict[int, array[int]]] = {}
        """By partition, the watermarks for the dropped records."""
        self._evicted: Final = Counter[int]()
        self._final: Final[list[dict[bytes, bytes]]] = []
        """The records of the first partitions, which earlier passes have loaded."""
        self._evicted_up_to = b""
        """The clock reading up to which values go, as far as their final states have shown."""
        self._room_bytes = self._room_for_pass()
        self._unchecked_max = self._room_bytes
        """Bytes that may still be added before the records are counted again."""
        self.loading = range(partitions)
        self.recent: Final = deque[bytes](maxlen=RECENT_MAX)

    @property
    def evicted(self) -> int:
        """How many values were dropped."""
        return self._evicted.total()

    def evicted_in(self, partitions: Iterable[int]) -> int:
        """How many values of these partitions were dropped."""
        return sum(self._evicted[each] for each in partitions)

    def note_added(
        self, keys: Sequence[bytes], records: Sequence[bytes], held: Sequence[dict[bytes, bytes]]
    ) -> None:
        """Note states that were applied to these partitions; load fewer if they hold too much."""
        added = sum(map(len, keys)) + sum(map(len, records)) + RECORD_OVERHEAD_BYTES * len(keys)
        self._unchecked_max -= added
        if self._unchecked_max >= 0:
            return
        held_bytes = sum(map(_bytes_of, held))
        if held_bytes > self._room_bytes:
            self._drop(held, lambda record: _is_marker(record) or self._is_old(record))
            held_bytes = self._postpone_excess(held)
        self._unchecked_max = max(self._room_bytes - held_bytes, held_bytes // UNCHECKED_SHARE)

    def _postpone_excess(self, held: Sequence[dict[bytes, bytes]]) -> int:
        """Leave the last partitions to a later pass if need be; returns the bytes of the others."""
        held_bytes = sum(map(_bytes_of, held))
        if held_bytes <= self._room_bytes:
            return held_bytes
        while held_bytes > self._room_bytes * KEPT_QUARTERS // 4 and len(self.loading) > 1:
            partition = self.loading[-1]
            held_bytes -= _bytes_of(held[partition])
            held[partition].clear()
            self.forget(partition)
            self.loading = self.loading[:-1]
        return held_bytes

    def end_pass(self, held: Sequence[dict[bytes, bytes]]) -> list[dict[bytes, bytes]]:
        """Take the final states of `loading`, and evict; returns all partitions loaded so far."""
        final = self._final
        final += [held[partition] for partition in self.loading]
        if self._evicted_up_to:
            self._drop(final, self._is_old)
        if self._needs_room(final):
            self._drop(final, _is_marker)
            if (value_bytes := sum(map(_value_bytes, final))) > self._hard_max:
                excess_bytes = value_bytes - self._bytes_max * KEPT_PERMILLE // PERMILLE
                self._evicted_up_to = _last_reading(final, excess_bytes)
                self._drop(final, self._is_old)
        self.loading = range(len(final), self._partitions)
        self._room_bytes = self._unchecked_max = self._room_for_pass()
        return final

    def _needs_room(self, held: Sequence[dict[bytes, bytes]]) -> bool:
        """Whether records exceed the limit, counted as `RecordTable.held_bytes` counts them."""
        excess_bytes = sum(map(_bytes_of, held)) - self._hard_max
        if excess_bytes <= 0:
            return False
        if excess_bytes > self._uncounted_bytes_max:
            return True
        return sum(map(_value_bytes, held)) > self._hard_max

    def _room_for_pass(self) -> int:
        table_bytes = self._hard_max + self._uncounted_bytes_max
        left_bytes = max(table_bytes - sum(map(_bytes_of, self._final)), 0)
        return left_bytes + self._bytes_max // PASS_SHARE + PASS_BYTES

    def _is_old(self, record: bytes) -> bool:
        return record[:READING_BYTES] <= self._evicted_up_to

    def forget(self, partition: int) -> None:
        """Note that all earlier states of a partition are void."""
        if partition in self.loading:
            self._readings.pop(partition, None)
            self._evicted.pop(partition, None)

    def take_watermarks(self) -> dict[int, bytes]:
        """Hand over the watermarks by partition, as `Watermarks.saved` gives them."""
        pack = struct.Struct(f">{self._slots}Q").pack
        found = {partition: pack(*readings) for partition, readings in self._readings.items()}
        self._readings.clear()
        return found

    def _drop(self, held: Sequence[dict[bytes, bytes]], is_chosen: Callable[[bytes], bool]) -> None:
        """Replace the chosen records by watermarks, as far as they may go."""
        for partition, records in enumerate(held):
            for key in [key for key, each in records.items() if is_chosen(each)]:
                if _may_go(key, records[key]):
                    self._note_dropped(partition, key, records.pop(key))

    def _note_dropped(self, partition: int, key: bytes, record: bytes) -> None:
        if partition not in self._readings:
            self._readings[partition] = array("Q", bytes(READING_BYTES * self._slots))
        readings, slot = self._readings[partition], (hash_of(key) >> self._shift) % self._slots
        readings[slot] = max(readings[slot], int.from_bytes(record[:READING_BYTES]))
        if record[FLAGS_AT] & ENCODING_MASK:
            self._evicted[partition] += 1
            self.recent.append(key)


def _last_reading(held: Sequence[dict[bytes, bytes]], excess_bytes: int) -> bytes:
    """The clock reading up to which records take about this many bytes.

    Partitions are random samples of the keys, so some of them are enough to find it.
    """
    stride = min(sum(map(len, held)) // SAMPLED_RECORDS + 1, len(held))
    sample = sorted(
        (record[:READING_BYTES], RECORD_OVERHEAD_BYTES + len(key) + len(record))
        for records in held[::stride]
        for key, record in records.items()
        if _may_go(key, record)
    )
    totals = accumulate(size_bytes * stride for _, size_bytes in sample)
    for (reading, _), total in zip(sample, totals, strict=True):
        if total >= excess_bytes:
            return reading
    return LOWEST_BALLOT

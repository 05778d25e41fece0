"""Evicts records during replay, so that a journal can be loaded with a lower `--memory-max`.

As in any eviction, a dropped record is represented by a watermark (`storage.memory.watermarks`).
Markers are dropped first: the journal has one for each recently evicted key. The oldest values
follow, because popularity is not saved. Registers and reserved keys are kept, because no single
owner may remove them.

The other owners will evict the same values, so the choice is based only on the final state. If an
intermediate state needs too much memory, some partitions are deferred to another pass.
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
"""Eviction reduces the table to this many thousandths of the limit. It starts only above
`HARD_PERMILLE`, so a node that restarts with the same limit evicts nothing."""

PASS_SHARE: Final = 10
PASS_BYTES: Final = 32 << 20
"""In addition to a full table, a pass may use 1/`PASS_SHARE` of the limit plus `PASS_BYTES`."""

KEPT_QUARTERS: Final = 3
"""A pass that exceeds its budget defers partitions until it is down to this many quarters."""

UNCHECKED_SHARE: Final = 5
"""Between two measurements of memory use, at least 1/`UNCHECKED_SHARE` as much is replayed."""

SAMPLED_RECORDS: Final = 20_000
"""Approximate number of records to sample when choosing the age cutoff for eviction."""


def _bytes_of(records: dict[bytes, bytes]) -> int:
    size_bytes = sum(map(len, records)) + sum(map(len, records.values()))
    return size_bytes + RECORD_OVERHEAD_BYTES * len(records)


def _value_bytes(records: dict[bytes, bytes]) -> int:
    return _bytes_of({key: each for key, each in records.items() if each[FLAGS_AT] & ENCODING_MASK})


def _is_marker(record: bytes) -> bool:
    return not record[FLAGS_AT] & ENCODING_MASK


def _may_go(key: bytes, record: bytes) -> bool:
    """Return whether a record may be evicted. Registers and reserved keys may not."""
    return record < LOWEST_BALLOT and not key.startswith(PREFIX)


class LoadedLimit:
    """Enforces the memory limit across all passes over one journal.

    Args:
        partitions: number of partitions in the ring.
        bytes_max: the value of `--memory-max`.
        uncounted_bytes_max: how much marker memory does not count towards that limit.

    Attributes:
        loading: the partitions that the current pass loads; empty once all are loaded.
        recent: the keys of the most recently evicted values.
    """

    def __init__(self, partitions: int, bytes_max: int, uncounted_bytes_max: int = 0) -> None:
        self._partitions: Final = partitions
        self._bytes_max: Final = bytes_max
        self._uncounted_bytes_max: Final = uncounted_bytes_max
        self._hard_max: Final = bytes_max * HARD_PERMILLE // PERMILLE
        self._slots: Final = slots_for(partitions, bytes_max)
        self._shift: Final = partition_shift(partitions) - (self._slots.bit_length() - 1)
        self._readings: Final[dict[int, array[int]]] = {}
        """The watermarks of each partition from which records were dropped."""
        self._evicted: Final = Counter[int]()
        self._final: Final[list[dict[bytes, bytes]]] = []
        """The records of the partitions that earlier passes have loaded."""
        self._evicted_up_to = b""
        """Values up to this clock reading are evicted. Based on the partitions loaded so far."""
        self._room_bytes = self._room_for_pass()
        self._unchecked_max = self._room_bytes
        """Bytes that may still be added before memory use is measured again."""
        self.loading = range(partitions)
        self.recent: Final = deque[bytes](maxlen=RECENT_MAX)

    @property
    def evicted(self) -> int:
        """Number of evicted values."""
        return self._evicted.total()

    def evicted_in(self, partitions: Iterable[int]) -> int:
        """Return the number of values evicted from these partitions."""
        return sum(self._evicted[each] for each in partitions)

    def note_added(
        self, keys: Sequence[bytes], records: Sequence[bytes], held: Sequence[dict[bytes, bytes]]
    ) -> None:
        """Account for records that were added to `held`, and free memory if it is over budget."""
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
        """Defer the last partitions to a later pass if necessary; return the bytes still held."""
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
        """Finish a pass, evict if necessary, and return all partitions loaded so far."""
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
        """Return whether the records exceed the limit, as measured by `RecordTable.held_bytes`."""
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
        """Forget the evictions from a partition whose replayed records were discarded."""
        if partition in self.loading:
            self._readings.pop(partition, None)
            self._evicted.pop(partition, None)

    def take_watermarks(self) -> dict[int, bytes]:
        """Return and clear each partition's watermarks, in the format of `Watermarks.saved`."""
        pack = struct.Struct(f">{self._slots}Q").pack
        found = {partition: pack(*readings) for partition, readings in self._readings.items()}
        self._readings.clear()
        return found

    def _drop(self, held: Sequence[dict[bytes, bytes]], is_chosen: Callable[[bytes], bool]) -> None:
        """Replace the chosen records with watermarks, skipping those that may not be evicted."""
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
    """Return the clock reading up to which records must be evicted to free about `excess_bytes`.

    Each partition is a random sample of the keys, so it is enough to examine some of them.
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

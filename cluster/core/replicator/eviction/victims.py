"""Victims: the choice of the records to evict, and the markers that evict them.

Records are drawn at random, and the least popular of them are evicted; among equally popular ones,
the oldest. A record written within the last second counts as used some times more, since clients
had no time to use it yet. Deleted and expired records are left alone.

So are reserved keys (`reserved_keys`). **Locks** (`paxos.locks`) are spared, since an evicted lock
gets a second holder, but only in a share of the memory (`locks.held`). The leases of our own client
are never drawn.

Registers may have to wait: only so many are evicted at a time, and small ones only while their
markers have room (`eviction.registers`). Meanwhile **the more popular half of the memory stays**,
so that a flood of unread registers does not push out the values that clients read. New registers
wait instead. Other writes must not wait for markers, so such values are still evicted to keep the
node below `MemoryLimit.high_max`.

**An eviction marker** is a record without a value that expires now. For an ordinary record, the
marker's stamp has the same clock reading, and a boot id that is `EVICTED_ABOVE` higher. So a write
with a later reading always wins, in whatever order the two arrive, even if this node has not
received it yet: only the record that was drawn is evicted. With the next reading, the marker could
tie with the next write of a burst, and the boot ids would decide between the two. Records that gave
the same write another expiry have lower stamps than the marker, and are evicted with it. A register
is evicted by a step of its own (`eviction.registers`).
"""

import random
from bisect import bisect_left
from collections.abc import Callable, Collection, Container, Iterable, Sequence
from functools import partial
from itertools import accumulate, chain, islice
from math import ceil
from typing import Final

from cluster.core.replicator.eviction.registers import UNDER_WAY_MAX
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    EVICTED_ABOVE,
    LOWEST_BALLOT,
    READING_BYTES,
    above,
    reading_of,
)
from cluster.core.storage.locks.kinds import LockGroup, group_of
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable, is_held_lock
from cluster.core.types import COUNTER_BITS

DRAWN_PER_VICTIM: Final = 8
"""Records that are drawn for each victim."""

DRAWN_FOR_SIZE: Final = 64
DRAWN_FOR_MEDIAN: Final = 128
"""Records that are drawn to estimate the size of values, and the median of their popularity."""

FRESH_MS: Final = 1_000
FRESH_USES: Final = 3
"""A record is new for this long, and counts as used this many times more meanwhile."""

CHOICES_PER_COUNT: Final = 64
"""The values that fit are counted once in so many choices, since that visits every partition."""

DRAWN_PER_PARTITION: Final = 16
PARTITIONS_MAX: Final = 64
"""Most records drawn from one partition, and most partitions in one draw."""


def eviction_marker(record: bytes, wall_ms: int) -> bytes:
    """The eviction marker for an ordinary record; it replaces no newer record."""
    return rec.absent(above(record, EVICTED_ABOVE), wall_ms)


def _may_go(unspared: Container[LockGroup], key: bytes, record: bytes) -> bool:
    """Whether a record has a value that may be evicted: no lock, or one of these groups."""
    if not record[rec.FLAGS_AT] & rec.ENCODING_MASK or key.startswith(PREFIX):
        return False
    if record < LOWEST_BALLOT or not is_held_lock(key, record):
        return True
    return group_of(key, record) in unspared


class VictimSampler:
    """Draws the records to evict from one table.

    Attributes:
        bytes_max: limit of the memory for records, in a share of which locks are spared.
    """

    def __init__(
        self,
        table: RecordTable,
        popularity: Popularity,
        rng: random.Random,
        may_evict: Callable[[int, bytes], bool],
        under_way: Collection[bytes],
        bytes_max: int,
    ) -> None:
        """Draw from this table.

        Args:
            table: holds the records.
            popularity: of the keys.
            rng: draws partitions and keys.
            may_evict: whether a register of a partition may be evicted now.
            under_way: keys of registers whose eviction is under way.
            bytes_max: limit of the memory for records.
        """
        self._table: Final = table
        self._popularity: Final = popularity
        self._rng: Final = rng
        self._may_evict: Final = may_evict
        self._under_way: Final = under_way
        self.bytes_max = bytes_max
        self._choices = 0
        self._capacity = 0

    def victims(
        self,
        partitions: Sequence[int],
        most: int,
        wall_ms: int,
        popular_bytes_max: int | None = None,
    ) -> list[tuple[bytes, bytes]]:
        """Choose the records to evict, the least popular first.

        Args:
            partitions: to draw from.
            most: how many at most; there are fewer if few records are found.
            wall_ms: the wall clock.
            popular_bytes_max: about how much may go of the more popular half of the memory; None:
                any amount.

        Returns:
            Keys and their records.
        """
        if self._choices % CHOICES_PER_COUNT == 0:
            table = self._table
            self._capacity = len(table) - table.tombstones - table.gone
            self._popularity.age_for(self._capacity)
        self._choices += 1
        self._popularity.count_noted()
        fresh = (max(wall_ms - FRESH_MS, 0) << COUNTER_BITS).to_bytes(READING_BYTES, "big")
        found = self.some(partitions, most * DRAWN_PER_VICTIM)
        rank_of = partial(self._rank_of, fresh)

        def order_of(item: tuple[bytes, bytes]) -> tuple[object, ...]:
            key, record = item
            return rank_of(key, record), reading_of(record), record

        worst = sorted(found.items(), key=order_of)
        if len(self._under_way) >= UNDER_WAY_MAX:  # no further register may go for now
            worst = [(key, record) for key, record in worst if record < LOWEST_BALLOT]
            popular_bytes_max = 0
        victims_max = min(most, ceil(len(found) / DRAWN_PER_VICTIM))
        survivors = worst[max(victims_max, len(worst) * 3 // 4) :]
        for (victim, _), (survivor, _) in zip(worst[:victims_max], survivors, strict=False):
            self._popularity.watch_eviction(victim, survivor, self._capacity)
        del worst[victims_max:]
        if popular_bytes_max is None or not worst:
            return worst
        median = self._median_rank(partitions, rank_of)
        for position, (key, record) in enumerate(worst):
            if popular_bytes_max <= 0 and rank_of(key, record) > median:
                return worst[:position]
            popular_bytes_max -= RECORD_OVERHEAD_BYTES + len(key) + len(record)
        return worst

    def _rank_of(self, fresh: bytes, key: bytes, record: bytes) -> int:
        """The popularity of a record, with a bonus if its clock reading is `fresh` or later."""
        return self._popularity.of(key) + (FRESH_USES if reading_of(record) >= fresh else 0)

    def _median_rank(
        self, partitions: Sequence[int], rank_of: Callable[[bytes, bytes], int]
    ) -> int:
        """Estimate the rank that divides the memory of these partitions into halves.

        Some of them must hold a value.
        """
        drawn: list[tuple[int, float]] = []
        for partition in filter(self._table.size_of, self._rotated(partitions)):
            drawn += [(rank_of(key, record), size) for key, record, size in self._weigh(partition)]
            if len(drawn) >= DRAWN_FOR_MEDIAN:
                break
        drawn.sort()
        sums = list(accumulate(size for _, size in drawn))
        rank, _ = drawn[bisect_left(sums, sums[-1] / 2)]
        return rank

    def _weigh(self, partition: int) -> Iterable[tuple[bytes, bytes, float]]:
        """Draw records of a partition, each with the memory that it stands for.

        The markers and ballots of registers weigh as far as they count for the limit. Other markers
        and reserved keys weigh nothing.
        """
        table = self._table
        ballots = dict(table.retired_registers.in_partition(partition))
        held = table.partition(partition)
        keys = self._sample([*held, *ballots])
        scale = table.size_of(partition) / len(keys)
        marker_share = table.counted_marker_bytes / max(table.marker_bytes, 1)
        for key in keys:
            record = held.get(key) or rec.tombstone(ballots[key])
            if key.startswith(PREFIX):
                share = 0.0
            elif record[rec.FLAGS_AT] & rec.ENCODING_MASK:
                share = 1.0
            else:
                share = marker_share if record >= LOWEST_BALLOT else 0.0
            yield key, record, scale * share * (RECORD_OVERHEAD_BYTES + len(key) + len(record))

    def value_bytes(self, partitions: Sequence[int]) -> float:
        """Estimate the memory of the values that may be evicted from these partitions."""
        drawn = self.some(partitions, DRAWN_FOR_SIZE)
        if not drawn:
            return 0.0
        size = sum(map(len, drawn)) + sum(map(len, drawn.values()))
        mean_bytes = RECORD_OVERHEAD_BYTES + size / len(drawn)
        return mean_bytes * sum(map(self._counter(self._unspared()), partitions))

    def some(self, partitions: Sequence[int], wanted: int) -> dict[bytes, bytes]:
        """Draw records that may be evicted now, from the partitions that follow a random one.

        Args:
            partitions: to draw from, each once at most.
            wanted: about how many; there are fewer if most of the drawn partitions hold few.
        """
        rotated = self._rotated(partitions)
        unspared = self._unspared()
        may_go = partial(_may_go, unspared)
        found: dict[bytes, bytes] = {}
        for partition in islice(filter(self._counter(unspared), rotated), PARTITIONS_MAX):
            found.update(
                (key, record)
                for key, record in self._some_of(partition, may_go)
                if record < LOWEST_BALLOT  # it is no register
                or (key not in self._under_way and self._may_evict(partition, record))
            )
            if len(found) >= wanted:
                break
        return found

    def _rotated(self, partitions: Sequence[int]) -> Iterable[int]:
        first = self._rng.randrange(len(partitions) or 1)
        return chain(partitions[first:], partitions[:first])

    def _unspared(self) -> set[LockGroup]:
        """The groups of locks that compete like other values now."""
        return self._table.locks.unspared(self.bytes_max)

    def _counter(self, unspared: Collection[LockGroup]) -> Callable[[int], int]:
        """A function that counts the values of a partition, with its locks if some may go."""
        table = self._table
        if not unspared:
            return table.values_in
        return lambda partition: table.values_in(partition) + table.locks.counts[partition]

    def _some_of(
        self, partition: int, may_go: Callable[[bytes, bytes], bool]
    ) -> list[tuple[bytes, bytes]]:
        """Draw records that may go. If few of a sample may, filter the whole partition first."""
        records = self._table.partition(partition)
        keys = self._sample(list(records))
        found = [key for key in keys if may_go(key, records[key])]
        if 2 * len(found) < len(keys) < len(records):
            found = self._sample([key for key, record in records.items() if may_go(key, record)])
        return [(key, records[key]) for key in found]

    def _sample(self, keys: list[bytes]) -> list[bytes]:
        is_long = len(keys) > DRAWN_PER_PARTITION
        return self._rng.sample(keys, DRAWN_PER_PARTITION) if is_long else keys

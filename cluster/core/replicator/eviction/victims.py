"""Selects the records to evict, and builds their eviction markers.

Records are sampled at random, and the least popular are evicted, with ties going to the oldest. A
record written within the last second gets a popularity bonus, because clients have had no time to
use it. Deleted and expired records are never selected, and neither are `reserved_keys` or state
(`storage.protection`).

Registers may have to wait, because concurrent evictions are limited, and small registers are
evicted only while their markers have room (`eviction.registers`). Meanwhile **the more popular half
of the memory is kept**, so that a flood of unread registers does not push out the values that
clients read. New registers wait instead. Other writes must not wait for markers, so popular values
are still evicted if that is needed to keep the node below `MemoryLimit.high_max`.

**An eviction marker** is a record without a value that expires immediately. For an ordinary record,
the marker's stamp has the same clock reading, and a boot id that is `EVICTED_ABOVE` higher. A write
with a later reading therefore always wins, regardless of arrival order, even if this node has not
received it yet: only the sampled record is evicted. If the marker used the next reading, it could
tie with the next write in a burst, and the boot ids would decide. Renewals of the same write have
lower stamps than the marker, and are evicted with it. A register is evicted by a separate step
(`eviction.registers`).
"""

import random
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import accumulate, chain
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
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable
from cluster.core.types import COUNTER_BITS

DRAWN_PER_VICTIM: Final = 8
"""Sample size per victim."""

DRAWN_FOR_SIZE: Final = 64
DRAWN_FOR_MEDIAN: Final = 128
"""Sample sizes for estimating the mean value size and the median popularity."""

FRESH_MS: Final = 1_000
FRESH_USES: Final = 3
"""For its first `FRESH_MS`, a record's popularity is raised by `FRESH_USES`."""

CHOICES_PER_COUNT: Final = 64
"""The values are recounted only once per this many selections, as that visits every partition."""

DRAWN_PER_PARTITION: Final = 16
"""Maximum records sampled per partition."""

PARTITIONS_MAX: Final = 64
LOOKED_MAX: Final = 2_000
"""A sample ends after this many partitions and this many examined records (2 ms). One of the two
limits is enough once the sample is large enough for one victim.
"""


def eviction_marker(record: bytes, wall_ms: int) -> bytes:
    """Return the eviction marker for an ordinary record. It never replaces a later write."""
    return rec.absent(above(record, EVICTED_ABOVE), wall_ms)


class VictimSampler:
    """Samples one table for records to evict."""

    def __init__(
        self,
        table: RecordTable,
        popularity: Popularity,
        rng: random.Random,
        may_evict: Callable[[int, bytes], bool],
        under_way: Collection[bytes],
    ) -> None:
        """Set up the sampler.

        Args:
            table: the local records.
            popularity: estimates how often each key is used.
            rng: selects partitions and keys.
            may_evict: given a partition and a register's record, returns whether it is evictable.
            under_way: the keys of the registers that are being evicted.
        """
        self._table: Final = table
        self._popularity: Final = popularity
        self._rng: Final = rng
        self._may_evict: Final = may_evict
        self._under_way: Final = under_way
        self._choices = 0
        self._capacity = 0

    def victims(
        self,
        partitions: Sequence[int],
        most: int,
        wall_ms: int,
        popular_bytes_max: int | None = None,
    ) -> list[tuple[bytes, bytes]]:
        """Select the records to evict, least popular first.

        Args:
            partitions: the partitions to sample.
            most: the maximum number of victims. There are fewer if the sample is small.
            wall_ms: the wall clock.
            popular_bytes_max: roughly how much of the more popular half of the memory may be
                evicted, or None for no limit.

        Returns:
            (key, record) pairs.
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
        if len(self._under_way) >= UNDER_WAY_MAX:  # no more registers can be evicted for now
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
        """Return a record's popularity, with a bonus if its clock reading is `fresh` or later."""
        return self._popularity.of(key) + (FRESH_USES if reading_of(record) >= fresh else 0)

    def _median_rank(
        self, partitions: Sequence[int], rank_of: Callable[[bytes, bytes], int]
    ) -> int:
        """Estimate the median rank in the given partitions, weighted by memory use.

        At least one of the partitions must hold a value.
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
        """Sample a partition's records, each with the amount of memory that it represents.

        The markers and ballots of registers are weighted by how much they count towards the limit.
        Other markers have no weight, nor do values that are never evicted: next to many unread
        locks, every other value would count as popular.
        """
        table = self._table
        ballots = dict(table.retired_registers.in_partition(partition))
        held = table.partition(partition)
        keys = self._sample([*held, *ballots])
        scale = table.size_of(partition) / len(keys)
        marker_share = table.counted_marker_bytes / max(table.marker_bytes, 1)
        for key in keys:
            record = held.get(key) or rec.tombstone(ballots[key])
            if self._may_go(key, record):
                share = 1.0
            elif key.startswith(PREFIX) or record[rec.FLAGS_AT] & rec.ENCODING_MASK:
                share = 0.0
            else:
                share = marker_share if record >= LOWEST_BALLOT else 0.0
            yield key, record, scale * share * (RECORD_OVERHEAD_BYTES + len(key) + len(record))

    def value_bytes(self, partitions: Sequence[int]) -> float:
        """Estimate the total size of the evictable values in the given partitions."""
        drawn = self.some(partitions, DRAWN_FOR_SIZE)
        if not drawn:
            return 0.0
        size = sum(len(key) + len(record) for key, record in drawn.items())
        mean_bytes = RECORD_OVERHEAD_BYTES + size / len(drawn)
        return mean_bytes * sum(map(self._table.values_in, partitions))

    def some(self, partitions: Sequence[int], wanted: int) -> dict[bytes, bytes]:
        """Sample evictable records from consecutive partitions, starting at a random one.

        Args:
            partitions: the partitions to sample, each at most once.
            wanted: the approximate sample size. It is smaller if the partitions are sparse.
        """
        found: dict[bytes, bytes] = {}
        looked = 0
        filled = filter(self._table.values_in, self._rotated(partitions))
        for count, partition in enumerate(filled, 1):
            looked += self._draw(partition, found)
            is_wide, is_long = count >= PARTITIONS_MAX, looked > LOOKED_MAX
            enough = DRAWN_PER_VICTIM if is_wide or is_long else wanted
            if len(found) >= enough or (is_wide and is_long):
                break
        return found

    def _rotated(self, partitions: Sequence[int]) -> Iterable[int]:
        first = self._rng.randrange(len(partitions) or 1)
        return chain(partitions[first:], partitions[:first])

    def _draw(self, partition: int, found: dict[bytes, bytes]) -> int:
        """Add a sample of a partition's evictable records, and return how many were examined.

        If they are rare, the partition is filtered before it is sampled.
        """
        records = self._table.partition(partition)
        keys = list(records)
        if 2 * self._table.values_in(partition) >= len(keys):
            keys = self._sample(keys)
        for key in self._sample([key for key in keys if self._may_go(key, records[key])]):
            record = records[key]
            if record < LOWEST_BALLOT or (  # an ordinary record
                key not in self._under_way and self._may_evict(partition, record)
            ):
                found[key] = record
        return len(keys)

    def _may_go(self, key: bytes, record: bytes) -> bool:
        """Return whether a record has a value that is cache."""
        if not record[rec.FLAGS_AT] & rec.ENCODING_MASK or key.startswith(PREFIX):
            return False
        return record < LOWEST_BALLOT or not self._table.must_keep(key, record)

    def _sample(self, keys: list[bytes]) -> list[bytes]:
        is_long = len(keys) > DRAWN_PER_PARTITION
        return self._rng.sample(keys, DRAWN_PER_PARTITION) if is_long else keys

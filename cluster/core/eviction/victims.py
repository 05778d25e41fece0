"""Victims: the choice of the records to evict, and the markers that evict them.

Records are drawn at random, and the least popular of them are evicted; among equally popular ones,
the oldest. A record written within the last second counts as used some times more, since clients
had no time to use it yet. Deleted and expired records are left alone.

So are reserved keys (`reserved_keys`), and leases (`record.is_lease`): a lock that was evicted
would have two holders. Other registers that expire may be locks of an application's own making, if
they expire soon or hold a few bytes, as after `SET NX PX` of a Redis client. They are evicted only
if no other record is found.

**An eviction marker** is a record without a value that expires now. For an ordinary record, the
marker's stamp has the same clock reading, and a boot id that is `EVICTED_ABOVE` higher. So a write
with a later reading always wins, in whatever order the two arrive, even if this node has not
received it yet: only the record that was drawn is evicted. With the next reading, the marker could
tie with the next write of a burst, and the boot ids would decide between the two. Records that gave
the same write another expiry have lower stamps than the marker, and are evicted with it. A register
is evicted by a step of its own (`eviction.registers`).
"""

import random
from collections.abc import Callable, Container, Mapping, Sequence
from typing import Final

from cluster.core.reserved_keys import PREFIX, any_reserved
from cluster.core.storage import record as rec
from cluster.core.storage.clock import EVICTED_ABOVE, READING_BYTES, above, is_ballot, reading_of
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS

DRAWN_PER_VICTIM: Final = 8
"""Records that are drawn for each victim."""

FRESH_MS: Final = 1_000
FRESH_USES: Final = 3
"""A record is new for this long, and counts as used this many times more meanwhile."""

SOON_MS: Final = 60_000
"""Registers that expire within this time are evicted only if no other record is found."""
TOKEN_BYTES_MAX: Final = 128
"""So are those that expire later, if their value is up to this many `bytes`."""

DRAWS_MAX: Final = 3
"""Most draws for one choice: if there are few records, another draw may find one that is not
new."""

CHOICES_PER_COUNT: Final = 64
"""The values that fit are counted once in so many choices, since that visits every partition."""

DRAWN_PER_PARTITION: Final = 16
PARTITIONS_MAX: Final = 64
"""Most records drawn from one partition, and most partitions in one draw."""


def eviction_marker(record: bytes, wall_ms: int) -> bytes:
    """The eviction marker for an ordinary record; it replaces no newer record."""
    return rec.absent(above(record, EVICTED_ABOVE), wall_ms)


def _may_be_lock(record: bytes, wall_ms: int) -> bool:
    if not is_ballot(record) or not (expiry_ms := rec.expiry_of(record)):
        return False
    value_bytes = len(record) - rec.HEADER_BYTES - rec.EXPIRY_BYTES
    is_bytes = record[rec.FLAGS_AT] & rec.ENCODING_MASK == rec.BYTES
    return expiry_ms <= wall_ms + SOON_MS or (is_bytes and value_bytes <= TOKEN_BYTES_MAX)


def _keys_of_values(records: Mapping[bytes, bytes]) -> list[bytes]:
    """The keys that have a value and are not reserved."""
    keys = [key for key, record in records.items() if record[rec.FLAGS_AT] & rec.ENCODING_MASK]
    return [key for key in keys if not key.startswith(PREFIX)]


class VictimSampler:
    """Draws the records to evict from one table."""

    def __init__(
        self,
        table: RecordTable,
        popularity: Popularity,
        rng: random.Random,
        may_evict: Callable[[int, bytes], bool],
        under_way: Container[bytes],
    ) -> None:
        """Draw from this table.

        Args:
            table: holds the records.
            popularity: of the keys.
            rng: draws partitions and keys.
            may_evict: whether a register of a partition may be evicted now.
            under_way: keys of registers whose eviction is under way.
        """
        self._table: Final = table
        self._popularity: Final = popularity
        self._rng: Final = rng
        self._may_evict: Final = may_evict
        self._under_way: Final = under_way
        self._choices = 0

    def victims(
        self, partitions: Sequence[int], most: int, wall_ms: int
    ) -> list[tuple[bytes, bytes]]:
        """Choose the records to evict, the least popular first.

        Args:
            partitions: to draw from.
            most: how many at most; there are fewer if few records are found.
            wall_ms: the wall clock.

        Returns:
            Keys and their records.
        """
        if self._choices % CHOICES_PER_COUNT == 0:
            table = self._table
            self._popularity.age_for(len(table) - table.tombstones - table.gone)
        self._choices += 1
        self._popularity.count_noted()
        fresh = (max(wall_ms - FRESH_MS, 0) << COUNTER_BITS).to_bytes(READING_BYTES, "big")
        drawn: dict[bytes, bytes] = {}
        wanted = most * DRAWN_PER_VICTIM
        for _ in range(DRAWS_MAX):
            drawn |= self.some(partitions, wanted)
            if len(drawn) >= wanted or any(reading_of(each) < fresh for each in drawn.values()):
                break
        others = {key: each for key, each in drawn.items() if not _may_be_lock(each, wall_ms)}
        found = others or drawn
        rank = {
            key: self._popularity.of(key) + (FRESH_USES if reading_of(record) >= fresh else 0)
            for key, record in found.items()
        }
        worst = sorted(
            found.items(), key=lambda each: (rank[each[0]], reading_of(each[1]), each[1])
        )
        return worst[: min(most, -(-len(found) // DRAWN_PER_VICTIM))]

    def some(self, partitions: Sequence[int], wanted: int) -> dict[bytes, bytes]:
        """Draw records that have a value and may be evicted, from random partitions.

        Args:
            partitions: to draw from, each once at most.
            wanted: about how many; there are fewer if most of the drawn partitions hold few.
        """
        rng, under_way = self._rng, self._under_way
        found: dict[bytes, bytes] = {}
        for partition in rng.sample(partitions, min(PARTITIONS_MAX, len(partitions))):
            records = self._table.partition(partition)
            keys = self._some_of(list(records))
            values = sum(1 for key in keys if records[key][rec.FLAGS_AT] & rec.ENCODING_MASK)
            if any_reserved(keys) or 2 * values < len(keys):
                keys = self._some_of(_keys_of_values(records))
            for key in keys:
                record = records[key]
                if not record[rec.FLAGS_AT] & rec.ENCODING_MASK:
                    continue
                if is_ballot(record) and (
                    key in under_way
                    or rec.is_lease(record)
                    or not self._may_evict(partition, record)
                ):
                    continue
                found[key] = record
            if len(found) >= wanted:
                break
        return found

    def _some_of(self, keys: list[bytes]) -> list[bytes]:
        is_long = len(keys) > DRAWN_PER_PARTITION
        return self._rng.sample(keys, DRAWN_PER_PARTITION) if is_long else keys

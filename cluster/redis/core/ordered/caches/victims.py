"""Counts the uses of a cache's keys at its leader, and selects the least popular ones.

The rows of keys are sorted by digest, so neighbours are a random sample. Each sample continues
where the last one has ended. The counts are only in the leader's memory, so reads need no commit.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.log.changes import UncommittedChanges
from cluster.core.log.table import RowTable
from cluster.core.storage.memory.limit import COUNTERS_MAX, COUNTERS_MIN
from cluster.core.storage.memory.popularity import NOTED_MAX, Popularity
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.layout import KEY
from cluster.redis.core.ordered.rows import Rows

VICTIMS_MAX: Final = 64
KEYS_PER_VICTIM: Final = 8
SAMPLE_KEYS_MIN: Final = 32
COUNTERS_PER_KEY: Final = 4
"""Keys that are not in the cache are counted, too."""
AGEING_KEYS: Final = 2
"""Every use is counted here, so the counts age as in a cache with so many times the keys."""

_END: Final = layout.after(KEY)


class CacheRows(Rows):
    """Rows that count each lookup of a key. Other databases thus pay nothing for counting."""

    is_cache = True

    def __init__(self, table: RowTable, uncommitted: UncommittedChanges | None = None) -> None:
        super().__init__(table, uncommitted)
        self._popularity: Final = Popularity(COUNTERS_MIN)
        self._used: Final[list[bytes]] = []
        """The row keys that were looked up since the last `count_uses`."""
        self._uses, self._next = 0, KEY

    def get(self, key: bytes) -> bytes | None:
        """See `Rows`."""
        if key.startswith(KEY):
            self._note((key,))
        return super().get(key)

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """See `Rows`. The rows are all of one kind."""
        if keys and keys[0].startswith(KEY):
            self._note(keys)
        return super().get_many(keys)

    def _note(self, keys: Sequence[bytes]) -> None:
        if len(self._used) >= NOTED_MAX:
            self.count_uses()
        self._used.extend(keys)

    def count_uses(self) -> None:
        """Count the lookups so far. Until then, their keys are the last to be selected."""
        popularity = self._popularity
        self._uses += len(self._used)
        if self._uses >= NOTED_MAX:
            self._uses, keys = 0, key_count(self.table)
            popularity.grow(min(COUNTERS_PER_KEY * keys, COUNTERS_MAX))
            popularity.age_for(AGEING_KEYS * keys)
            popularity.risen.clear()
        popularity.check_evictions(self._used, is_stored=lambda _: False)
        popularity.count(self._used)
        self._used.clear()

    def victims(self, count_max: int) -> dict[bytes, bytes]:
        """Return the rows of at least one unpopular key, by row key. There must be a key."""
        keys, count = key_count(self.table), min(count_max, VICTIMS_MAX)
        sample = self._sample(min(max(count * KEYS_PER_VICTIM, SAMPLE_KEYS_MIN), keys))
        are_in_use = map({*self._used}.__contains__, sample)
        ranked = sorted(zip(are_in_use, self._popularity.of_many([*sample]), sample, strict=True))
        victims = [key for _, _, key in ranked[: min(count, len(ranked) // KEYS_PER_VICTIM or 1)]]
        for victim, (_, _, survivor) in zip(victims, ranked[len(ranked) * 3 // 4 :], strict=False):
            self._popularity.watch_eviction(victim, survivor, keys)
        return {key: sample[key] for key in victims}

    def _sample(self, count: int) -> dict[bytes, bytes]:
        """Return the rows of so many keys. After the last key, it begins with the first again."""
        sample = dict[bytes, bytes]()
        while len(sample) < count:
            keys, rows = self.table.block(self._next, _END, count - len(sample))
            self._next = keys[-1] + b"\0" if keys else KEY
            sample.update(zip(keys, rows, strict=True))
        return sample


def key_count(table: RowTable) -> int:
    """Return the number of keys in a database."""
    return int.from_bytes(table.get(layout.KEY_COUNT) or b"")


def has_garbage(table: RowTable) -> bool:
    """Whether the members of a deleted collection are still in a database."""
    return bool(table.block(layout.GARBAGE, layout.after(layout.GARBAGE), 1)[0])


def can_shrink(table: RowTable) -> bool:
    """Whether a database has keys or garbage."""
    return bool(key_count(table)) or has_garbage(table)

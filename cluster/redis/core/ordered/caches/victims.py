"""Counts the uses of a cache's keys at its leader, and selects the least popular ones.

The rows of keys are sorted by digest, so neighbours are a random sample. Each sample continues
where the last one has ended. The counts are only in the leader's memory, so reads need no commit.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.core.log.changes import UncommittedChanges
from cluster.core.log.table import RowTable
from cluster.core.storage.memory.limit import COUNTERS_MAX, COUNTERS_MIN
from cluster.core.storage.memory.popularity import NOTED_MAX, Popularity
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.layout import KEY
from cluster.redis.core.ordered.rows import Rows

SAMPLE_KEYS: Final = 128
KEYS_PER_VICTIM: Final = 8
COUNTERS_PER_KEY: Final = 2
"""Keys that are not in the cache are counted, too."""

_END: Final = layout.after(KEY)


class CacheRows(Rows):
    """Rows that count each lookup of a key. Other databases thus pay nothing for counting."""

    def __init__(self, table: RowTable, uncommitted: UncommittedChanges | None = None) -> None:
        super().__init__(table, uncommitted)
        self._popularity: Final = Popularity(COUNTERS_MIN)
        self._used: Final[list[bytes]] = []
        """The row keys that were looked up since the last `count_uses`."""
        self._next = KEY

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
        if len(popularity.noted) + len(self._used) >= NOTED_MAX:
            keys = key_count(self.table)
            popularity.grow(min(COUNTERS_PER_KEY * keys, COUNTERS_MAX))
            popularity.age_for(keys)
            popularity.risen.clear()
        popularity.check_evictions(self._used, is_stored=lambda _: False)
        popularity.note(self._used)
        self._used.clear()

    def victims(self) -> Iterator[bytes]:
        """Yield the rows of unpopular keys until none is left. The caller deletes each of them."""
        popularity, used = self._popularity, {*self._used}
        popularity.count_noted()
        while keys := key_count(self.table):
            sample = self._sample(min(keys, SAMPLE_KEYS))
            ranks = zip(map(used.__contains__, sample), popularity.of_many(sample), strict=True)
            ranked = sorted(zip(ranks, sample, strict=True))
            survivor_at = len(ranked) * 3 // 4
            for at, (_, key) in enumerate(ranked[: len(ranked) // KEYS_PER_VICTIM or 1]):
                if row := self.table.get(key):  # it may have expired meanwhile
                    popularity.watch_eviction(key, ranked[survivor_at + at][1], keys)
                    yield row

    def _sample(self, count: int) -> list[bytes]:
        """Return so many row keys. After the last key, it begins with the first again."""
        sample = list[bytes]()
        while len(sample) < count:
            keys, _ = self.table.block(self._next, _END, count - len(sample))
            self._next = keys[-1] + b"\0" if keys else KEY
            sample += keys
        return sample


def key_count(table: RowTable) -> int:
    """Return the number of keys in a database."""
    return int.from_bytes(table.get(layout.KEY_COUNT) or b"")


def can_shrink(table: RowTable) -> bool:
    """Whether a database has keys, or the garbage of deleted ones."""
    return bool(key_count(table) or table.block(layout.GARBAGE, layout.after(layout.GARBAGE), 1)[0])

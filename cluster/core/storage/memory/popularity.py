"""Estimates how often keys are used, with a count-min sketch whose counters age.

A key's hash selects one counter in each of two rows. Its popularity is the smaller of the two,
since collisions can only inflate a counter. Only a key's smallest counters are incremented
(conservative update). All counters are halved whenever the counted uses reach `USES_PER_KEY` times
the number of keys that fit, so that keys that were popular long ago are forgotten. This follows
TinyLFU (Einziger, Friedman, Manes, "TinyLFU: A Highly Efficient Cache Admission Policy", ACM
Transactions on Storage 13, 2017), with two differences:

* **Uses are buffered and counted later.** Recording a batch of keys just extends a list. When the
  list is full, one in `SAMPLED` of its keys is counted, since only relative counts matter.
* **Ageing is incremental.** A few counters are halved whenever keys are counted. Halving all at
  once would block the event loop if the table is large. Ageing speeds up when evictions show that
  the counts are outdated (`regret`).

Each owner sees only some of a key's uses. Whenever a key's count reaches a power of two, the key
has **risen** and is reported to the other owners. With ageing, a popular key rises repeatedly.

The sketch takes one byte per counter. It uses no clock and no randomness, and makes
no eviction decisions.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final

from cluster.core.messages.popularity import PopularKeys
from cluster.core.ring.ring import RingView
from cluster.core.storage.memory.regret import Regret
from cluster.core.types import NodeId, hash_of

NOTED_MAX: Final = 1024
"""The number of uses buffered before they are counted. Counting them takes about 0.1 ms."""

SAMPLED: Final = 3
"""One use in this many is counted."""

RISEN_MAX: Final = 10_000
"""The maximum number of unreported risen keys. Further keys are reported when they rise again."""

_COUNT_MAX: Final = 255
_STEPS: Final = frozenset(1 << bits for bits in range(1, 8))
"""The counts at which a key has risen. 1 is excluded, because the write alone may cause it."""
_HALVES: Final = bytes(count >> 1 for count in range(_COUNT_MAX + 1))
_ROW_SHIFT: Final = 32

USES_PER_KEY: Final = 8
"""Every counter is halved once per this many counted uses, times the number of keys that fit."""

PACE_MAX: Final = 1024
"""The maximum ageing pace, at which counting `NOTED_MAX` uses takes 0.05 ms longer."""

WATCHED_COUNT_MIN: Final = 4
"""Less popular survivors are not watched: a new key soon matches them without faster ageing."""

OUTDATED_HALVINGS: Final = 3
OUTDATED_SLICE: Final = 1 << 16
"""How many extra times outdated counters are halved, and how many are halved per step."""


class Popularity:
    """A count-min sketch of how often keys are used; see the module docstring."""

    __slots__ = (
        "_aged_to",
        "_first",
        "_mask",
        "_offset",
        "_outdated",
        "_owed",
        "_pace",
        "_second",
        "noted",
        "regret",
        "risen",
    )

    def __init__(self, counters: int) -> None:
        """Create the counters.

        Args:
            counters: the number of counters per row, a power of two close to the number of keys.
        """
        assert counters > 0, "a sketch has counters"
        assert counters & (counters - 1) == 0, "the number of counters is a power of two"
        self._first = bytearray(counters)
        self._second = bytearray(counters)
        self._mask = counters - 1
        self._aged_to = 0
        self._owed = 0
        """Ageing work carried over to the next call. `USES_PER_KEY` units halve one counter."""
        self._pace = 1
        """The number of counters per row, divided by the number of keys that fit."""
        self._offset = 0
        self._outdated = 0
        """The number of counters to halve in addition to the regular ageing."""
        self.regret: Final = Regret()
        self.noted: list[bytes] = []
        """The buffer of used keys that have not been counted yet."""
        self.risen: Final[dict[int, int]] = {}
        """The counts of risen keys that have not been reported yet, by key hash."""

    def age_for(self, keys: int) -> None:
        """Set the ageing pace for a cache that is full when it holds `keys` keys.

        With large values, far fewer keys fit than there are counters. At the default pace, old keys
        would keep their counts for so long that new keys would always be evicted first.
        """
        self._pace = min(max(len(self._first) >> keys.bit_length(), 1), PACE_MAX)

    def grow(self, counters: int) -> None:
        """Double the rows until they have so many counters. All keys keep their popularity."""
        while len(self._first) < counters:
            self._first *= 2
            self._second *= 2
        self._mask = len(self._first) - 1

    def note(self, keys: Sequence[bytes]) -> None:
        """Record one use of each key."""
        noted = self.noted
        noted.extend(keys)
        if len(noted) >= NOTED_MAX:
            self.count_noted()

    def watch_eviction(self, victim: bytes, survivor: bytes, capacity: int) -> None:
        """Offer an eviction decision to `regret`, if the surviving key has a high count."""
        if self.of(survivor) >= WATCHED_COUNT_MIN:
            self.regret.watch(victim, survivor, capacity)

    def check_evictions(self, reads: Sequence[bytes], is_stored: Callable[[bytes], bool]) -> None:
        """Age faster if these reads show that the wrong keys are being evicted."""
        if self.regret.judge(reads, is_stored):
            self._outdated = OUTDATED_HALVINGS * len(self._first)

    def count_noted(self) -> None:
        """Count a sample of the buffered keys.

        The starting offset rotates, so that keys used in a repeating cycle are all counted
        eventually.
        """
        noted, self.noted = self.noted, []
        self._offset = (self._offset + 1) % SAMPLED
        self.count(noted[self._offset :: SAMPLED])

    def of(self, key: bytes) -> int:
        """Return a key's relative popularity, from 0 to 255."""
        hashed = hash_of(key)
        mask = self._mask
        first = self._first[hashed & mask]
        second = self._second[(hashed >> _ROW_SHIFT) & mask]
        return min(first, second)

    def of_many(self, keys: Sequence[bytes]) -> Iterator[int]:
        """Like `of` for each key, but several times faster."""
        hashes, masked = [*map(hash_of, keys)], self._mask.__and__
        firsts = map(self._first.__getitem__, map(masked, hashes))
        seconds = map(self._second.__getitem__, map(masked, map(_ROW_SHIFT.__rrshift__, hashes)))
        return map(min, firsts, seconds, strict=True)

    def take_risen(self, most: int) -> dict[int, int]:
        """Count the buffered uses, then pop the counts of up to `most` risen keys, by hash."""
        self.count_noted()
        return {each: self.risen.pop(each) for each in list(islice(self.risen, most))}

    def learn(self, hashes: Iterable[int], uses: bytes) -> None:
        """Raise keys to the popularity that they have at another node.

        Args:
            hashes: the key hashes.
            uses: one count byte per key. If it is shorter, the remaining keys are ignored.
        """
        mask = self._mask
        for hashed, count in zip(hashes, uses, strict=False):
            for row, at in ((self._first, hashed), (self._second, hashed >> _ROW_SHIFT)):
                row[at & mask] = max(row[at & mask], count)

    def count(self, keys: Sequence[bytes]) -> None:
        """Count one use of each key now, without sampling."""
        mask, row_1, row_2 = self._mask, self._first, self._second
        for hashed in map(hash_of, keys):
            at_1, at_2 = hashed & mask, (hashed >> _ROW_SHIFT) & mask
            first, second = row_1[at_1], row_2[at_2]
            count = (first if first < second else second) + 1  # noqa: FURB136 - min() is slower
            if count > _COUNT_MAX:
                continue
            if first < count:
                row_1[at_1] = count
            if second < count:
                row_2[at_2] = count
            if count in _STEPS and len(self.risen) < RISEN_MAX:
                self.risen[hashed] = count
        self._age(len(keys))

    def _age(self, uses: int) -> None:
        """Halve as many counters as these uses require, beginning where the last call ended."""
        self._owed += uses * self._pace
        due, self._owed = divmod(self._owed, USES_PER_KEY)
        extra = min(self._outdated, OUTDATED_SLICE, len(self._first))
        self._outdated -= extra
        due = min(due + extra, len(self._first))
        start = self._aged_to
        end = self._aged_to + due
        self._aged_to = end & self._mask
        for row in (self._first, self._second):
            row[start:end] = row[start:end].translate(_HALVES)
            if end > len(row):
                row[: end - len(row)] = row[: end - len(row)].translate(_HALVES)


def reports_for(view: RingView, risen: Mapping[int, int]) -> dict[NodeId, PopularKeys]:
    """Return a report for each owner of the risen keys, given their counts by key hash."""
    hashes: dict[NodeId, list[int]] = {}
    for hashed in risen:
        for owner in view.rows[hashed >> view.shift]:
            hashes.setdefault(owner, []).append(hashed)
    return {
        owner: PopularKeys(some, bytes(risen[each] for each in some))
        for owner, some in hashes.items()
    }

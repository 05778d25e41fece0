"""Counts approximately how often keys are used: a count-min sketch with ageing.

A key has one counter in each of two rows, found by its hash. Its popularity is the smallest of
them, since other keys may share a counter and can only make it larger. Only the smallest counters
of a key are raised (conservative update). Counters age: all are halved once per `USES_PER_KEY`
counted uses for each key that fits, so that keys that were popular long ago are forgotten. The
theory is TinyLFU's (Einziger, Friedman, Manes, "TinyLFU: A Highly Efficient Cache Admission
Policy", ACM Transactions on Storage 13, 2017), with two differences:

* **Uses are noted first and counted later.** Noting a batch of keys extends a list. When the list
  is long, one in `SAMPLED` of its keys is counted, since popularity is a matter of proportions.
* **Ageing is incremental.** A few counters are halved whenever keys are counted. Halving all at
  once would block the event loop if the table is large. It speeds up when evictions show that the
  counts are outdated (`regret`).

Other owners see other uses of a key. So a key is noted as **risen** whenever its count reaches a
power of two, and they are told. Ageing lets a key that stays popular rise again and again.

The sketch takes two bytes for each counter of a row, and no memory for each key. It reads no
clock, has no randomness, and decides nothing.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from typing import Final

from cluster.core.messages.popularity import PopularKeys
from cluster.core.ring.ring import RingView
from cluster.core.storage.memory.regret import Regret
from cluster.core.types import NodeId, hash_of

NOTED_MAX: Final = 1024
"""Uses that are noted before they are counted; counting them takes about 0.1 ms."""

SAMPLED: Final = 3
"""One use in this many is counted."""

RISEN_MAX: Final = 10_000
"""Most risen keys that wait for their report. Further ones wait until they rise again."""

_COUNT_MAX: Final = 255
_STEPS: Final = frozenset(1 << bits for bits in range(1, 8))
"""The counts at which a key has risen. A count of 1 may come from its write alone."""
_HALVES: Final = bytes(count >> 1 for count in range(_COUNT_MAX + 1))
_ROW_SHIFT: Final = 32

USES_PER_KEY: Final = 8
"""Every counter is halved once per this many counted uses for each key that fits."""

PACE_MAX: Final = 1024
"""Most counters that are halved for one key; then `NOTED_MAX` uses take 0.05 ms more."""

WATCHED_COUNT_MIN: Final = 4
"""A new key soon reaches a lower count, so faster ageing would not help it."""

OUTDATED_HALVINGS: Final = 3
OUTDATED_SLICE: Final = 1 << 16
"""How often outdated counters are halved, and how many of them in one step."""


class Popularity:
    """A count-min sketch of how often keys are used; see the module."""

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
            counters: number of counters in each row; a power of two, about as many as there are
                keys.
        """
        assert counters > 0, "a sketch has counters"
        assert counters & (counters - 1) == 0, "the number of counters is a power of two"
        self._first = bytearray(counters)
        self._second = bytearray(counters)
        self._mask = counters - 1
        self._aged_to = 0
        self._owed = 0
        """Ageing that is left over, in units of which `USES_PER_KEY` halve one counter."""
        self._pace = 1
        """Counters of a row for each key that fits."""
        self._offset = 0
        self._outdated = 0
        """Counters to halve in addition to the regular ageing."""
        self.regret: Final = Regret()
        self.noted: list[bytes] = []
        """Keys that were used and are not counted yet."""
        self.risen: Final[dict[int, int]] = {}
        """The counts of the keys that have risen and are not reported yet, by hash."""

    def age_for(self, keys: int) -> None:
        """Age at the pace for a cache that is full with so many keys.

        If values are large, far fewer keys fit than there are counters. At the pace of the
        counters, old keys would keep their counts for so long that new ones are always evicted.
        """
        self._pace = min(max(len(self._first) >> keys.bit_length(), 1), PACE_MAX)

    def note(self, keys: Sequence[bytes]) -> None:
        """Note one use of each key."""
        noted = self.noted
        noted.extend(keys)
        if len(noted) >= NOTED_MAX:
            self.count_noted()

    def watch_eviction(self, victim: bytes, survivor: bytes, capacity: int) -> None:
        """Offer a decision to `regret`, if the key that stayed has a high count."""
        if self.of(survivor) >= WATCHED_COUNT_MIN:
            self.regret.watch(victim, survivor, capacity)

    def check_evictions(self, reads: Sequence[bytes], is_stored: Callable[[bytes], bool]) -> None:
        """Age faster if these reads show that the wrong keys are being evicted."""
        if self.regret.judge(reads, is_stored):
            self._outdated = OUTDATED_HALVINGS * len(self._first)

    def count_noted(self) -> None:
        """Count a sample of the noted keys.

        Each call begins at another offset, so that keys that are used in turn are all counted in
        time.
        """
        noted, self.noted = self.noted, []
        self._offset = (self._offset + 1) % SAMPLED
        self._count(noted[self._offset :: SAMPLED])

    def of(self, key: bytes) -> int:
        """How popular a key is: 0 to 255, on a scale of this sketch."""
        hashed = hash_of(key)
        mask = self._mask
        first = self._first[hashed & mask]
        second = self._second[(hashed >> _ROW_SHIFT) & mask]
        return min(first, second)

    def take_risen(self, most: int) -> dict[int, int]:
        """Count the noted uses, and take the counts of so many risen keys at most, by hash."""
        self.count_noted()
        return {each: self.risen.pop(each) for each in list(islice(self.risen, most))}

    def learn(self, hashes: Iterable[int], uses: bytes) -> None:
        """Raise keys to the popularity that they have at another node.

        Args:
            hashes: the hashes of the keys.
            uses: one byte for each key; it may be shorter, then nothing is known of the last keys.
        """
        mask = self._mask
        for hashed, count in zip(hashes, uses, strict=False):
            for row, at in ((self._first, hashed), (self._second, hashed >> _ROW_SHIFT)):
                row[at & mask] = max(row[at & mask], count)

    def _count(self, keys: Sequence[bytes]) -> None:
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
    """Return a report for each owner of these keys, which are given as counts by hash."""
    hashes: dict[NodeId, list[int]] = {}
    for hashed in risen:
        for owner in view.rows[hashed >> view.shift]:
            hashes.setdefault(owner, []).append(hashed)
    return {
        owner: PopularKeys(some, bytes(risen[each] for each in some))
        for owner, some in hashes.items()
    }

"""Hashes, sets and sorted sets in rows: `Named` and `Scores` of `redis.core.commands.interface`."""

import random
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from itertools import groupby, islice
from math import inf
from operator import indexOf
from typing import Final, Generic, TypeVar

from cluster.redis.core.commands.answers import without_negative_zero
from cluster.redis.core.commands.packed import Ranked
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.collection import RowCollection
from cluster.redis.core.ordered.commands.layout import (
    BY_NAME,
    BY_SCORE,
    SHORT_BYTES,
    after,
    digest_of,
)

ONE_PAGE_MAX: Final = 128
"""A scan returns a collection of up to this many members at once, as in Redis."""
NEAR_END: Final = 50
"""Places up to this far from an end of a sorted set are found by walking."""
FAIR_MAX: Final = 32
SPARE_CANDIDATES: Final = 15
"""Up to `FAIR_MAX` members, all have the same chance to be picked. Beyond that, picks are among
neighbours: the more they are, the less do the gaps between digests matter."""

_V = TypeVar("_V")
_D = TypeVar("_D")
_SCORE_END: Final = len(BY_SCORE) + layout.DOUBLE.size


class _RowNames(RowCollection, ABC, Generic[_V]):
    """Names with values, in the order of their digests."""

    @abstractmethod
    def _encoded(self, value: _V) -> bytes: ...

    @abstractmethod
    def _decoded(self, data: bytes) -> _V: ...

    def __iter__(self) -> Iterator[bytes]:
        return (name for name, _ in self.items())

    def __contains__(self, name: object, /) -> bool:
        return isinstance(name, bytes) and self._find(digest_of(name)) is not None

    def __getitem__(self, name: bytes, /) -> _V:
        item = self._find(digest_of(name))
        if item is None:
            raise KeyError(name)
        return item[1]

    def __setitem__(self, name: bytes, value: _V, /) -> None:
        digest, data = digest_of(name), self._encoded(value)
        self._check(name)
        if before := self._find(digest):
            self._unlist(*before)
        else:
            self._length += 1
        self._put(BY_NAME + digest, layout.sized(name) + data)
        self._list(name, value)

    def get(self, name: bytes, /) -> _V | None:
        """The value of a name."""
        item = self._find(digest_of(name))
        return None if item is None else item[1]

    def pop(self, name: bytes, default: _D, /) -> _V | _D:
        """Remove a name."""
        digest = digest_of(name)
        item = self._find(digest)
        if item is None:
            return default
        self._rows.delete(self._prefix + BY_NAME + digest)
        self._unlist(*item)
        self._length -= 1
        return item[1]

    def update(self, pairs: Iterable[tuple[bytes, _V]], /) -> None:
        """Set the values of names."""
        for name, value in pairs:
            self[name] = value

    def copy(self) -> dict[bytes, _V]:
        """All names with their values, as a `dict`."""
        return dict(self.items())

    def items(self) -> Iterator[tuple[bytes, _V]]:
        """All names with their values."""
        return (self._item(row) for _, row in self._scan(BY_NAME, after(BY_NAME)))

    def values(self) -> Iterator[_V]:
        """All values."""
        return (value for _, value in self.items())

    def page(self, cursor: int, count: int) -> tuple[int, Iterable[tuple[bytes, _V]]]:
        """A page of a scan."""
        count = max(count, self._length) if self._length <= ONE_PAGE_MAX else count
        cursor, found = layout.page_of(self._rows, self._prefix + BY_NAME, cursor, count)
        return cursor, map(self._item, found)

    def candidates(self, rng: random.Random, count: int) -> list[bytes]:
        """The names that follow a random digest."""
        digest = rng.randbytes(layout.DIGEST_BYTES)
        found = layout.around(self._rows, self._prefix + BY_NAME, digest)
        wanted = min(self._length, count + SPARE_CANDIDATES) if self._length > FAIR_MAX else None
        return [self._item(row)[0] for row in islice(found, wanted)]

    def _find(self, digest: bytes) -> tuple[bytes, _V] | None:
        row = self._rows.get(self._prefix + BY_NAME + digest) if self._length else None
        return None if row is None else self._item(row)

    def _item(self, row: bytes) -> tuple[bytes, _V]:
        name, end = layout.sized_at(row)
        return name, self._decoded(row[end:])

    def _list(self, name: bytes, value: _V) -> None:
        """Add an item to the index by value, if there is one."""

    def _unlist(self, name: bytes, value: _V) -> None:
        """Remove it from there."""


class RowHash(_RowNames[bytes]):
    """Fields and their values."""

    letter = b"h"
    type_name = "hash"

    def _encoded(self, value: bytes) -> bytes:
        self._check(value)
        return value

    def _decoded(self, data: bytes) -> bytes:
        return data


class RowSet(_RowNames[None]):
    """Members."""

    letter = b"u"
    type_name = "set"

    def _encoded(self, _: None) -> bytes:
        return b""

    def _decoded(self, _: bytes) -> None:
        return None


class RowSortedSet(_RowNames[float]):
    """Members and their scores, with an index by score and name."""

    letter = b"z"
    type_name = "zset"

    def by_score(
        self, min_score: float, max_score: float, *, is_reversed: bool
    ) -> Iterator[Ranked]:
        """The members within a range of scores."""
        start, last = BY_SCORE + layout.sortable(min_score), BY_SCORE + layout.sortable(max_score)
        return self._ranked(start, after(last), is_reversed=is_reversed)

    def count(self, min_score: float, max_score: float) -> int:
        """How many members are within a range of scores."""
        start, last = (
            self._prefix + BY_SCORE + layout.sortable(each) for each in (min_score, max_score)
        )
        return self._rows.count(start, after(last))

    def rank(self, name: bytes, score: float) -> int:
        """The place of a member."""
        before, found = self._from(_entry(name, score))
        return before + indexOf(found, (score, name))

    def part(self, places: range) -> list[Ranked]:
        """The members at these places."""
        index, behind = self._prefix + BY_SCORE, self._length - places.stop
        if behind < min(NEAR_END, places.start):
            found = self.by_score(-inf, inf, is_reversed=True)
            return [*islice(found, behind, behind + len(places))][::-1]
        if places.start > NEAR_END:
            index = self._rows.near(index, after(index), places.start)
        before, found = self._from(index[len(self._prefix) :])
        return [*islice(found, places.start - before, places.stop - before)]

    def _from(self, entry: bytes) -> tuple[int, Iterator[Ranked]]:
        """Return the number of members before an entry of the index, and the members from there on.

        Long names with the same score and beginning as the entry belong to the second part.
        """
        start = entry[: _SCORE_END + SHORT_BYTES]
        before = self._rows.count(self._prefix + BY_SCORE, self._prefix + start)
        return before, self._ranked(start, after(BY_SCORE), is_reversed=False)

    def by_name(self, start: bytes, stop: bytes | None, *, is_reversed: bool) -> Iterator[Ranked]:
        """The members within a range of names; all are read unless they have the same score."""
        ends = (self.by_score(-inf, inf, is_reversed=each) for each in (False, True))
        scores = {score for end in ends for score, _ in islice(end, 1)}
        first = BY_SCORE
        end = after(BY_SCORE)
        if len(scores) == 1:
            score = BY_SCORE + layout.sortable(*scores)
            first = score + start[:SHORT_BYTES]
            if stop is not None:
                end = score + stop if len(stop) < SHORT_BYTES else after(score + stop[:SHORT_BYTES])
        found = self._ranked(first, end, is_reversed=is_reversed)
        return (
            (score, name)
            for score, name in found
            if start <= name and (stop is None or name < stop)
        )

    def size_bytes(self, samples: int) -> int:
        """A member has two rows."""
        return 2 * super().size_bytes(samples)

    def _ranked(self, start: bytes, stop: bytes, *, is_reversed: bool) -> Iterator[Ranked]:
        """Read the index. Long names with the same score and beginning are sorted here."""
        found = self._scan(start, stop, is_reversed=is_reversed)
        entries = (key[len(self._prefix) :] for key, _ in found)
        end = _SCORE_END + SHORT_BYTES
        for head, alike in groupby(entries, lambda entry: entry[:end]):
            score = layout.score_of(head[len(BY_SCORE) : _SCORE_END])
            if len(head) < end:
                yield score, head[_SCORE_END:]
            else:
                rows = [(score, self._name_of(entry[end:])) for entry in alike]
                yield from sorted(rows, reverse=is_reversed)

    def _name_of(self, digest: bytes) -> bytes:
        item = self._find(digest)
        assert item is not None, "the index has only members"
        return item[0]

    def _list(self, name: bytes, value: float) -> None:
        self._put(_entry(name, value), b"")

    def _unlist(self, name: bytes, value: float) -> None:
        self._rows.delete(self._prefix + _entry(name, value))

    def _encoded(self, value: float) -> bytes:
        return layout.DOUBLE.pack(value)

    def _decoded(self, data: bytes) -> float:
        return without_negative_zero(layout.DOUBLE.unpack(data)[0])


def _entry(name: bytes, score: float) -> bytes:
    """What stands for a member in the index."""
    short = name if len(name) < SHORT_BYTES else name[:SHORT_BYTES] + digest_of(name)
    return BY_SCORE + layout.sortable(score) + short

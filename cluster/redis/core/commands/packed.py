"""Collections of Redis as values: lists, hashes, sets and sorted sets.

Each is one record, packed by msgpack, so that clients of the SDK read ordinary lists and dicts:

| type | value |
|---|---|
| list | a list of bytes |
| hash | a dict from bytes to bytes |
| set | a dict from bytes to None |
| sorted set | a dict from bytes to float |

Only these forms are read here; other lists and dicts of the SDK are no collections of Redis. An
empty collection does not exist: its key is deleted. `interface` explains their methods.
"""

import random
from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import compress, repeat
from math import isnan
from operator import eq, itemgetter
from types import NoneType
from typing import Any, Final, Self, TypeAlias

import msgpack

from cluster.core.storage.members import member_count
from cluster.core.storage.record import MSGPACK
from cluster.core.types import CoreError

Ranked: TypeAlias = tuple[float, bytes]
"""Score and member, which is the order of a sorted set."""
_SCORE: Final = itemgetter(0)
_MOVED_MAX: Final = 100


class List(list[bytes]):
    """Elements in their order."""

    __slots__ = ()

    def part(self, places: range) -> list[bytes]:
        """The elements at these places."""
        return self[places.start : places.stop]

    def find(self, element: bytes, compared_max: int, *, is_left: bool) -> Iterator[int]:
        """The distances from one end of the elements that equal this one."""
        elements = self if is_left else reversed(self)
        return compress(range(compared_max), map(eq, elements, repeat(element)))

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Add elements at one end."""
        if is_left:
            self[:0] = elements[::-1]
        else:
            self.extend(elements)

    def take(self, count: int, *, is_left: bool) -> list[bytes]:
        """Remove elements at one end."""
        places = slice(count) if is_left else slice(max(0, len(self) - count), None)
        taken = self[places]
        del self[places]
        return taken if is_left else taken[::-1]

    def trim(self, places: range) -> None:
        """Keep only the elements at these places."""
        del self[places.stop :], self[: places.start]

    def remove_equal(self, element: bytes, count: int) -> int:
        """Remove elements that equal this one."""
        places = [at for at, item in enumerate(self) if item == element]
        if count:
            places = places[:count] if count > 0 else places[count:]
        if gone := set(places):
            self[:] = [item for at, item in enumerate(self) if at not in gone]
        return len(gone)


class _Names[V](dict[bytes, V]):
    __slots__ = ()

    def among(self, names: Iterable[bytes], /) -> Mapping[bytes, V]:  # noqa: ARG002
        """All items: they have been read anyway."""
        return self

    def remove(self, names: Iterable[bytes], /) -> None:
        """Remove names."""
        for name in names:
            self.pop(name, None)

    def page(self, cursor: int, count: int) -> tuple[int, Iterable[tuple[bytes, V]]]:  # noqa: ARG002
        """All items: they have been read anyway."""
        return 0, self.items()

    def candidates(self, rng: random.Random, count: int) -> Self:  # noqa: ARG002
        """All members."""
        return self


class Hash(_Names[bytes]):
    """Fields and their values."""

    __slots__ = ()


class Set(_Names[None]):
    """Members, in the order in which they were added."""

    __slots__ = ()


class SortedSet(_Names[float]):
    """Members and their scores, in no order. Change it only by `update` and `remove`."""

    _order: list[Ranked] | None = None
    """The sorted members, once a command has needed them."""
    _was_scanned = False

    def update(self, pairs: Iterable[tuple[bytes, float]], /) -> None:  # type: ignore[override]
        """Set the scores of members."""
        scores = dict(pairs)
        self._unsort(scores)
        super().update(scores)
        if self._order is not None:
            for name, score in scores.items():
                insort(self._order, (score, name))

    def remove(self, names: Iterable[bytes], /) -> None:
        """Remove members."""
        self._unsort(distinct := dict.fromkeys(names))
        super().remove(distinct)

    def _unsort(self, names: Mapping[bytes, object]) -> None:
        """Take members out of the order. If they are many, it is cheaper to sort again."""
        if self._order is None or len(names) > _MOVED_MAX:
            self._order = None
            return
        for name in names:
            if name in self and not isnan(self[name]):
                del self._order[bisect_left(self._order, (self[name], name))]

    def _rows(self) -> Iterator[Ranked]:
        scores = self.values()  # the SDK can store NaN, which has no place in the order
        return compress(zip(scores, self, strict=True), map(eq, scores, scores))

    def _sorted(self) -> list[Ranked]:
        if self._order is None:
            self._order = sorted(sorted(self._rows(), key=_SCORE))  # floats compare faster
        return self._order

    def _should_scan(self) -> bool:
        """Whether this is the first query, which may be the only one and is not worth sorting."""
        is_first, self._was_scanned = not self._was_scanned, True
        return is_first and self._order is None

    def _places(self, min_score: float, max_score: float) -> slice:
        order = self._sorted()
        return slice(bisect_left(order, (min_score,)), bisect_right(order, max_score, key=_SCORE))

    def by_score(
        self, min_score: float, max_score: float, *, is_reversed: bool, skip: int = 0
    ) -> list[Ranked]:
        """The members within a range of scores."""
        if self._should_scan():
            found = sorted([(s, name) for name, s in self.items() if min_score <= s <= max_score])
        else:
            found = self._sorted()[self._places(min_score, max_score)]
        return found[-1 - skip :: -1] if is_reversed else found[skip:]

    def count(self, min_score: float, max_score: float) -> int:
        """How many members `by_score` would give."""
        if self._should_scan():
            return sum([min_score <= score <= max_score for score in self.values()])
        return len(range(len(self))[self._places(min_score, max_score)])

    def rank(self, name: bytes, score: float) -> int:
        """The place of a member."""
        if self._should_scan():
            return sum(map((score, name).__gt__, zip(self.values(), self, strict=True)))
        return bisect_left(self._sorted(), (score, name))

    def by_name(
        self, start: bytes, stop: bytes | None, *, is_reversed: bool, skip: int = 0
    ) -> list[Ranked]:
        """The members within a range of names."""
        rows = self._rows() if self._should_scan() else self._sorted()
        found = [row for row in rows if start <= row[1] and (stop is None or row[1] < stop)]
        return sorted(found, reverse=is_reversed)[skip:]


Collection: TypeAlias = list[bytes] | Hash | Set | SortedSet

TYPE_NAMES: Final[Mapping[type, str]] = {List: "list", Hash: "hash", Set: "set", SortedSet: "zset"}
"""The answers to TYPE."""

_BY_VALUES: Final[Mapping[type, type[Collection]]] = {bytes: Hash, NoneType: Set, float: SortedSet}
_HEAD: Final = bytes((MSGPACK,))


class NoCollectionError(CoreError):
    """Raised for a value that is no collection of Redis."""


def collection_of(body: bytes) -> Collection:
    """Read a collection.

    Raises:
        NoCollectionError: the value is none.
    """
    data, finished = memoryview(body)[1:], list[Any]()

    def refuse_nested(found: Any, *_: bytes) -> Any:
        if finished:
            raise NoCollectionError("it is nested")  # the rest could take long
        finished.append(found)
        return found

    if not items_in(body):
        raise NoCollectionError("it is empty")
    try:
        _reader(data).skip()  # else msgpack would allocate whatever lengths are announced
        found = msgpack.unpackb(
            data, list_hook=refuse_nested, object_hook=refuse_nested, ext_hook=refuse_nested
        )
    except ValueError, msgpack.OutOfData:
        raise NoCollectionError("it is damaged, or has other values than Redis does") from None
    types = set(map(type, found.values())) if type(found) is dict else None
    # All values of a dict need the same type, so none may remain after this `pop`.
    kind = _BY_VALUES.get(types.pop()) if types else List
    if kind is None or types or set(map(type, found)) != {bytes}:
        raise NoCollectionError("it holds other values than Redis does")
    return kind(found)


def items_in(body: bytes) -> int:
    """How many items a list or dict has, without reading them.

    Raises:
        NoCollectionError: the value is neither.
    """
    count = member_count(body)
    if count is None:
        raise NoCollectionError("it is neither a list nor a dict")
    return count


def _reader(data: memoryview) -> msgpack.Unpacker:
    reader = msgpack.Unpacker(read_size=len(data))
    reader.feed(data)
    return reader


def body_of_collection(collection: Collection) -> bytes:
    """Write a collection, which is not empty."""
    return _HEAD + msgpack.packb(collection)

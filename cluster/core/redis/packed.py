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
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from types import NoneType
from typing import Any, Final, TypeAlias, TypeVar

import msgpack

from cluster.core.storage.record import MSGPACK
from cluster.core.values import CoreError

_V = TypeVar("_V")

Ranked: TypeAlias = tuple[float, bytes]
"""Score and member, which is the order of a sorted set."""


class List(list[bytes]):
    """Elements in their order."""

    __slots__ = ()

    def part(self, places: range) -> list[bytes]:
        """The elements at these places."""
        return self[places.start : places.stop]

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


class _Names(dict[bytes, _V]):
    __slots__ = ()

    def page(self, cursor: int, count: int) -> tuple[int, Iterable[tuple[bytes, _V]]]:  # noqa: ARG002
        """All items: they have been read anyway."""
        return 0, self.items()

    def candidates(self, rng: random.Random, count: int) -> list[bytes]:  # noqa: ARG002
        """All names."""
        return list(self)


class Hash(_Names[bytes]):
    """Fields and their values."""

    __slots__ = ()


class Set(_Names[None]):
    """Members, in the order in which they were added."""

    __slots__ = ()


class SortedSet(_Names[float]):
    """Members and their scores, in no order."""

    __slots__ = ()

    def by_score(self, least: float, most: float, *, is_reversed: bool) -> list[Ranked]:
        """The members within a range of scores."""
        found = [(score, name) for name, score in self.items() if least <= score <= most]
        return sorted(found, reverse=is_reversed)

    def count(self, least: float, most: float) -> int:
        """How many members `by_score` would give."""
        return sum([least <= score <= most for score in self.values()])

    def rank(self, name: bytes, score: float) -> int:
        """The place of a member."""
        return sum(map((score, name).__gt__, zip(self.values(), self, strict=True)))

    def part(self, places: range) -> list[Ranked]:
        """The members at these places."""
        return sorted(zip(self.values(), self, strict=True))[places.start : places.stop]

    def by_name(self, start: bytes, stop: bytes | None, *, is_reversed: bool) -> list[Ranked]:
        """The members within a range of names."""
        names = [name for name in self if start <= name and (stop is None or name < stop)]
        return sorted([(self[name], name) for name in names], reverse=is_reversed)


Collection: TypeAlias = list[bytes] | Hash | Set | SortedSet

TYPE_NAMES: Final[Mapping[type, str]] = {List: "list", Hash: "hash", Set: "set", SortedSet: "zset"}
"""The answers to TYPE."""

_BY_VALUES: Final[Mapping[type, type[Hash | Set | SortedSet]]] = {
    bytes: Hash, NoneType: Set, float: SortedSet,
}  # fmt: skip
_LONG: Final = {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
"""Sizes of the lengths that follow these bytes: of lists, then dicts."""
_MAPS: Final = (0xDE, 0xDF)
_SMALL: Final = range(0x80, 0xA0)
"""First bytes of dicts and lists of up to `_SMALL_MAX` items."""
_SMALL_LISTS: Final = 0x90
_SMALL_MAX: Final = 15
_HEAD: Final = bytes((MSGPACK,))


class NoCollectionError(CoreError):
    """Raised for a value that is no collection of Redis."""


def collection_of(body: bytes) -> Collection:
    """Read a collection.

    Raises:
        NoCollectionError: the value is none.
    """
    count, is_map, at = _head_in(body)
    # Nested lists are refused: msgpack would allocate whatever lengths they announce.
    reader = msgpack.Unpacker(max_buffer_size=len(body), max_array_len=0, max_map_len=0)
    reader.feed(memoryview(body)[at:])
    wanted = 2 * count if is_map else count
    try:
        items: list[Any] = [*islice(reader, wanted)]
    except ValueError:
        raise NoCollectionError("it holds other values than Redis does") from None
    if not count or len(items) < wanted or at + reader.tell() != len(body):
        raise NoCollectionError("it is empty, or has another length than it says")
    names, values = (items[::2], items[1::2]) if is_map else (items, [None])
    kind, *others = set(map(type, values))
    if others or kind not in _BY_VALUES or set(map(type, names)) != {bytes}:
        raise NoCollectionError("it holds other values than Redis does")
    return _BY_VALUES[kind](zip(names, values, strict=True)) if is_map else List(names)


def items_in(body: bytes) -> int:
    """How many items a list or dict has, without reading them.

    Raises:
        NoCollectionError: the value is neither.
    """
    return _head_in(body)[0]


def _head_in(body: bytes) -> tuple[int, bool, int]:
    """How many items a list or dict has, whether it is a dict, and where the items begin."""
    if body[0] != MSGPACK or len(body) <= 1:
        raise NoCollectionError("it is a text")
    kind = body[1]
    if kind in _SMALL:
        return kind & _SMALL_MAX, kind < _SMALL_LISTS, 2
    size = _LONG.get(kind)
    if size is None:
        raise NoCollectionError("it is neither a list nor a dict")
    return int.from_bytes(body[2 : 2 + size], "big"), kind in _MAPS, 2 + size


def body_of_collection(collection: Collection) -> bytes:
    """Write a collection, which is not empty."""
    return _HEAD + msgpack.packb(collection)

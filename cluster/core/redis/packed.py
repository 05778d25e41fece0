"""Collections of Redis as values: lists, hashes, sets and sorted sets.

Each is one record, packed by msgpack, so that clients of the SDK read ordinary lists and dicts:

| type | value |
|---|---|
| list | a list of bytes |
| hash | a dict from bytes to bytes |
| set | a dict from bytes to None |
| sorted set | a dict from bytes to float |

Only these forms are read here; other lists and dicts of the SDK are no collections of Redis. An
empty collection does not exist: its key is deleted. See the specification of msgpack for the
formats. `interface` explains the methods of the collections.
"""

import random
import struct
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, TypeAlias, TypeVar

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

    def by_name(self, start: bytes, stop: bytes | None, *, is_reversed: bool) -> list[Ranked]:
        """The members within a range of names."""
        names = [name for name in self if start <= name and (stop is None or name < stop)]
        return sorted([(self[name], name) for name in names], reverse=is_reversed)


Collection: TypeAlias = list[bytes] | Hash | Set | SortedSet

TYPE_NAMES: Final[Mapping[type, str]] = {List: "list", Hash: "hash", Set: "set", SortedSet: "zset"}
"""The answers to TYPE."""

_NIL: Final = 0xC0
_FLOAT: Final = 0xCB
_BIN: Final = {0xC4: 1, 0xC5: 2, 0xC6: 4}
_LONG: Final = {0xDC: 2, 0xDD: 4, 0xDE: 2, 0xDF: 4}
"""Sizes of the lengths that follow these bytes: of texts; of lists, then dicts."""
_MAPS: Final = (0xDE, 0xDF)
_SMALL: Final = range(0x80, 0xA0)
"""First bytes of dicts and lists of up to `_SMALL_MAX` items."""
_SMALL_LISTS: Final = 0x90
_SMALL_MAX: Final = 15
_SHORT_MAX: Final = 0xFFFF
_HEADS: Final = tuple(bytes((0xC4, length)) for length in range(256))
_HEAD: Final = bytes((MSGPACK,))
_double: Final = struct.Struct(">d")


class NoCollectionError(CoreError):
    """Raised for a value that is no collection of Redis."""


def collection_of(body: bytes) -> Collection:
    """Read a collection.

    Raises:
        NoCollectionError: the value is none.
    """
    try:
        return _read(body)
    except (IndexError, struct.error):
        raise NoCollectionError("it ends too early") from None


def items_in(body: bytes) -> int:
    """How many items a list or dict has, without reading them.

    Raises:
        NoCollectionError: the value is neither.
    """
    if body[0] != MSGPACK or len(body) <= 1:
        raise NoCollectionError("it is a text")
    return _head_in(body)[0]


def _read(body: bytes) -> Collection:
    if body[0] != MSGPACK:
        raise NoCollectionError("it is a text")
    count, is_map, at = _head_in(body)
    if not count:
        raise NoCollectionError("it is empty")
    texts, others, end = _items(body, at, 2 * count if is_map else count)
    if end != len(body) or (others and not is_map):
        raise NoCollectionError("it holds other values than Redis does")
    if not is_map:
        return List(texts)
    if not others:
        return Hash(zip(texts[::2], texts[1::2], strict=True))
    if len(others) != len(texts) or len(set(map(type, others))) > 1:
        raise NoCollectionError("it holds several types of values")
    if others[0] is None:
        return Set(dict.fromkeys(texts))
    return SortedSet(zip(texts, others, strict=True))  # type: ignore[arg-type]  # all are floats


def _head_in(body: bytes) -> tuple[int, bool, int]:
    """How many items a list or dict has, whether it is a dict, and where the items begin."""
    kind = body[1]
    if kind in _SMALL:
        return kind & _SMALL_MAX, kind < _SMALL_LISTS, 2
    size = _LONG.get(kind)
    if size is None:
        raise NoCollectionError("it is neither a list nor a dict")
    return int.from_bytes(body[2 : 2 + size], "big"), kind in _MAPS, 2 + size


def _items(body: bytes, at: int, count: int) -> tuple[list[bytes], list[float | None], int]:
    """Read items; returns the texts, the others, and where the items end."""
    texts: list[bytes] = []
    others: list[float | None] = []
    for _ in range(count):
        kind = body[at]
        length_bytes = _BIN.get(kind)
        if length_bytes:
            start = at + 1 + length_bytes
            at = start + int.from_bytes(body[at + 1 : start], "big")
            texts.append(body[start:at])
        elif kind == _FLOAT:
            others.append(_double.unpack_from(body, at + 1)[0])
            at += 1 + _double.size
        elif kind == _NIL:
            others.append(None)
            at += 1
        else:
            raise NoCollectionError("it holds other values than Redis does")
    return texts, others, at


def body_of_collection(collection: Collection) -> bytes:
    """Write a collection, which is not empty."""
    count, is_map = len(collection), isinstance(collection, dict)
    if count <= _SMALL_MAX:
        head = bytes(((0x80 if is_map else 0x90) + count,))
    elif count <= _SHORT_MAX:
        head = bytes((0xDE if is_map else 0xDC,)) + count.to_bytes(2, "big")
    else:
        head = bytes((0xDF if is_map else 0xDD,)) + count.to_bytes(4, "big")
    parts = [_HEAD, head]
    if isinstance(collection, list):
        for text in collection:
            parts += (_head_of(len(text)), text)
        return b"".join(parts)
    for name, value in collection.items():
        parts += (_head_of(len(name)), name)
        if isinstance(value, bytes):
            parts += (_head_of(len(value)), value)
        elif value is None:
            parts.append(b"\xc0")
        else:
            parts.append(b"\xcb" + _double.pack(value))
    return b"".join(parts)


def _head_of(length: int) -> bytes:
    if length < len(_HEADS):
        return _HEADS[length]
    if length <= _SHORT_MAX:
        return b"\xc5" + length.to_bytes(2, "big")
    return b"\xc6" + length.to_bytes(4, "big")

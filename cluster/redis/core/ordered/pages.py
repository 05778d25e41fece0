"""One page of the tree, as it is stored and as it is kept in memory.

A page is its height in one byte, and a packed list of its keys and then its values. A leaf has
height 0. The values of all other pages are the ids of their children, and the keys the lowest key
below each child.

A leaf with many rows stays packed in memory. A batch of scattered keys touches one row in each of
many leaves, so loading or changing a leaf must not cost an object for each of its rows.
"""

import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from itertools import accumulate, pairwise
from typing import Any, Final, TypeAlias

import attrs

from cluster.redis.core.ordered.packing import SIZE_BYTES, UnpackError, unpacked

Columns: TypeAlias = tuple[Sequence[bytes], Sequence[bytes]]
"""The keys of some rows, and their values."""

PACKED_ROWS_MIN: Final = 8
"""Leaves with fewer rows are unpacked, so that reading a large value does not copy it."""
ROW_MEMORY_BYTES: Final = 80
PACKED_ROW_MEMORY_BYTES: Final = 16
PACKED_MEMORY_BYTES: Final = 600
"""Memory that a row takes beside its bytes, unpacked or packed, and a packed page beside these."""

_LENGTHS_AT: Final = 1 + SIZE_BYTES
_Edit: TypeAlias = tuple[int, int, bytes | None]
"""The items from one place and before another are replaced by one item, or by none."""


class PackedColumn(Sequence[bytes]):
    """Adjacent items within `data`, given the offset of the first one and the end of each.

    All keys or all values of a page also have their stored `lengths`, and can be searched and
    edited. A slice of them can only be read.
    """

    __slots__ = ("data", "ends", "lengths")

    def __init__(self, data: bytes, ends: Sequence[int], lengths: bytes = b"") -> None:
        self.data: Final = data
        self.ends: Final = ends
        self.lengths: Final = lengths

    def __len__(self) -> int:
        return len(self.ends) - 1

    def __getitem__(self, at: Any) -> Any:
        """One item, or a slice with a start and a stop. Places are not negative."""
        if type(at) is slice:
            return PackedColumn(self.data, self.ends[at.start : at.stop + 1])
        return self.data[self.ends[at] : self.ends[at + 1]]

    def __iter__(self) -> Iterator[bytes]:
        data = self.data
        return iter([data[begin:end] for begin, end in pairwise(self.ends)])

    def __contains__(self, item: Any) -> bool:
        return self.data.find(item, self.ends[0], self.ends[-1]) >= 0 and item in iter(self)

    def place(self, key: bytes) -> int:
        """How many of these sorted items are lower than a key."""
        data, ends = self.data, self.ends
        count = len(ends) - 1
        if type(ends) is range:
            slices = _slices(ends.step, count.bit_length())
            return bisect_left(slices, key, 0, count, key=data.__getitem__)
        return bisect_left(range(count), key, key=lambda at: data[ends[at] : ends[at + 1]])

    def has_at(self, at: int, item: bytes) -> bool:
        """Whether an item is at a place, which may be the end."""
        ends = self.ends
        return at + 1 < len(ends) and self.data[ends[at] : ends[at + 1]] == item

    def edited(self, edits: Iterable[_Edit]) -> "PackedColumn":
        """A copy with some edits, which come in descending order."""
        data, lengths, ends = bytearray(self.data), bytearray(self.lengths), self.ends
        for at, end, item in edits:
            data[ends[at] : ends[end]] = item or b""
            length = b"" if item is None else len(item).to_bytes(SIZE_BYTES)
            lengths[SIZE_BYTES * at : SIZE_BYTES * end] = length
        new_lengths = bytes(lengths)
        return PackedColumn(bytes(data), _ends(new_lengths), new_lengths)


@attrs.define
class TreePage:
    """One page; see the module."""

    height: int
    keys: Sequence[bytes]
    values: Sequence[bytes]
    stored_bytes: int

    @property
    def memory_bytes(self) -> int:
        """About how much memory it takes."""
        if type(self.keys) is PackedColumn:
            return (
                self.stored_bytes + PACKED_MEMORY_BYTES + PACKED_ROW_MEMORY_BYTES * len(self.keys)
            )
        return self.stored_bytes + ROW_MEMORY_BYTES * len(self.keys)

    def child_at(self, key: bytes) -> int:
        """The position of the child that a key belongs to."""
        return (bisect_right(self.keys, key) or 1) - 1

    def place(self, key: bytes) -> int:
        """How many of its keys are lower than this one."""
        keys = self.keys
        return keys.place(key) if type(keys) is PackedColumn else bisect_left(keys, key)

    def get(self, key: bytes) -> bytes | None:
        """The value of a key in a leaf; None if it is absent."""
        keys = self.keys
        if type(keys) is not PackedColumn:
            return self.values[keys.index(key)] if key in keys else None
        at = keys.place(key)
        return self.values[at] if keys.has_at(at, key) else None

    def spliced(
        self, changed: Sequence[bytes], changes: Mapping[bytes, bytes | None]
    ) -> tuple[PackedColumn, PackedColumn]:
        """The keys and values of a packed leaf after the changes of some sorted keys."""
        keys, values = self.keys, self.values
        assert isinstance(keys, PackedColumn)
        assert isinstance(values, PackedColumn)
        key_edits, value_edits = list[_Edit](), list[_Edit]()
        for key in reversed(changed):
            at, value = keys.place(key), changes[key]
            end = at + keys.has_at(at, key)
            key_edits.append((at, end, None if value is None else key))
            value_edits.append((at, end, value))
        return keys.edited(key_edits), values.edited(value_edits)


def leaf_of(keys: PackedColumn, values: PackedColumn) -> bytes:
    """A packed leaf as it is stored."""
    count = (2 * len(keys)).to_bytes(SIZE_BYTES)
    return b"".join((b"\0", count, keys.lengths, values.lengths, keys.data, values.data))


def columns_in(data: bytes) -> Columns:
    """Read a page as it is stored; raises `UnpackError` if it is none."""
    count = int.from_bytes(data[1:_LENGTHS_AT]) // 2
    if count < PACKED_ROWS_MIN or data[0]:
        items = unpacked(data, 1)
        return items[:count], items[count:]
    value_lengths_at = _LENGTHS_AT + SIZE_BYTES * count
    keys_at = value_lengths_at + SIZE_BYTES * count
    if keys_at > len(data):
        raise UnpackError("a page ends within its lengths")
    key_lengths, value_lengths = data[_LENGTHS_AT:value_lengths_at], data[value_lengths_at:keys_at]
    key_ends, value_ends = _ends(key_lengths), _ends(value_lengths)
    values_at = keys_at + key_ends[-1]
    if values_at + value_ends[-1] != len(data):
        raise UnpackError("a page does not match its declared length")
    keys = PackedColumn(data[keys_at:values_at], key_ends, key_lengths)
    return keys, PackedColumn(data[values_at:], value_ends, value_lengths)


def size_of(column: Sequence[bytes]) -> int:
    """The bytes of all items."""
    if type(column) is PackedColumn:
        return column.ends[-1] - column.ends[0]
    return sum(map(len, column))


def _ends(lengths: bytes) -> Sequence[int]:
    """The offsets around adjacent items. Keys usually have equal lengths, which need no sums."""
    count, first = len(lengths) // SIZE_BYTES, lengths[:SIZE_BYTES]
    if lengths != first * count:
        return array("Q", [*accumulate(struct.unpack(f">{count}I", lengths), initial=0)])
    size = int.from_bytes(first)
    return range(0, size * count + 1, size) if size else [0] * (count + 1)


@lru_cache(maxsize=64)
def _slices(size: int, count_bits: int) -> list[slice]:
    """The slices of items of equal size. With these, a binary search runs no Python code."""
    return [slice(at, at + size) for at in range(0, size << count_bits, size)]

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
from collections.abc import Iterator, Mapping, Sequence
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
PACKED_MEMORY_BYTES: Final = 500
"""Memory that a row takes beside its bytes, unpacked or packed, and a packed page beside these."""

_LENGTHS_AT: Final = 1 + SIZE_BYTES


class PackedColumn(Sequence[bytes]):
    """Adjacent items within a page, given the offset of the first one and the end of each."""

    __slots__ = ("data", "ends")

    def __init__(self, data: bytes, ends: Sequence[int]) -> None:
        self.data: Final = data
        self.ends: Final = ends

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
        if type(keys) is not PackedColumn:
            return bisect_left(keys, key)
        data, ends = keys.data, keys.ends
        return bisect_left(range(len(ends) - 1), key, key=lambda at: data[ends[at] : ends[at + 1]])

    def get(self, key: bytes) -> bytes | None:
        """The value of a key in a leaf; None if it is absent."""
        keys = self.keys
        if type(keys) is not PackedColumn:
            return self.values[keys.index(key)] if key in keys else None
        if keys.data.find(key, keys.ends[0], keys.ends[-1]) < 0:
            return None
        at = self.place(key)
        return self.values[at] if at < len(keys) and keys[at] == key else None

    def spliced(self, keys: Sequence[bytes], changes: Mapping[bytes, bytes | None]) -> list[bytes]:
        """The pieces of a packed leaf after the changes of some sorted keys."""
        assert isinstance(self.keys, PackedColumn)
        assert isinstance(self.values, PackedColumn)
        data, key_ends, value_ends = self.keys.data, self.keys.ends, self.values.ends
        count = new_count = len(key_ends) - 1
        value_lengths_at = _LENGTHS_AT + SIZE_BYTES * count
        pieces = list[tuple[bytes, bytes, bytes, bytes]]()

        def unchanged(begin: int, end: int) -> tuple[bytes, bytes, bytes, bytes]:
            first, last = SIZE_BYTES * begin, SIZE_BYTES * end
            return (
                data[_LENGTHS_AT + first : _LENGTHS_AT + last],
                data[value_lengths_at + first : value_lengths_at + last],
                data[key_ends[begin] : key_ends[end]],
                data[value_ends[begin] : value_ends[end]],
            )

        done = 0
        for key in keys:
            at = self.place(key)
            pieces.append(unchanged(done, at))
            is_stored = at < count and data[key_ends[at] : key_ends[at + 1]] == key
            done, new_count = at + is_stored, new_count - is_stored
            if (value := changes[key]) is not None:
                lengths = len(key).to_bytes(SIZE_BYTES), len(value).to_bytes(SIZE_BYTES)
                pieces.append((*lengths, key, value))
                new_count += 1
        pieces.append(unchanged(done, count))
        key_lengths, value_lengths, new_keys, values = zip(*pieces, strict=True)
        head = b"\0" + (2 * new_count).to_bytes(SIZE_BYTES)
        return [head, *key_lengths, *value_lengths, *new_keys, *values]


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
    key_ends = _ends(data[_LENGTHS_AT:value_lengths_at], keys_at)
    value_ends = _ends(data[value_lengths_at:keys_at], key_ends[-1])
    if value_ends[-1] != len(data):
        raise UnpackError("a page does not match its declared length")
    return PackedColumn(data, key_ends), PackedColumn(data, value_ends)


def size_of(column: Sequence[bytes]) -> int:
    """The bytes of all items."""
    if type(column) is PackedColumn:
        return column.ends[-1] - column.ends[0]
    return sum(map(len, column))


def _ends(lengths: bytes, start: int) -> Sequence[int]:
    """The offsets around adjacent items. Keys usually have equal lengths, which need no sums."""
    count, first = len(lengths) // SIZE_BYTES, lengths[:SIZE_BYTES]
    if lengths != first * count:
        return array("Q", [*accumulate(struct.unpack(f">{count}I", lengths), initial=start)])
    size = int.from_bytes(first)
    return range(start, start + size * count + 1, size) if size else [start] * (count + 1)

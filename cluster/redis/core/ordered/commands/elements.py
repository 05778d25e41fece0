"""A list in rows: `Elements` of `redis.core.commands.interface`.

An element is found by its place at once while the list has no gaps, which LREM leaves. Otherwise
the elements are counted from the nearer end, as in Redis.
"""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from cluster.redis.core.ordered.commands.collection import RowCollection
from cluster.redis.core.ordered.commands.layout import delete_all, number_bytes

_MIDDLE: Final = 1 << 63


class RowList(RowCollection):
    """Elements by their positions."""

    letter = b"l"
    type_name = "list"

    def __iter__(self) -> Iterator[bytes]:
        return (element for _, element in self._from_end(is_left=True))

    def __reversed__(self) -> Iterator[bytes]:
        return (element for _, element in self._from_end(is_left=False))

    def __getitem__(self, at: int, /) -> bytes:
        _, element = self._at(range(at, at + 1))[0]
        return element

    def __setitem__(self, at: int, element: bytes, /) -> None:
        self._check(element)
        ((key, _),) = self._at(range(at, at + 1))
        self._rows.put(key, element)

    def part(self, places: range) -> list[bytes]:
        """The elements at these places."""
        return [element for _, element in self._at(places)] if places else []

    def push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        """Add elements at one end."""
        self._check(*elements)
        self._push(elements, is_left=is_left)

    def take(self, count: int, *, is_left: bool) -> list[bytes]:
        """Remove elements at one end."""
        found = list(islice(self._from_end(is_left=is_left), count))
        self._remove(found)
        if found:
            position = int.from_bytes(found[-1][0][len(self._prefix) :])
            self._low, self._high = (position + 1, self._high) if is_left else (self._low, position)
        return [element for _, element in found]

    def trim(self, places: range) -> None:
        """Keep only the elements at these places."""
        self.take(self._length - places.stop, is_left=False)
        self.take(places.start, is_left=True)

    def insert(self, at: int, element: bytes, /) -> None:
        """Add an element, and move those between it and the nearer end."""
        self._check(element)
        is_left = at < self._length - at
        moved = self.take(at if is_left else self._length - at, is_left=is_left)
        self._push([element, *reversed(moved)], is_left=is_left)

    def remove_equal(self, element: bytes, count: int) -> int:
        """Remove elements that equal this one."""
        equal = (row for row in self._from_end(is_left=count >= 0) if row[1] == element)
        return self._remove(list(islice(equal, min(abs(count), self._length) or None)))

    def _push(self, elements: Sequence[bytes], *, is_left: bool) -> None:
        if not self._length:
            self._low = self._high = _MIDDLE
        for element in elements:
            if is_left:
                self._low -= 1
            else:
                self._high += 1
            self._put(number_bytes(self._low if is_left else self._high - 1), element)
        self._length += len(elements)

    def _remove(self, found: list[tuple[bytes, bytes]]) -> int:
        self._length -= len(found)
        return delete_all(self._rows, found)

    def _from_end(self, *, is_left: bool) -> Iterator[tuple[bytes, bytes]]:
        start, stop = number_bytes(self._low), number_bytes(self._high)
        return self._scan(start, stop, is_reversed=not is_left)

    def _at(self, places: range) -> list[tuple[bytes, bytes]]:
        """The rows of the elements at these places."""
        start, stop, length = places.start, places.stop, self._length
        if self._high - self._low == length:  # the list has no gaps
            return list(self._scan(number_bytes(self._low + start), number_bytes(self._low + stop)))
        if start <= length - stop:
            return list(islice(self._from_end(is_left=True), start, stop))
        return list(islice(self._from_end(is_left=False), length - stop, length - start))[::-1]

"""A stream in rows. The id of an entry is one number here: milliseconds * 2^64 + sequence."""

from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from cluster.core.ordered.commands import layout
from cluster.core.ordered.commands.collection import RowCollection

SEQUENCES: Final = 1 << 64
ID_MAX: Final = SEQUENCES**2 - 1
_ID_BYTES: Final = 16


class RowStream(RowCollection):
    """Entries by their ids."""

    letter = b"x"
    type_name = "stream"

    @property
    def exists(self) -> bool:
        """A stream outlives its entries, so that ids are not used again."""
        return self.last_id > 0

    @property
    def last_id(self) -> int:
        """The highest id that an entry has ever had."""
        return self._low * SEQUENCES + self._high

    def append(self, entry_id: int, words: Sequence[bytes]) -> None:
        """Add an entry, with an id above the last one."""
        self._check(b"".join(words))
        self._put(entry_id.to_bytes(_ID_BYTES), b"".join(map(layout.sized, words)))
        self._low, self._high = divmod(entry_id, SEQUENCES)
        self._length += 1

    def between(
        self, first: int, last: int, *, is_reversed: bool = False
    ) -> Iterator[tuple[int, list[bytes]]]:
        """The entries from one id to another, with their fields and values."""
        for key, row in self._within(first, last, is_reversed=is_reversed):
            words, at = list[bytes](), 0
            while at < len(row):
                word, at = layout.sized_at(row, at)
                words.append(word)
            yield int.from_bytes(key[-_ID_BYTES:]), words

    def remove(self, first: int, last: int, count: int) -> int:
        """Remove up to `count` entries from one id to another; returns how many."""
        removed = layout.delete_all(self._rows, islice(self._within(first, last), count))
        self._length -= removed
        return removed

    def _within(
        self, first: int, last: int, *, is_reversed: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        if first > last:
            return iter(())
        start, stop = first.to_bytes(_ID_BYTES), last.to_bytes(_ID_BYTES) + b"\0"
        return self._scan(start, stop, is_reversed=is_reversed)

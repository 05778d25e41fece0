"""A hash of which some fields expire. Other hashes run none of this code.

Invariant: a field is **dead** if its expiry is at most the hash's `_dead_until_ms`. Dead fields do
not count in the length, and no command sees them, although their rows may still exist. So any
number of fields expire in one small write, and a leader with a slower clock cannot revive them.

Example: 10,000 fields expire at time 50. At 52, a command looks the hash up. `expire` counts them
in the index, lowers the length, sets `_dead_until_ms` to 52, and deletes the first 100. Upkeep
deletes the others in steps, and `_dead_until_ms` returns to 0 with the last one.
"""

import random
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from typing import Final

from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.layout import (
    BY_EXPIRY,
    BY_NAME,
    DIGEST_BYTES,
    EXPIRY_OF,
    digest_of,
    number_bytes,
)
from cluster.redis.core.ordered.commands.members import FAIR_MAX, SPARE_CANDIDATES, RowHash
from cluster.redis.core.ordered.rows import batches

FIELD_ROWS: Final = 3
"""The rows of a field that expires."""
RECLAIMED_AT_ONCE: Final = 100
"""A command that finds expired fields deletes the rows of so many."""

_EXPIRY_BYTES: Final = 2 * (len(layout.MEMBER + BY_EXPIRY) + 16 + DIGEST_BYTES)
"""The size of the two rows that an expiry adds."""


class ExpiringHash(RowHash):
    """See the module. Whoever reads it from the row of its key calls `expire` if that is due."""

    @property
    def first_expiry_ms(self) -> int:
        """The earliest expiry of a field that has rows, dead or not; 0 if there is none."""
        return self._low

    @property
    def _dead_until_ms(self) -> int:
        return self._high

    # ------------------------------------------------------------------ expiries

    def expiry_at(self, digest: bytes) -> int:
        """The expiry of the field with a digest; 0 if it has none."""
        return layout.counter(self._rows, self._prefix + EXPIRY_OF + digest)

    def last_expiry_ms(self) -> int:
        """When the last field expires, and the hash with it; 0 if some field never does."""
        living = self._index(self._dead_until_ms + 1), layout.after(self._prefix + BY_EXPIRY)
        if self._rows.count(*living) < len(self):
            return 0
        key, _ = next(self._rows.scan(*living, reverse=True))
        return layout.expiry_and_digest(key)[0]

    def is_dead(self, digest: bytes) -> bool:
        """Whether the field with a digest has expired, and still has rows."""
        return self._dead_until_ms > 0 and 0 < self.expiry_at(digest) <= self._dead_until_ms

    def span_with_dead(self, start: bytes, rows_max: int) -> tuple[bytes, int]:
        """Limit a scan from a digest on: its end, or empty, and its rows; 0 if no field is dead."""
        prefix = self._prefix + BY_NAME
        count = self._rows.count(prefix + start, layout.after(prefix)) if self._dead_until_ms else 0
        if count <= rows_max:
            return b"", count
        return self._rows.table.key_after(prefix + start, rows_max)[len(prefix) :], rows_max

    def expiries(self, names: Iterable[bytes]) -> dict[bytes, int]:
        """Those of some fields that exist, with their expiries; 0 means never."""
        return {name: self.expiry_at(digest_of(name)) for name in self.among(names)}

    def set_expiries(self, expiries: Mapping[bytes, int]) -> None:
        """Set when some existing fields expire; 0 means never."""
        if any(0 < each <= self._dead_until_ms for each in expiries.values()):
            self.reclaim(None)  # the clock has gone back, and these fields must not count as dead
        self._forget(expiries)
        for some in batches((digest_of(name), ms) for name, ms in expiries.items() if ms):
            rows = dict[bytes, bytes]()
            for digest, expiry_ms in some:
                by_field, by_time = self._expiry_keys(digest, expiry_ms)
                rows |= {by_field: number_bytes(expiry_ms), by_time: b""}
            self._rows.change_many(rows)
        self._find_earliest()

    def expire(self, wall_ms: int) -> bool:
        """End the fields whose time has come; returns whether there were any."""
        if wall_ms <= self._dead_until_ms:
            return False
        count = self._rows.count(self._index(self._dead_until_ms + 1), self._index(wall_ms + 1))
        if count:
            self._length -= count
            self._high = wall_ms
            self.reclaim(RECLAIMED_AT_ONCE)
        return count > 0

    def reclaim(self, fields_max: int | None) -> int:
        """Delete the rows of up to so many dead fields, or of all; returns how many."""
        index = self._rows.scan(self._index(0), self._index(self._dead_until_ms + 1))
        dead = [layout.expiry_and_digest(key) for key, _ in islice(index, fields_max)]
        for some in batches(dead):
            self._delete_expiries({digest: expiry_ms for expiry_ms, digest in some})
        self._find_earliest()
        return len(dead)

    def _forget(self, names: Iterable[bytes]) -> None:
        """Remove the expiries of some fields, and all rows of those that are dead."""
        for some in batches(map(digest_of, names) if self.first_expiry_ms else ()):
            found = self._rows.get_many([self._prefix + EXPIRY_OF + each for each in some])
            pairs = zip(some, found, strict=True)
            self._delete_expiries({digest: int.from_bytes(row) for digest, row in pairs if row})

    def _delete_expiries(self, expiries: Mapping[bytes, int]) -> None:
        keys = list[bytes]()
        for digest, expiry_ms in expiries.items():
            keys += self._expiry_keys(digest, expiry_ms)
            if expiry_ms <= self._dead_until_ms:
                keys.append(self._prefix + BY_NAME + digest)
        if keys:
            self._rows.change_many(dict.fromkeys(keys))

    def _find_earliest(self) -> None:
        self._low = layout.earliest_expiry(self._rows, self._prefix + BY_EXPIRY)
        if not 0 < self._low <= self._dead_until_ms:
            self._high = 0

    def _expiry_keys(self, digest: bytes, expiry_ms: int) -> tuple[bytes, bytes]:
        return self._prefix + EXPIRY_OF + digest, self._index(expiry_ms) + digest

    def _index(self, expiry_ms: int) -> bytes:
        return self._prefix + BY_EXPIRY + number_bytes(expiry_ms)

    # ------------------------------------------------------------------ as any hash

    def __setitem__(self, name: bytes, value: bytes, /) -> None:
        """Set the value of a field, which keeps its expiry."""
        if self.is_dead(digest_of(name)):
            self.update([(name, value)])
        else:
            super().update([(name, value)])

    def update(self, pairs: Iterable[tuple[bytes, bytes]], /) -> None:
        """Set the values of fields, which lose their expiries."""
        values = dict(pairs)
        self.set_expiries(dict.fromkeys(values, 0))
        super().update(values.items())

    def remove(self, names: Iterable[bytes], /) -> None:
        """Remove fields."""
        living = self.among(names)
        self.set_expiries(dict.fromkeys(living, 0))
        super().remove(living)

    def names(self) -> Iterator[bytes]:
        """All fields."""
        return (name for name, _ in self.items())

    def candidates(self, rng: random.Random, count: int) -> dict[bytes, bytes]:
        """The fields that follow a random digest, with their values."""
        found = layout.around(self._rows, self._prefix + BY_NAME, rng.randbytes(DIGEST_BYTES))
        items = chain.from_iterable(self._items([row]) for row in found)
        return dict(islice(items, min(self._length, max(FAIR_MAX, count + SPARE_CANDIDATES))))

    def drop(self) -> None:
        """Delete the rows of the fields, now or later."""
        if self._dead_until_ms:
            self._rows.put(layout.GARBAGE + number_bytes(self._id), b"")
        else:
            super().drop()

    def size_bytes(self, samples: int) -> int:
        """Estimate the bytes of the fields and their expiries."""
        count = self._rows.count(self._index(0), layout.after(self._prefix + BY_EXPIRY))
        return super().size_bytes(min(samples or len(self), len(self))) + count * _EXPIRY_BYTES

    def _is_mostly_removed(self, kept: int) -> bool:
        """Copying the rest would lose its expiries."""
        return not self.first_expiry_ms and super()._is_mostly_removed(kept)

    def _row(self, digest: bytes) -> bytes | None:
        return None if self.is_dead(digest) else super()._row(digest)

    def _items(self, rows: Iterable[bytes]) -> Iterator[tuple[bytes, bytes]]:
        items = super()._items(rows)
        if not self._dead_until_ms:
            return items
        return (item for item in items if not self.is_dead(digest_of(item[0])))

"""The sorted map that an ordered database is: a tree, and the changes that it lacks so far.

These changes are the **tail**, which lies in the register. Each of its rows is the lengths of key
and value (4 bytes each), the key and the value. A deleted key has the highest length, and no value.
"""

import struct
from bisect import bisect_left, insort
from collections.abc import Callable, Iterable, Iterator, Mapping
from math import inf
from typing import Final

import attrs

from cluster.core.ordered.packing import UnpackError
from cluster.core.ordered.tree import EMPTY, MissingPagesError, PageCache, PageId, Row
from cluster.core.values import CoreError

INSERTED_MAX: Final = 64
"""Up to this many new keys are put in order one by one; more are sorted."""
MISSED_MAX: Final = 1_000
"""Most pages that `get_many` asks for at a time."""

_LENGTHS: Final = struct.Struct(">II")
_DELETED: Final = 0xFFFFFFFF


class TooManyRowsError(CoreError):
    """Raised if a transaction reads and writes more rows, or more bytes, than it may."""


@attrs.define
class _Cleared:
    """What `Rows.clear` has dropped."""

    root: PageId
    changes: dict[bytes, bytes | None]


class Rows:
    """The rows of one database.

    Reading raises `MissingPagesError` if a page is not in the cache. Changes can be undone until
    `keep` is called. Reading and writing raise `TooManyRowsError` beyond what `allow` has allowed.

    Args:
        cache: the loaded pages.
        root: of the tree.
        tail: as `tail` has returned it.

    Attributes:
        root: of the tree.
        tail_bytes: the length of `tail`.
        clears: how often `clear` was called and kept.
        rows_left: how many more rows may be read and written.
        on_keep: called by `keep` with the keys that have changed, and a map with their values.
    """

    def __init__(
        self, cache: PageCache | None = None, root: PageId = EMPTY, tail: bytes = b""
    ) -> None:
        self._cache: Final = cache or PageCache()
        self.root = root
        self._changes = _changes_in(tail)
        self._written = {key: _written(key, value) for key, value in self._changes.items()}
        self.tail_bytes = len(tail)
        self.clears = 0
        self._order: list[bytes] | None = None
        """The keys of the changes in order, but for those in `_new`; None: not sorted yet."""
        self._new: Final[list[bytes]] = []
        self._undo: Final[list[tuple[bytes, bool, bytes | None] | _Cleared]] = []
        """For each change: the key, whether it had one before, and that one."""
        self.rows_left = self._bytes_left = inf
        self.on_keep: Callable[[Iterable[bytes], Mapping[bytes, bytes | None]], None] | None = None

    def allow(self, rows_max: float, bytes_max: float) -> None:
        """Limit what is read and written from now on."""
        self.rows_left, self._bytes_left = rows_max, bytes_max

    def _count(self, key: bytes, value: bytes | None) -> None:
        self.rows_left -= 1
        self._bytes_left -= len(key) + len(value or b"")
        if self.rows_left < 0 or self._bytes_left < 0:
            raise TooManyRowsError("too many rows")

    # ------------------------------------------------------------------ reading

    def get(self, key: bytes) -> bytes | None:
        """The value of a key; None if it is absent."""
        value = self._changes[key] if key in self._changes else self._cache.get(self.root, key)
        self._count(key, value)
        return value

    def get_many(self, keys: Iterable[bytes]) -> list[bytes | None]:
        """The values of scattered keys. It misses all their pages at once, but no neighbours."""
        values, missed = list[bytes | None](), dict[PageId, None]()
        for key in keys:
            try:
                values.append(self.get(key))
            except MissingPagesError as missing:
                missed[missing.ids[0]] = None
                if len(missed) == MISSED_MAX:
                    break
        if missed:
            first, *others = missed
            raise MissingPagesError([first], others)
        return values

    def scan(self, start: bytes, stop: bytes, *, reverse: bool = False) -> Iterator[Row]:
        """The rows from one key up to another, which is left out. Do not write meanwhile."""
        order, changes = self._sorted(), self._changes
        places = range(bisect_left(order, start), bisect_left(order, stop))
        changed = map(order.__getitem__, reversed(places) if reverse else places)
        stored = self._cache.scan(self.root, start, stop, reverse=reverse)
        key, row = next(changed, None), next(stored, None)
        while True:
            if key is not None and (row is None or (key >= row[0] if reverse else key <= row[0])):
                if (value := changes[key]) is not None:
                    self._count(key, value)
                    yield key, value
                if row is not None and row[0] == key:
                    row = next(stored, None)
                key = next(changed, None)
            elif row is not None:
                self._count(*row)
                yield row
                row = next(stored, None)
            else:
                return

    def _sorted(self) -> list[bytes]:
        if self._order is None:
            self._order = sorted(self._changes)
        elif len(self._new) > INSERTED_MAX:
            self._order = sorted(self._order + self._new)
        else:
            for key in self._new:
                insort(self._order, key)
        self._new.clear()
        return self._order

    # ------------------------------------------------------------------ writing

    def put(self, key: bytes, value: bytes) -> None:
        """Set the value of a key."""
        self._change(key, value)

    def delete(self, key: bytes) -> None:
        """Delete a key, whether or not it exists."""
        self._change(key, None)

    def _change(self, key: bytes, value: bytes | None) -> None:
        self._count(key, value)
        was_changed = key in self._changes
        self._undo.append((key, was_changed, self._changes.get(key)))
        self._changes[key] = value
        if not was_changed and self._order is not None:
            self._new.append(key)

    def clear(self) -> None:
        """Delete all rows; this needs no page."""
        self._undo.append(_Cleared(self.root, self._changes))
        self.root, self._changes, self._order = EMPTY, {}, None

    def mark(self) -> int:
        """Return a point to which `undo` can go back; 0 is that of the last `keep`."""
        return len(self._undo)

    def undo(self, mark: int) -> None:
        """Take back all changes since a mark."""
        while len(self._undo) > mark:
            step = self._undo.pop()
            if isinstance(step, _Cleared):
                self.root, self._changes, self._order = step.root, step.changes, None
            elif step[1]:
                self._changes[step[0]] = step[2]
            else:
                del self._changes[step[0]]
                self._order = None

    def keep(self) -> bool:
        """Make all changes a part of the tail; returns whether there were any."""
        keys = dict[bytes, None]()
        for step in self._undo:
            if isinstance(step, _Cleared):
                keys, self._written, self.tail_bytes = {}, {}, 0
                self.clears += 1
            else:
                keys[step[0]] = None
        for key in keys:
            row = _written(key, self._changes[key])
            self.tail_bytes += len(row) - len(self._written.get(key, b""))
            self._written[key] = row
        has_changed = bool(self._undo)
        self._undo.clear()
        if has_changed and self.on_keep is not None:
            self.on_keep(keys, self._changes)
        return has_changed

    # ------------------------------------------------------------------ the tail

    def tail(self) -> bytes:
        """The kept changes that the tree lacks, as they lie in the register."""
        return b"".join(self._written.values())

    def changes(self) -> dict[bytes, bytes | None]:
        """The same for `TreeRewrite`."""
        assert not self._undo, "no transaction is open"
        return self._changes.copy()

    def saved(self, root: PageId, changes: Mapping[bytes, bytes | None]) -> None:
        """Go on with a tree that was made from the present one and some of `changes`."""
        assert not self._undo, "no transaction is open"
        self.root, self._order = root, None
        self._new.clear()
        for key, value in changes.items():
            if self._changes[key] == value:
                del self._changes[key]
                self.tail_bytes -= len(self._written.pop(key))


def _written(key: bytes, value: bytes | None) -> bytes:
    if value is None:
        return _LENGTHS.pack(len(key), _DELETED) + key
    return _LENGTHS.pack(len(key), len(value)) + key + value


def _changes_in(tail: bytes) -> dict[bytes, bytes | None]:
    changes, at = dict[bytes, bytes | None](), 0
    while at + _LENGTHS.size <= len(tail):
        key_bytes, value_bytes = _LENGTHS.unpack_from(tail, at)
        start = at + _LENGTHS.size + key_bytes
        at = start if value_bytes == _DELETED else start + value_bytes
        changes[tail[start - key_bytes : start]] = (
            None if value_bytes == _DELETED else tail[start:at]
        )
    if at != len(tail):
        raise UnpackError("a tail ends within a row")
    return changes

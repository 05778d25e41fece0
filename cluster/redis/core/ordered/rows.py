"""The sorted map that an ordered database is: a tree, and the changes that it lacks so far.

These changes are the **tail**, which lies in the register. Each of its rows is the lengths of key
and value (4 bytes each), the key and the value. A deleted key has the highest length, and no value.

A transaction that changes parts of a large value copies it once, into a **draft**: a `bytearray`,
which it changes in place. The draft becomes an ordinary value when the transaction is kept.
"""

import struct
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from itertools import chain, filterfalse, islice, starmap
from math import inf
from typing import Any, Final, TypeAlias

import attrs
from sortedcontainers import SortedDict, SortedSet

from cluster.core.types import CoreError
from cluster.redis.core.ordered.consumer_activity import ConsumerVisits
from cluster.redis.core.ordered.packing import UnpackError
from cluster.redis.core.ordered.pages import Columns, size_of
from cluster.redis.core.ordered.tree import EMPTY, MissingPagesError, PageCache, PageId, Row

Pause: TypeAlias = Callable[[MissingPagesError | None], None]
"""Returns when the node has done other work, or has loaded the missing page."""

STEP_BYTES: Final = 1024
"""A row is one **step** of work, and one more for so many of its bytes."""
CHANGE_BYTES: Final = 100
"""What a change counts beside its bytes, since small ones take memory, too."""
BATCH_ROWS: Final = 500
BATCH_BYTES: Final = 64 * 1024
"""Most rows that are read or written between two pauses. A block of a scan has few more bytes."""
BLOCK_GROWTH: Final = 4
"""A scan begins with one row, and reads so many times more in each further block."""
WALKED_MAX: Final = 50
"""A scan skips up to so many rows by reading them, and more by the counts of pages."""
KEPT_AT_ONCE: Final = 500
"""Most keys for one call of `on_keep`."""
REBUILT_SHARE: Final = 5
"""Sorting the rest of the tail again is quicker than removing more than this share of it."""
GAP_ROWS: Final = 8
GAPS_MAX: Final = 16
"""So many runs of so many deleted rows are remembered, or each pop in a loop would pass them."""

_LENGTHS: Final = struct.Struct(">II")
_DELETED: Final = 0xFFFFFFFF


class TooManyRowsError(CoreError):
    """Raised if a transaction needs more steps, or more bytes, than it may."""


@attrs.define
class _Cleared:
    """What `Rows.clear` has dropped."""

    root: PageId
    changes: SortedDict


@attrs.define
class _Patched:
    """What a draft had before `Rows.patch`: its size, and the overwritten parts by offset."""

    draft: bytearray
    size_bytes: int
    parts: Mapping[int, bytes | bytearray]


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
        steps_left: of those that `allow` has allowed.
        waived_steps: the work since then that did not count among these; see `peek`.
        command_bytes_max: the limit for bytes that applies to the present command.
        names: an index that commands keep here; it is dropped if it may lack a name.
        visits: the times of consumers, which commands keep here, too.
        on_keep: `keep` calls each with the keys that have changed, and their values.
    """

    def __init__(
        self, cache: PageCache | None = None, root: PageId = EMPTY, tail: bytes = b""
    ) -> None:
        self._cache: Final = cache or PageCache()
        self.root = root
        self._changes = SortedDict(_changes_in(tail))
        self._written = {key: _written(key, value) for key, value in self._changes.items()}
        self.tail_bytes = len(tail)
        self.clears = 0
        self.names: SortedSet | None = None
        self.visits: Final = ConsumerVisits()
        self._gaps: Final[dict[tuple[bytes, bool], tuple[bytes, bytes]]] = {}
        """Ranges without rows, by the beginning and direction of the scans that found them."""
        self._uncounted: SortedSet | None = None
        """The changed keys that `count` has not compared with the tree yet; None: all."""
        self._added, self._removed = SortedSet(), SortedSet()
        self._undo: Final = deque[tuple[bytes, bool, bytes | None] | _Cleared | _Patched]()
        """For each change: the key, whether it had one before, and that one."""
        self._being_saved: Container[bytes] = ()
        """The keys that `changes` has handed out, and that the next tree may therefore have."""
        self._saved_up_to = b""
        self._pause: Pause | None = None
        self._slice_steps = self._slice_left = inf
        self.allow(inf, inf)
        self.on_keep: list[Callable[[Mapping[bytes, bytes | None]], None]] = []

    # ------------------------------------------------------------------ limits and pauses

    def allow(self, steps_max: float, bytes_max: float) -> None:
        """Limit the steps from now on, the written bytes, and the bytes that a command reads."""
        self.steps_left = steps_max
        self._bytes_max = self.command_bytes_max = self._read_left = bytes_max
        self._written_bytes = self.waived_steps = 0
        self._peeked: set[bytes] = set()

    def begin_command(self, bytes_max: float = inf) -> None:
        """Note that earlier rows take no memory any more. This command may have a lower limit."""
        self.command_bytes_max = self._read_left = min(self._bytes_max, bytes_max)

    def release(self, size_bytes: int) -> None:
        """Note that the command does not keep so many of the bytes that it has read."""
        self._read_left += size_bytes

    @contextmanager
    def held(self, pause: Pause, slice_steps: int) -> Iterator[None]:
        """Pause after each so many steps, and for missing pages. Others leave the rows alone."""
        self._pause, self._slice_steps, self._slice_left = pause, slice_steps, slice_steps
        try:
            yield
        finally:
            self._pause = None

    @property
    def is_held(self) -> bool:
        """Whether a transaction runs in slices."""
        return self._pause is not None

    def spend(self, steps: int, size_bytes: int = 0) -> float:
        """Count work, and the bytes that it has read; returns the steps that are left."""
        steps += size_bytes // STEP_BYTES
        self.steps_left = steps_left = self.steps_left - steps
        self._read_left = read_left = self._read_left - size_bytes
        if steps_left < 0 or read_left < 0 or self._written_bytes > self.command_bytes_max:
            raise TooManyRowsError("too many steps or bytes")
        if self._pause:
            self._pace(steps)
        return steps_left

    def foresee(self, steps: int, size_bytes: int) -> None:
        """Raise now if the least work that a command still needs exceeds a limit."""
        if steps > self.steps_left or size_bytes > self.command_bytes_max:
            self.spend(steps, int(min(size_bytes, self.command_bytes_max + 1)))

    def _pace(self, steps: int) -> None:
        """Count steps against the present slice, and pause if it is used up."""
        self._slice_left -= steps
        if self._slice_left < 0 and self._pause:
            self._slice_left = self._slice_steps
            self._pause(None)

    def _in_tree[T](self, read: Callable[..., T], *arguments: Any) -> T:
        """Call `read` with the root and these arguments, and again after each missing page."""
        while True:
            try:
                return read(self.root, *arguments)
            except MissingPagesError as missing:
                self._wait_for(missing)

    def _wait_for(self, missing: MissingPagesError) -> None:
        """Pause until a page is loaded; raises `missing` unless the transaction runs in slices."""
        if self._pause is None:
            try:
                raise missing
            finally:
                del missing  # a cycle with its traceback would keep the values of all frames
        self._pause(missing)

    # ------------------------------------------------------------------ reading

    def get(self, key: bytes) -> bytes | None:
        """The value of a key; None if it is absent."""
        value = self._changes[key] if key in self._changes else self._in_tree(self._cache.get, key)
        self.spend(1, len(key) + len(value or b""))
        return bytes(value) if type(value) is bytearray else value

    def peek(self, key: bytes) -> bytes | bytearray:
        """The value of a key or its draft, for reading a part of it; empty if it is absent.

        A transaction pays for the size of each value once, and for that of its first one not at
        all: no pause could divide one copy, and each further commit would write the value again.
        """
        is_in_tail = key in self._changes
        value = (self._changes[key] if is_in_tail else self._in_tree(self._cache.get, key)) or b""
        if not self._peeked:
            self.waived_steps = 0 if is_in_tail else len(value) // STEP_BYTES
        elif key not in self._peeked:
            self.spend(0, len(value))
        self._peeked.add(key)
        self.spend(1)
        return value

    def get_many(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values of up to `BATCH_ROWS` scattered keys. It misses all their pages at once."""
        if len(keys) == 1:
            return [self.get(keys[0])]
        changes, found = self._changes, None
        stored = sorted(filterfalse(changes.__contains__, keys))
        with suppress(MissingPagesError):
            found = dict(zip(stored, self._cache.get_many(self.root, stored), strict=True))
        if found is None:
            return [*map(self._loaded(sorted(keys)).get, keys)]
        values = [found[key] if key in found else changes[key] for key in keys]
        self.spend(len(keys), sum(map(len, keys)) + sum(map(len, filter(None, values))))
        return [bytes(value) if type(value) is bytearray else value for value in values]

    def _loaded(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Read sorted keys. At a missing page, ask for those of all further keys, in that order."""
        found = dict[bytes, bytes | None]()
        stored = [key for key in keys if key not in self._changes]
        for key in keys:
            try:
                if key not in self._changes and not self._cache.has_leaf(self.root, key):
                    self._cache.require(self.root, stored[bisect_left(stored, key) :])
            except MissingPagesError as missing:
                self._wait_for(MissingPagesError(missing.ids[:1], missing.ids[1:]))
            found[key] = self.get(key)
        return found

    def scan(
        self, start: bytes, stop: bytes, *, reverse: bool = False, skip: int = 0
    ) -> Iterator[Row]:
        """The rows from one key up to another, which is left out. Do not write meanwhile.

        It begins after `skip` rows, without reading most of these.
        """
        return chain.from_iterable(starmap(zip, self.blocks(start, stop, reverse, skip)))

    def blocks(
        self, start: bytes, stop: bytes, reverse: bool = False, skip: int = 0, speedup: int = 1
    ) -> Iterator[Columns]:
        """The rows of `scan`, in blocks that are not empty.

        A caller that takes less time for each row gives its `speedup`, and gets longer slices.
        """
        if skip > WALKED_MAX:
            start, stop, skip = self._skipped(start, stop, skip, reverse)
        gaps, edge = self._gaps, stop if reverse else start
        if gap := gaps.get((edge, reverse)):  # an earlier scan from this edge has passed it
            start, stop = (start, gap[0]) if reverse else (gap[1], stop)
        rows_max, deleted = min(1 + skip, BATCH_ROWS), 0.0
        while start < stop:
            keys, values, read, end = self._block(start, stop, rows_max, reverse)
            if not read:
                return
            self._slice_left += read - read // speedup
            self.spend(read, size_of(keys) + size_of(values))
            start, stop = (start, end) if reverse else (end, stop)
            if reverse:
                keys, values = [*keys][::-1], [*values][::-1]
            deleted += read - len(keys)
            if deleted > GAP_ROWS:
                if keys:
                    end = keys[0] + b"\0" if reverse else keys[0]
                gaps[edge, reverse] = (end, edge) if reverse else (edge, end)
                if len(gaps) > GAPS_MAX:
                    del gaps[next(iter(gaps))]
            if keys:
                deleted = -inf  # the gap has ended
            if skip < len(keys):
                yield (keys[skip : len(keys)], values[skip : len(keys)]) if skip else (keys, values)
            skip = max(0, skip - len(keys))
            rows_max = min(BLOCK_GROWTH * rows_max, BATCH_ROWS)

    def _block(
        self, start: bytes, stop: bytes, rows_max: int, reverse: bool
    ) -> tuple[Sequence[bytes], Sequence[bytes], int, bytes]:
        """Read the first or last stored rows of a range, and overlay them with the changes.

        Returns their keys and values in ascending order, their number including deleted ones, and
        the bound of the rest of the range.
        """
        keys, values = self._in_tree(self._cache.block, start, stop, rows_max, reverse)
        if keys:
            start, stop = (keys[0], stop) if reverse else (start, keys[len(keys) - 1] + b"\0")
        changed, size_bytes = dict[bytes, bytes | None](), 0
        for key in self._changes.irange(start, stop, inclusive=(True, False), reverse=reverse):
            value = self._changes[key]
            changed[key] = None if value is None else bytes(value)
            size_bytes += len(value or b"")
            if len(changed) == rows_max or size_bytes > BATCH_BYTES:
                start, stop = (key, stop) if reverse else (start, key + b"\0")
                break
        read = len(keys)
        if changed:
            stored = zip(keys, values, strict=True)
            rows = {key: value for key, value in stored if start <= key < stop} | changed
            living = {key: value for key, value in rows.items() if value is not None}
            keys = sorted(living)
            read, values = len(rows), [*map(living.__getitem__, keys)]
        return keys, values, read, start if reverse else stop

    def _skipped(
        self, start: bytes, stop: bytes, skip: int, reverse: bool
    ) -> tuple[bytes, bytes, int]:
        """Skip most of some rows by counts; returns the rest of the range, and of `skip`."""
        added, _ = self._differences(start, stop) if start < stop else (skip, 0)
        if skip <= added:
            return start, stop, skip
        stored, key = self._in_tree(self._cache.skip, start, stop, skip - added, reverse)
        if not key:
            return start, start, 0
        bound = key + b"\0" if reverse else key
        added, removed = self._differences(*((bound, stop) if reverse else (start, bound)))
        skip -= stored + added - removed
        return (start, bound, skip) if reverse else (bound, stop, skip)

    def count(self, start: bytes, stop: bytes) -> int:
        """How many rows `scan` would give, without reading them."""
        if start >= stop:
            return 0
        added, removed = self._differences(start, stop)
        return self._in_tree(self._cache.skip, start, stop, inf)[0] + added - removed

    def _differences(self, start: bytes, stop: bytes) -> list[int]:
        """How many rows of a range the changes add to the tree, and how many they remove."""
        if self._uncounted is None:
            self._uncounted, self._added, self._removed = map(SortedSet, (self._changes, (), ()))
        for key in [*self._uncounted.irange(start, stop)]:
            is_stored = self._in_tree(self._cache.get, key) is not None
            differing = self._removed if is_stored else self._added
            exists = self.get(key) is not None
            if exists == is_stored:
                differing.discard(key)
            else:
                differing.add(key)
            self._uncounted.remove(key)
        return [x.bisect_left(stop) - x.bisect_left(start) for x in (self._added, self._removed)]

    # ------------------------------------------------------------------ writing

    def put(self, key: bytes, value: bytes) -> None:
        """Set the value of a key."""
        self._change(key, value)

    def delete(self, key: bytes) -> None:
        """Delete a key, whether or not it exists."""
        self._change(key, None)

    def change_many(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Set the values of up to about `BATCH_ROWS` keys; None deletes a key."""
        changes = self._changes
        size_bytes = sum(map(len, rows)) + sum(map(len, filter(None, rows.values())))
        self._written_bytes += size_bytes + CHANGE_BYTES * len(rows)
        self.spend(len(rows) + size_bytes // STEP_BYTES)
        self._undo.extend(
            zip(rows, map(changes.__contains__, rows), map(changes.get, rows), strict=True)
        )
        changes.update(rows)
        if self._uncounted is not None or self._gaps:
            for key in rows:
                self._note_change(key)

    def patch(self, key: bytes, parts: Mapping[int, bytes], size_bytes: int) -> None:
        """Pad a value with zeros to a size, and overwrite its parts at some offsets."""
        draft = self._draft_of(key)
        growth_bytes = size_bytes - len(draft)
        before = {offset: draft[offset : offset + len(part)] for offset, part in parts.items()}
        changed_bytes = growth_bytes + sum(map(len, before.values()))
        self._written_bytes += changed_bytes + CHANGE_BYTES * len(parts)
        self.spend(changed_bytes // STEP_BYTES)
        self._undo.append(_Patched(draft, len(draft), before))
        draft += bytes(growth_bytes)
        _overwrite(draft, parts)

    def _draft_of(self, key: bytes) -> bytearray:
        value = self.peek(key)
        if isinstance(value, bytearray):
            return value
        self._written_bytes += len(value)
        self._change(key, b"")  # it checks the limits before the copy is made
        draft = self._changes[key] = bytearray(value)
        return draft

    def _change(self, key: bytes, value: bytes | None) -> None:
        changes, size_bytes = self._changes, len(key) + len(value or b"")
        self._written_bytes += size_bytes + CHANGE_BYTES
        self.spend(1 + size_bytes // STEP_BYTES)
        self._undo.append((key, key in changes, changes.get(key)))
        changes[key] = value
        if self._uncounted is not None or self._gaps:
            self._note_change(key)

    def _note_change(self, key: bytes) -> None:
        """Drop what `count` and `scan` remember about a key."""
        if self._uncounted is not None:
            self._uncounted.add(key)
        if self._gaps:
            for each in [each for each, (low, high) in self._gaps.items() if low <= key < high]:
                del self._gaps[each]

    def clear(self) -> None:
        """Delete all rows; this needs no page."""
        self._undo.append(_Cleared(self.root, self._changes))
        self._replace(EMPTY, SortedDict())

    def _replace(self, root: PageId, changes: SortedDict) -> None:
        self.root = root
        self._changes = changes
        self._uncounted = None
        self.names = None
        self._gaps.clear()

    def mark(self) -> int:
        """Return a point to which `undo` can go back; 0 is that of the last `keep`."""
        return len(self._undo)

    def undo(self, mark: int) -> None:
        """Take back all changes since a mark."""
        while len(self._undo) > mark:
            match self._undo.pop():
                case _Cleared(root, changes):
                    self._replace(root, changes)
                case _Patched(draft, size_bytes, parts):
                    del draft[size_bytes:]
                    _overwrite(draft, parts)
                case key, had_change, value:
                    if had_change:
                        self._changes[key] = value
                    else:
                        del self._changes[key]
                    self._note_change(key)
            self._pace(1)

    def keep(self) -> bool:
        """Make all changes a part of the tail; returns whether there were any."""
        self._gaps.clear()
        undo = self._undo
        if not undo:
            return False
        keys = list[bytes]()
        while undo:
            step = undo.popleft()
            if type(step) is tuple:
                keys.append(step[0])
            elif isinstance(step, _Cleared):
                keys, self._written, self.tail_bytes = [], {}, 0
                self.clears += 1
            if not undo or len(keys) == KEPT_AT_ONCE:
                kept, keys = self._keep_rows(keys), []
                for listener in self.on_keep:
                    listener(kept)
        return True

    def _keep_rows(self, keys: Iterable[bytes]) -> dict[bytes, bytes | None]:
        """Bring the changes of some keys into the tail; returns their values."""
        changes, written = self._changes, self._written
        kept = {key: changes[key] for key in keys if key in changes}  # or cleared later
        for key, value in kept.items():
            if type(value) is bytearray:
                kept[key] = changes[key] = bytes(value)
            earlier = written.get(key, b"")
            if value is None and earlier and self._is_only_in_tail(key):
                row = b""
                del changes[key], written[key]
            else:
                row = written[key] = _written(key, value)
            self.tail_bytes += len(row) - len(earlier)
            if self._pause:
                self._pace(1 + len(row) // STEP_BYTES)
        return kept

    def _is_only_in_tail(self, key: bytes) -> bool:
        """Whether this tree and the next surely lack a key, so that its delete needs no row."""
        try:
            return key not in self._being_saved and self._cache.get(self.root, key) is None
        except MissingPagesError:  # one row is cheaper than loading a page
            return False

    # ------------------------------------------------------------------ the tail

    def tail(self) -> bytes:
        """The kept changes that the tree lacks, as they lie in the register."""
        return b"".join(self._written.values())

    def changes(self, steps_max: float = inf) -> dict[bytes, bytes | None]:
        """Return adjacent changes of the tail for a `TreeRewrite`; they count as being saved.

        Successive calls go round the keys, so each takes the changes that have gathered longest.
        """
        assert not self._undo, "no transaction is open"
        tail, written, some = self._changes, self._written, dict[bytes, bytes | None]()
        at = tail.bisect_right(self._saved_up_to)
        self._saved_up_to = b""
        for key in chain(tail.islice(at), tail.islice(0, at)):
            some[key] = tail[key]
            steps_max -= 1 + len(written[key]) // STEP_BYTES
            if steps_max < 0:
                self._saved_up_to = key
                break
        self._being_saved = set(some)
        return some

    @property
    def tail_rows(self) -> int:
        """How many changes the tree lacks."""
        return len(self._written)

    def saved(self, root: PageId, changes: Mapping[bytes, bytes | None]) -> None:
        """Go on with a tree that was made from the present one and some of `changes`."""
        assert not self._undo, "no transaction is open"
        self.root, self._uncounted = root, None
        self._being_saved = ()
        tail = self._changes
        saved = [key for key, value in changes.items() if tail[key] == value]
        self.tail_bytes -= sum(map(len, map(self._written.pop, saved)))
        if len(saved) * REBUILT_SHARE > len(tail):  # in sorted order, which speeds up `update`
            self._changes = SortedDict({key: tail[key] for key in tail if key in self._written})
        else:
            for key in saved:
                del tail[key]


def batches[T](items: Iterable[T]) -> Iterator[list[T]]:
    """Divide items into lists of up to `BATCH_ROWS`."""
    rest = iter(items)
    while some := [*islice(rest, BATCH_ROWS)]:
        yield some


def _overwrite(draft: bytearray, parts: Mapping[int, bytes | bytearray]) -> None:
    for offset, part in parts.items():
        draft[offset : offset + len(part)] = part


def _written(key: bytes, value: bytes | None) -> bytes:
    if value is None:
        return _LENGTHS.pack(len(key), _DELETED) + key
    return _LENGTHS.pack(len(key), len(value)) + key + value


def _changes_in(tail: bytes) -> dict[bytes, bytes | None]:
    """Decode the rows of a tail; a deleted row has None."""
    changes = dict[bytes, bytes | None]()
    at = 0
    while at + _LENGTHS.size <= len(tail):
        key_bytes, value_bytes = _LENGTHS.unpack_from(tail, at)
        key_at = at + _LENGTHS.size
        at = key_at + key_bytes
        key = tail[key_at:at]
        if value_bytes == _DELETED:
            changes[key] = None
        else:
            changes[key] = tail[at : at + value_bytes]
            at += value_bytes
    if at != len(tail):
        raise UnpackError("a tail ends within a row")
    return changes

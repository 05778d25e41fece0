"""The keys of a database, and one of them as the `Value` of `redis.core.commands.interface`."""

import random
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import islice, takewhile
from math import inf
from typing import Any, Final, TypeAlias

import attrs
from sortedcontainers import SortedSet as SortedNames

from cluster.core.types import KEY_BYTES_MAX
from cluster.redis.core.commands.answers import Answer, Problem
from cluster.redis.core.commands.cell import (
    TOO_LONG,
    WRONG_TYPE,
    CommandError,
    Patches,
    patched,
    patched_size,
)
from cluster.redis.core.commands.packed import Hash, List, Set, SortedSet
from cluster.redis.core.commands.table import CommandFunctions
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.collection import RowCollection
from cluster.redis.core.ordered.commands.elements import RowList
from cluster.redis.core.ordered.commands.entries import RowStream
from cluster.redis.core.ordered.commands.expiring_hash import FIELD_ROWS, ExpiringHash
from cluster.redis.core.ordered.commands.layout import (
    EXPIRY,
    FIELD_EXPIRY,
    HEAD,
    KEY,
    STRING,
    number_bytes,
)
from cluster.redis.core.ordered.commands.members import RowHash, RowSet, RowSortedSet
from cluster.redis.core.ordered.rows import Rows, batches

NAMES_MIN: Final = 100
NAMES_MAX: Final = 1_000_000
"""Databases with so many keys get an index of their names, once KEYS asks for a prefix."""
ROWS_AT_ONCE: Final = 100
"""Whoever needs many keys, but not their strings, reads so many rows at a time."""

_IN_ROWS: Final[Mapping[type, type[RowCollection]]] = {
    List: RowList,
    Hash: RowHash,
    Set: RowSet,
    SortedSet: RowSortedSet,
}
_KINDS: Final[Sequence[type[RowCollection]]] = (*_IN_ROWS.values(), RowStream)
_BY_LETTER: Final = {each.letter: each for each in _KINDS}
_SHORT: Final = b"s"
_LONG: Final = b"t"
_ABSENT: Final = b""


@attrs.define(slots=False)
class KeyRows:
    """The keys of a database at one moment.

    Attributes:
        rows: hold them.
        wall_ms: the wall clock.
        value_max: most bytes of a string or a member.
        seed: of random choices.
        prefixes: if there are any, commands on all keys see only those that begin with one.
        room_bytes: returns by how much the rows may grow if the transaction takes a task.
        changed: the expiry of each key that was written or has expired; None if it was deleted.
        expired: those that were deleted, or have lost fields, because their time had come.
        stirred: streams whose groups have changed. That concerns their readers, but not WATCH.
    """

    rows: Rows
    wall_ms: int
    value_max: int
    seed: int
    prefixes: tuple[bytes, ...]
    room_bytes: Callable[[], float] = lambda: inf
    changed: dict[bytes, int | None] = attrs.Factory(dict)
    expired: list[bytes] = attrs.Factory(list)
    stirred: list[bytes] = attrs.Factory(list)

    @cached_property
    def rng(self) -> random.Random:
        """The random numbers of all commands."""
        return random.Random(f"{self.wall_ms} {self.seed}")  # noqa: S311 - no secret

    def cell(self, key: bytes) -> "RowCell":
        """Read a key. Only the cell that was read last may change it."""
        digest = layout.digest_of(key if len(key) <= KEY_BYTES_MAX else layout.stand_in(key))
        return self._looked_up(key, digest, self.rows.get(KEY + digest))

    def cells(self, keys: Iterable[bytes]) -> Iterator["RowCell"]:
        """The `cell` of each key in turn. Their rows are read in batches."""
        for some in batches(keys):
            digests = [*map(layout.digest_of, map(layout.stand_in, some))]
            rows = self.rows.get_many([KEY + each for each in digests])
            for key, digest, row in zip(some, digests, rows, strict=True):
                # A key that is named twice may have changed since its row was read.
                yield self.cell(key) if key in self.changed else self._looked_up(key, digest, row)

    def _looked_up(self, key: bytes, digest: bytes, row: bytes | None) -> "RowCell":
        cell = RowCell(self, key, digest, row)
        return self._unless_expired(cell) if cell.expiry_ms or cell.field_expiry_ms else cell

    def cell_in(self, row: bytes) -> "RowCell":
        """The key that has this row. This may write, so a scan has to end first."""
        row = layout.with_whole_key(self.rows, row)
        key = key_in(row)
        self.rows.spend(1)
        digest = layout.digest_of(layout.stand_in(key))
        return self._unless_expired(RowCell(self, key, digest, row))

    def candidates(self, prefix: bytes) -> Iterable[bytes]:
        """The rows of all keys that begin with a prefix, and maybe of others; see `without_string`.

        The index is only in memory. Deleted keys stay in it, since a delete may be undone.
        """
        rows = self.rows
        every = (self.without_string(row) for _, row in layout.below(rows, KEY))
        if not prefix or not NAMES_MIN <= layout.counter(rows, layout.KEY_COUNT) < NAMES_MAX:
            return every
        if rows.names is None:
            names = SortedNames(map(layout.stand_in, self.changed))
            for row in every:
                names.add(key_in(row))
            rows.names = names
        prefix = prefix[: layout.KEPT_BYTES]
        found = takewhile(lambda name: name.startswith(prefix), rows.names.irange(prefix))
        return self._rows_without_string([*map(layout.digest_of, found)])

    def _rows_without_string(self, digests: Sequence[bytes]) -> Iterator[bytes]:
        for start in range(0, len(digests), ROWS_AT_ONCE):
            some = self.rows.get_many(
                [KEY + each for each in digests[start : start + ROWS_AT_ONCE]]
            )
            yield from map(self.without_string, filter(None, some))

    def without_string(self, row: bytes) -> bytes:
        """Cut a short string off the row of its key: a search keeps and counts no values."""
        letter, _, key_bytes = HEAD.unpack_from(row)
        if letter != _SHORT:
            return row
        end = HEAD.size + key_bytes
        self.rows.release(len(row) - end)
        return row[:end]

    def due(self, count: int, index: bytes = EXPIRY) -> list[bytes]:
        """The digests of up to this many keys that have expired, or whose first field has."""
        due = self.rows.scan(index, index + number_bytes(self.wall_ms + 1))
        return [key[-layout.DIGEST_BYTES :] for key, _ in islice(due, count)]

    def expire(self, digests: Sequence[bytes]) -> None:
        """Delete those of some keys that have expired."""
        for row in [*self._rows_without_string(digests)]:
            self.cell_in(row)  # reading an expired key deletes it

    def evict(self, rows: Mapping[bytes, bytes]) -> list[bytes]:
        """Delete the keys with these rows, by row key. Returns those that had not expired.

        Strings are deleted together, since each write to a full cache pays for that.
        """
        strings, others, deleted = list[bytes](), list[bytes](), dict[bytes, None]()
        for row_key, row in rows.items():
            letter, expiry_ms, key_bytes = HEAD.unpack_from(row)
            if letter in _BY_LETTER or key_bytes == KEY_BYTES_MAX or 0 < expiry_ms <= self.wall_ms:
                if not (cell := self.cell_in(row)).is_absent:
                    cell.end()
                    others.append(cell.key)
                continue
            strings.append(row[HEAD.size : HEAD.size + key_bytes])
            digest, deleted[row_key] = row_key[len(KEY) :], None
            if letter == _LONG:
                deleted[STRING + digest] = None
            if expiry_ms:
                deleted[EXPIRY + number_bytes(expiry_ms) + digest] = None
        self.rows.change_many(deleted)
        layout.add(self.rows, layout.KEY_COUNT, -len(strings))
        self.changed.update(dict.fromkeys(strings))
        return strings + others

    def reclaim_fields(self, rows_max: int) -> None:
        """Delete about so many rows of expired hash fields."""
        end = self.rows.mark() + rows_max
        for row in self._rows_without_string(self.due(rows_max // FIELD_ROWS + 1, FIELD_EXPIRY)):
            cell = self.cell_in(row)  # ends the fields that have expired
            if 0 < cell.field_expiry_ms <= self.wall_ms:
                fields, is_changed = cell.expiring_hash(), cell.key in self.changed
                fields.reclaim(max(0, end - self.rows.mark()) // FIELD_ROWS + 1)
                cell.keep(fields)
                if not is_changed:  # these fields were gone already, so WATCH must not notice
                    del self.changed[cell.key]
            if self.rows.mark() >= end:
                return

    def _unless_expired(self, cell: "RowCell") -> "RowCell":
        """Delete a key or fields whose time has come, so that no slower clock brings them back."""
        if 0 < cell.expiry_ms <= self.wall_ms:
            self.end_expired(cell)
        elif 0 < cell.field_expiry_ms <= self.wall_ms:
            fields = cell.expiring_hash()
            if fields.expire(self.wall_ms):
                self.keep_unexpired(cell, fields)
        return cell

    def keep_unexpired(self, cell: "RowCell", fields: ExpiringHash) -> None:
        """Store a hash of which fields have expired."""
        self.expired.append(cell.key)
        cell.keep(fields)

    def end_expired(self, cell: "RowCell") -> None:
        """Delete a key that has expired."""
        self.expired.append(cell.key)
        expiry_ms = cell.expiry_ms
        cell.end()
        self.changed[cell.key] = expiry_ms

    def note_write(self, cell: "RowCell") -> None:
        """Note that a key was written or deleted."""
        self.changed[cell.key] = None if cell.is_absent else cell.expiry_ms

    def note_event(self, name: str, key: bytes) -> None:
        """Note a keyspace event that the row of its key does not show; see `events.noting`."""


def key_in(row: bytes) -> bytes:
    """The key that has this row."""
    return row[HEAD.size : HEAD.size + HEAD.unpack_from(row)[-1]]


class RowCell:
    """One key. Each change is written to the rows at once; see `KeyCell` for the methods."""

    field_expiry_ms = 0
    """The earliest expiry among the fields of its hash; 0 if there is none."""

    def __init__(self, keys: KeyRows, key: bytes, digest: bytes, row: bytes | None) -> None:
        self.key: Final = key
        self.wall_ms = keys.wall_ms
        self.value_max = keys.value_max
        self.handled = 0
        self._keys: Final = keys
        self._rows: Final = keys.rows
        self._digest: Final = digest
        self._letter: bytes = _ABSENT
        self._content, self.expiry_ms = b"", 0
        self._collection: RowCollection | None = None
        if row is not None:
            self._letter, self.expiry_ms, key_bytes = HEAD.unpack_from(row)
            self._content = row[HEAD.size + key_bytes :]
            if kind := _BY_LETTER.get(self._letter):
                if kind is RowHash and not row.endswith(layout.NO_NUMBERS):
                    self._collection = fields = ExpiringHash(
                        self._rows, self.value_max, self._content
                    )
                    self.field_expiry_ms = fields.first_expiry_ms
                else:
                    self._collection = kind(self._rows, self.value_max, self._content)

    @property
    def rng(self) -> random.Random:
        """Random numbers."""
        return self._keys.rng

    @property
    def is_absent(self) -> bool:
        """Whether there is no value."""
        return self._letter == _ABSENT

    def check_picks(self, count: int, size_bytes: int) -> None:
        """Raise `TooManyRowsError` at once if picking so many members would meet a limit."""
        self._rows.foresee(count, size_bytes)

    def counted[T](self, items: Iterable[T]) -> Iterator[T]:
        """Pass on some items, each as a step of work."""
        for item in items:
            self._rows.spend(1)
            yield item

    def type_name(self) -> str:
        """The answer to TYPE."""
        if self._collection is not None:
            return self._collection.type_name
        return "none" if self.is_absent else "string"

    def size_bytes(self, samples: int) -> int:
        """About how many bytes its rows have."""
        own = len(KEY + self._digest) + HEAD.size + len(self.key)
        if self._collection is None:
            return own + len(self.string() or b"")
        return own + len(self._content) + self._collection.size_bytes(samples)

    def string(self) -> bytes | None:
        """The value as string."""
        if self._collection is not None:
            raise CommandError(WRONG_TYPE)
        if self._letter == _LONG:
            return self._rows.get(STRING + self._digest)
        return None if self.is_absent else self._content

    def peek(self) -> bytes | bytearray:
        """The string, for a command that reads a part of it. The next change may alter it."""
        if self._letter == _LONG:
            return self._rows.peek(STRING + self._digest)
        return self.string() or b""

    def patch(self, patches: Patches) -> None:
        """Overwrite parts of a string, and keep the expiry."""
        if self._letter == _LONG:
            size_bytes = patched_size(self.peek(), patches, self.value_max)
            self._rows.patch(STRING + self._digest, patches, size_bytes)
            self._keys.note_write(self)
        else:
            self.put(patched(self.peek(), patches, self.value_max))

    def put(self, string: bytes) -> None:
        """Replace a string, and keep the expiry."""
        self.replace(string, self.expiry_ms)

    def put_integer(self, number: int) -> None:
        """Replace a string by an integer, and keep the expiry."""
        self.put(b"%d" % number)

    def replace(self, string: bytes, expiry_ms: int = 0) -> None:
        """Replace a value of any type, and its expiry."""
        if len(string) > self.value_max:
            raise CommandError(TOO_LONG)
        self._drop()
        if len(string) > layout.SHORT_STRING_BYTES:
            self._rows.put(STRING + self._digest, string)
            self._write(_LONG, b"", expiry_ms)
        else:
            self._write(_SHORT, string, expiry_ms)

    def members(self, kind: type) -> Any:
        """The collection, given the class that it has in ordinary databases."""
        return self.collection(_IN_ROWS[kind])

    def collection[C: RowCollection](self, kind: type[C]) -> C:
        """The collection that the key holds; a new one if it is absent.

        Raises:
            CommandError: it holds another type of value.
        """
        if self.is_absent:
            return kind(self._rows, self.value_max)
        if not isinstance(self._collection, kind):
            raise CommandError(WRONG_TYPE)
        return self._collection

    def expiring_hash(self) -> ExpiringHash:
        """The same for a hash, with the methods for the expiries of its fields."""
        return ExpiringHash(self._rows, self.value_max, self.collection(RowHash).content())

    def keep(self, collection: RowCollection) -> None:
        """Store the collection after a change."""
        self._collection = collection
        if type(collection) is ExpiringHash:
            self._index_fields(collection.first_expiry_ms)
        if collection.exists:
            self._write(collection.letter, collection.content(), self.expiry_ms)
        else:
            self.end()

    def end(self) -> None:
        """Delete the key."""
        if not self.is_absent:
            self._drop()
            self._write(_ABSENT, b"", 0)

    def expire_at(self, expiry_ms: int) -> None:
        """Set when the key expires."""
        self._write(self._letter, self._content, expiry_ms)

    def give(self, other: "RowCell", *, is_copy: bool) -> None:
        """Move or copy value and expiry to another key. A move touches no members."""
        collection = self._collection
        if collection is None:
            other.replace(self.string() or b"", self.expiry_ms)
        else:
            other.end()
            other.keep(collection.duplicate() if is_copy else collection)
            other.expire_at(self.expiry_ms)
        if not is_copy:
            self._collection = None  # so that `end` leaves the rows of the members
            self.end()

    def _drop(self) -> None:
        """Delete the rows that the value has apart from that of the key."""
        if self.field_expiry_ms:
            self._index_fields(0)
        if self._collection is not None:
            self._collection.drop()
            self._collection = None
        elif self._letter == _LONG:
            self._rows.delete(STRING + self._digest)

    def _index_fields(self, expiry_ms: int) -> None:
        """Note the earliest expiry of a field in the index by which upkeep finds the key."""
        if self.field_expiry_ms not in (0, expiry_ms):
            self._rows.delete(FIELD_EXPIRY + number_bytes(self.field_expiry_ms) + self._digest)
        if expiry_ms not in (0, self.field_expiry_ms):
            self._rows.put(FIELD_EXPIRY + number_bytes(expiry_ms) + self._digest, b"")
        self.field_expiry_ms = expiry_ms

    def _write(self, letter: bytes, content: bytes, expiry_ms: int) -> None:
        """Write the row of the key, and keep the number of keys and the index by expiry right."""
        rows = self._rows
        key = self.key
        digest = self._digest
        if len(key) > KEY_BYTES_MAX:
            self._write_long_key(is_deleted=letter == _ABSENT)
            key = layout.stand_in(key)
        if letter == _ABSENT:
            rows.delete(KEY + digest)
        else:
            rows.put(KEY + digest, HEAD.pack(letter, expiry_ms, len(key)) + key + content)
        if self.is_absent != (letter == _ABSENT):
            count = layout.add(rows, layout.KEY_COUNT, 1 if self.is_absent else -1)
            if rows.names is not None:
                rows.names.add(key)
                # Deleted keys stay in the index of names, so it is dropped once it is too large.
                if len(rows.names) > min(2 * count + NAMES_MIN, NAMES_MAX):
                    rows.names = None
        if self.expiry_ms and self.expiry_ms != expiry_ms:
            rows.delete(EXPIRY + number_bytes(self.expiry_ms) + digest)
        if expiry_ms and self.expiry_ms != expiry_ms:
            rows.put(EXPIRY + number_bytes(expiry_ms) + digest, b"")
        self._letter = letter
        self._content = content
        self.expiry_ms = expiry_ms
        self._keys.note_write(self)
        if 0 < expiry_ms <= self.wall_ms:
            self.end()

    def _write_long_key(self, *, is_deleted: bool) -> None:
        """Add or delete the row that has all of a long key."""
        if is_deleted:
            self._rows.delete(layout.LONG_KEY + self._digest)
        elif self.is_absent:
            if len(self.key) > layout.LONG_KEY_BYTES_MAX:
                limit = f"{layout.LONG_KEY_BYTES_MAX} bytes here, not {len(self.key)}"
                raise CommandError(Problem(f"ERR a key has at most {limit}", is_limit=True))
            self._rows.put(layout.LONG_KEY + self._digest, self.key)


KeysFunction: TypeAlias = Callable[[KeyRows, Sequence[bytes]], Answer]
"""Executes a command, given its arguments."""
ON_ROWS: Final = CommandFunctions[KeysFunction]()
"""The commands that are more here than the `function` of their row on each key."""

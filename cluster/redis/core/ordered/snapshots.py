"""Reads a database as of one commit, without its leader: pages never change.

The methods are generators. They yield the ids of pages that the caller has to load into the cache,
of which the first is needed, and return their result.
"""

import struct
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import chain, islice
from math import inf
from typing import Final

import attrs

from cluster.core.types import hash_of
from cluster.redis.core.commands.answers import number_text, without_negative_zero
from cluster.redis.core.ordered.commands import layout
from cluster.redis.core.ordered.commands.entries import RowStream, words_in
from cluster.redis.core.ordered.commands.keys import key_in
from cluster.redis.core.ordered.commands.members import RowSortedSet
from cluster.redis.core.ordered.commands.stream_notes import ID_BYTES, id_text, words_of
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.pieces import (
    MEMBER_WEIGHT,
    STREAM,
    STRING,
    KeyPiece,
    Member,
    weight_of,
)
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.tree import MissingPagesError, PageCache, PageId, Row

type Loading[T] = Generator[Sequence[PageId], None, T]

KEYS_MAX: Final = 500
"""Most keys that one call looks at."""
KEYS_AHEAD: Final = 32
"""Keys whose first members are loaded together: they lie anywhere in the tree."""
NEIGHBOURS_FIRST: Final = 4
"""Pages that are loaded together at first."""
EXPIRY_SAMPLES: Final = 8
"""Keys from which the mean time to live is estimated; each may cost a page."""
_AFTER_EXPIRIES: Final = layout.after(layout.EXPIRY)
SIZES_BYTES: Final = 1 << 20
"""A step of measuring ends when it has read this much."""

_TYPE_NAMES: Final = {b"l": "list", b"h": "hash", b"u": "set", b"z": "zset", b"x": STREAM}
_MEMBER_ID: Final = slice(len(layout.MEMBER), len(layout.MEMBER + layout.number_bytes(0)))
_PLACE: Final = struct.Struct(f">{layout.DIGEST_BYTES}sQ")
_NOTES: Final = b"\xff" * (ID_BYTES + 1)
"""The places of a stream's notes begin with this, so they are after all entries."""


@attrs.frozen
class SnapshotPage:
    """Some pieces, and where the next ones begin; None: there are no more."""

    pieces: list[KeyPiece]
    cursor: bytes | None


@attrs.frozen
class SnapshotKeys:
    """Some keys, and where the next ones begin; None: there are no more."""

    keys: list[bytes]
    cursor: bytes | None


class Snapshot:
    """One commit of a database.

    A cursor is the digest of a key, the number of its members that were read, and the end of the
    row key of the next one. The first cursor is empty.

    Args:
        cache: gets the pages.
        head: the commit.
        wall_ms: keys that have expired by then are left out.
    """

    def __init__(self, cache: PageCache, head: Head, wall_ms: int) -> None:
        self.head: Final = head
        self._cache: Final = cache
        self._rows: Final = Rows(cache, head.root, head.tail)
        self._wall_ms: Final = wall_ms

    def count(self) -> Loading[int]:
        """The number of keys, with those that have expired and are not deleted yet."""
        return _loading(lambda: layout.counter(self._rows, layout.KEY_COUNT))

    def expiries(self) -> Loading[tuple[int, int]]:
        """How many keys expire, and the mean milliseconds left to evenly spaced ones of them."""
        count = yield from _loading(lambda: self._rows.count(layout.EXPIRY, _AFTER_EXPIRIES))
        samples = min(count, EXPIRY_SAMPLES)
        total_ms = 0
        for number in range(samples):
            place = int((number + 0.5) * count / samples)
            total_ms += yield from _loading(partial(self._left_ms, place))
        return count, total_ms // max(1, samples)

    def _left_ms(self, place: int) -> int:
        """The time left to the key at a place in the order of expiry."""
        key, _ = next(self._rows.scan(layout.EXPIRY, _AFTER_EXPIRIES, skip=place))
        end_ms = int.from_bytes(key[len(layout.EXPIRY) : -layout.DIGEST_BYTES])
        return max(0, end_ms - self._wall_ms)

    def verify(self, pages_max: int) -> Loading[None]:
        """Load all pages above the leaves, and a sample of `pages_max` that changes little."""
        ids = yield from _loading(lambda: self._cache.reachable(self._rows.root))
        if some := sorted(ids, key=hash_of)[:pages_max]:
            yield some
        yield from _loading(lambda: [*map(self._cache.page, some)])

    def keys(self, cursor: bytes, is_wanted: Callable[[bytes], bool]) -> Loading[SnapshotKeys]:
        """The next keys."""
        rows, after = yield from self._key_rows(cursor, is_wanted)
        return SnapshotKeys([key_in(row) for _, row in rows], after)

    def member_bytes(self, cursor: bytes) -> Loading[tuple[Counter[int], bytes | None]]:
        """The bytes of the next members, by the id of their collection, and the next cursor."""

        def read() -> tuple[Counter[int], bytes | None]:
            sizes, weight = Counter[int](), 0
            for key, value in self._rows.scan(cursor or layout.MEMBER, layout.after(layout.MEMBER)):
                if weight > SIZES_BYTES:
                    return sizes, key
                sizes[int.from_bytes(key[_MEMBER_ID]) & ~layout.NOTES] += len(value)
                weight += MEMBER_WEIGHT + len(value)
            return sizes, None

        return _loading(read)

    def sizes(
        self, cursor: bytes, member_bytes: Mapping[int, int]
    ) -> Loading[tuple[list[tuple[int, bytes]], bytes | None]]:
        """The next pairs of size and key, given the sizes of collections, and the next cursor."""
        rows, after = yield from self._key_rows(cursor, lambda _: True)
        sizes = list[tuple[int, bytes]]()
        bytes_max = self._cache.memory_bytes + SIZES_BYTES
        for digest, row in rows:
            if self._cache.memory_bytes > bytes_max:
                return sizes, digest
            if row[:1] in _TYPE_NAMES:
                size = member_bytes.get(layout.CONTENT.unpack(_content_of(row))[0], 0)
            else:
                [[string]], _ = yield from _loading(partial(self._members, row, b"", 0))
                size = len(string)
            sizes.append((len(key_in(row)) + size, key_in(row)))
        return sizes, after

    def first_piece(self, key: bytes, weight_max: int) -> Loading[KeyPiece | None]:
        """The beginning of a key; None if it is absent."""
        cursor = layout.digest_of(layout.stand_in(key))
        row = yield from _loading(lambda: self._rows.get(layout.KEY + cursor))
        if row is None or self._has_expired(row):
            return None
        if row[:1] == RowSortedSet.letter:
            members = yield from _loading(lambda: self._lowest_scores(row, weight_max))
        else:
            members, _ = yield from _loading(lambda: self._members(row, b"", weight_max))
        return attrs.evolve(_piece_of(row), key=key, members=members)

    def _lowest_scores(self, row: bytes, weight_max: int) -> list[Member]:
        """The first members of a sorted set. Its rows by name are in the order of their digests."""
        members, left = list[Member](), weight_max
        sorted_set = RowSortedSet(self._rows, 0, _content_of(row))
        for score, name in sorted_set.by_score(-inf, inf, is_reversed=False):
            left -= weight_of(member := [number_text(without_negative_zero(score)), name])
            if members and left < 0:
                break
            members.append(member)
        return members

    def pieces(
        self, cursor: bytes, is_wanted: Callable[[bytes], bool], weight_max: int
    ) -> Loading[SnapshotPage]:
        """The next pieces: of at most this weight together, unless a single member has more."""
        rows, after = yield from self._key_rows(cursor, is_wanted)
        cursor_digest, at = _PLACE.unpack_from(cursor.ljust(_PLACE.size, b"\0"))
        pieces, weight_left = list[KeyPiece](), weight_max
        for index, (digest, row) in enumerate(rows):
            if not index % KEYS_AHEAD:
                yield from self._load_ahead([row for _, row in rows[index : index + KEYS_AHEAD]])
            start, at = (cursor[_PLACE.size :], at) if digest == cursor_digest else (b"", 0)
            piece, next_member = yield from _loading(
                partial(self._piece, row, start, at, weight_max)
            )
            weight_left -= piece.weight
            if pieces and weight_left < 0:
                return SnapshotPage(pieces, digest)
            pieces.append(piece)
            if next_member:
                return SnapshotPage(pieces, _PLACE.pack(digest, piece.end) + next_member)
        return SnapshotPage(pieces, after)

    def _key_rows(
        self, cursor: bytes, is_wanted: Callable[[bytes], bool]
    ) -> Loading[tuple[list[Row], bytes | None]]:
        """The digests and rows of the next keys, and the cursor after them."""
        start, stop = layout.KEY + cursor[: layout.DIGEST_BYTES], layout.after(layout.KEY)
        found = yield from _loading(lambda: [*islice(self._rows.scan(start, stop), KEYS_MAX + 1)])
        rows = list[Row]()
        for key, row in found:
            whole = yield from _loading(partial(layout.with_whole_key, self._rows, row))
            rows.append((key[len(layout.KEY) :], whole))
        next_cursor = None
        if len(rows) > KEYS_MAX:
            next_cursor, _ = rows.pop()
        wanted = [
            (digest, row)
            for digest, row in rows
            if is_wanted(key_in(row)) and not self._has_expired(row)
        ]
        return wanted, next_cursor

    def _has_expired(self, row: bytes) -> bool:
        return 0 < int(layout.HEAD.unpack_from(row)[1]) <= self._wall_ms

    def _load_ahead(self, rows: Sequence[bytes]) -> Loading[None]:
        """Ask at once for the next missing page of each collection among these rows of keys."""
        missing = dict[PageId, None]()
        for row in rows:
            try:
                if row[:1] in _TYPE_NAMES:
                    next(self._member_rows(row, b""), None)
            except MissingPagesError as error:
                missing[error.ids[0]] = None
        if missing:
            yield [*missing]

    def _member_rows(self, row: bytes, start: bytes) -> Iterator[Row]:
        """The members of a collection from one on: the ends of their row keys, and their rows."""
        prefix = layout.MEMBER + layout.number_bytes(layout.CONTENT.unpack(_content_of(row))[0])
        # The members of lists and streams have no names.
        prefix += b"" if row[:1] in b"lx" else layout.BY_NAME
        for key, value in self._rows.scan(prefix + start, layout.after(prefix)):
            yield key[len(prefix) :], value

    def _piece(self, row: bytes, start: bytes, at: int, weight_max: int) -> tuple[KeyPiece, bytes]:
        """A piece of a backup, and where the next one begins; empty if there is none."""
        piece = _piece_of(row)
        notes: Iterable[tuple[bytes, Member]] = ()
        stream = RowStream(self._rows, 0, _content_of(row)) if piece.type_name == STREAM else None
        if stream is not None and (count := stream.count_notes()):
            piece = attrs.evolve(piece, length=piece.length + count)
            notes = _notes(stream, start)
        members, rest = self._members(row, start, weight_max, notes)
        return attrs.evolve(piece, members=members, at=at), rest

    def _members(
        self, row: bytes, start: bytes, weight_max: int, notes: Iterable[tuple[bytes, Member]] = ()
    ) -> tuple[list[Member], bytes]:
        """Some members of a key, and where the next one is; empty if there is none."""
        kind = _TYPE_NAMES.get(row[:1])
        if kind is None:
            long_key = layout.STRING + layout.digest_of(layout.stand_in(key_in(row)))
            string = self._rows.get(long_key) if row[:1] == layout.STRING else _content_of(row)
            return [[string or b""]], b""
        members, left = list[Member](), weight_max
        own = ((at, _member_of(kind, at, value)) for at, value in self._member_rows(row, start))
        for place, member in chain(own, notes):
            left -= weight_of(member)
            if members and left < 0:
                return members, place
            members.append(member)
        return members, b""


def _loading[T](read: Callable[[], T]) -> Loading[T]:
    """Call a function until it misses no page; each attempt loads twice as many neighbours."""
    pages_max = NEIGHBOURS_FIRST
    while True:
        try:
            return read()
        except MissingPagesError as missing:
            ids = missing.ids[:pages_max]
        yield ids
        pages_max *= 2


def _notes(stream: RowStream, start: bytes) -> Iterator[tuple[bytes, Member]]:
    if start <= _NOTES:
        yield _NOTES, words_of(attrs.evolve(stream.notes.past(), last_id=stream.last_id))
    for place, words in stream.notes.written(start[len(_NOTES) :]):
        yield _NOTES + place, words


def _content_of(row: bytes) -> bytes:
    return row[layout.HEAD.size + len(key_in(row)) :]


def _piece_of(row: bytes) -> KeyPiece:
    """A piece without members for the row of a key."""
    letter, expiry_ms, _ = layout.HEAD.unpack_from(row)
    kind = _TYPE_NAMES.get(letter, STRING)
    length = 1
    last_id = b""
    if kind != STRING:
        _, length, *numbers = layout.CONTENT.unpack(_content_of(row))
        last_id = b"%d-%d" % tuple(numbers) if kind == STREAM else b""
    return KeyPiece(key_in(row), kind, (), length, 0, expiry_ms, last_id)


def stored_bytes(kind: str, member: Member) -> int:
    """The bytes that `Snapshot.sizes` counts for a member: those from which `_member_of` reads."""
    if kind == STREAM:
        return sum(len(layout.sized(word)) for word in member[1:])
    if kind == "zset":
        return len(layout.sized(member[1])) + layout.DOUBLE.size
    name, *rest = member
    return len(name if kind in {"list", STRING} else layout.sized(name)) + sum(map(len, rest))


def _member_of(kind: str, place: bytes, value: bytes) -> Member:
    if kind == "list":
        return [value]
    if kind == STREAM:
        return [id_text(int.from_bytes(place)), *words_in(value)]
    name, end = layout.sized_at(value)
    if kind == "zset":
        (score,) = layout.DOUBLE.unpack(value[end:])
        return [number_text(without_negative_zero(score)), name]
    return [name, value[end:]] if kind == "hash" else [name]

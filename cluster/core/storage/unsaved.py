"""Tracks the keys of a table that have changed since the journal last saved them.

Only keys are listed, and the journal saves each key's state when it reaches that key. A key that
was written a thousand times meanwhile is saved once, and a slow disk costs memory only for keys.
Above `NOTED_KEYS_MAX` keys, whole partitions are tracked instead.

**Each saved state is a snapshot of the key**: either its record or its absence. Replaying the
states in order, with the last one winning, reproduces the table. Merging the records would not be
enough: a purged register outranks all later records for its key (see `retired_registers`), so it
must not come back.

The keys in a flush (`begin`) are kept until they are known to be on disk (`saved`). If the flush
fails, they become unsaved again (`failed`).
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress
from typing import Final, Protocol

import attrs

from cluster.core.reserved_keys import PREFIX
from cluster.core.types import Stamp, partition_of, partition_shift

NOTED_KEYS_MAX: Final = 1 << 17
"""The maximum number of individually tracked keys. Resizing a larger dict would block the loop."""

PORTION_KEYS: Final = 500
PORTION_BYTES: Final = 256 * 1024
"""The limits of one portion (about 0.3 ms of work). Its last record may exceed the byte limit."""

FULLNESS_MIN: Final = 0.1
"""Even an empty portion counts as this fraction of a full one."""

PORTIONS_AT_ONCE: Final = 3
"""The number of full portions per message to the journal. Fetching a message takes about three
event loop passes, so a flush averages one portion per pass.
"""


@attrs.frozen
class Portion:
    """A batch of key states to save.

    Attributes:
        dropped: the partitions whose previously saved states are obsolete.
        keys: the keys, without duplicates.
        records: the record of each key, or b"" if the table holds none.
        retired: retired registers among the keys, with their ballots (see `retired_registers`).
        watermarks: partitions with their eviction watermarks (see `memory.watermarks`).
    """

    dropped: list[int] = attrs.field(factory=list)
    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    retired: list[tuple[bytes, Stamp]] = attrs.field(factory=list)
    watermarks: list[tuple[int, bytes]] = attrs.field(factory=list)


class Saved(Protocol):
    """The part of a table's interface that the journal needs."""

    def states_of(
        self, keys: Sequence[bytes], partition: int | None = None
    ) -> tuple[list[bytes], list[tuple[bytes, Stamp]]]:
        """Return the keys' records, and the key and ballot of each retired register among them.

        A key without a record gets b"". If all keys are in one `partition`, passing it is faster.
        """

    def keys_in(self, partition: int) -> list[bytes]:
        """Return a partition's keys that have a state to save."""

    def watermarks_of(self, partition: int) -> bytes:
        """Return a partition's eviction watermarks, or b"" if there are none."""


class Unsaved:
    """The unsaved keys and partitions of one table.

    Attributes:
        flushed_bytes: the size of the individually tracked records in the last flush.
    """

    __slots__ = (
        "_compacted",
        "_keys",
        "_partitions",
        "_shift",
        "_taken_keys",
        "_taken_partitions",
        "flushed_bytes",
    )

    def __init__(self, partitions: int) -> None:
        """Start with nothing to save.

        Args:
            partitions: the number of partitions in the ring.
        """
        self._shift: Final = partition_shift(partitions)
        self._keys: dict[bytes, None] = {}
        self._partitions: dict[int, None] = {}
        self._taken_keys: dict[bytes, None] = {}
        self._taken_partitions: dict[int, None] = {}
        self._compacted: Sequence[int] = ()
        """The taken partitions that the flush saves only to compact them."""
        self.flushed_bytes = 0

    def __len__(self) -> int:
        """Return the number of unsaved keys and partitions, excluding the current flush."""
        return len(self._keys) + len(self._partitions)

    @property
    def is_empty(self) -> bool:
        """Whether everything is known to be on the disk."""
        return not (len(self) or self._taken_keys or self._taken_partitions)

    @property
    def partitions(self) -> int:
        """The number of partitions that the next flush saves in full."""
        return len(self._partitions)

    def is_noted(self, keys: Sequence[bytes]) -> bool:
        """Whether the next flush saves any of these keys."""
        return self._has_any(self._keys, self._partitions, keys)

    def is_taken(self, keys: Sequence[bytes]) -> bool:
        """Whether the current flush saves any of these keys."""
        return self._has_any(self._taken_keys, self._taken_partitions, keys)

    def has_changed(self, key: bytes) -> bool:
        """Whether a key is unsaved itself, rather than as part of a whole partition."""
        return key in self._keys or key in self._taken_keys

    def affects_listing(self, prefixes: tuple[bytes, ...], partitions: range) -> bool:
        """Whether a listing of these prefixes in these partitions may cover an unsaved key."""
        if any(each in partitions for each in chain(self._partitions, self._taken_partitions)):
            return True
        lists_reserved = any(each.startswith(PREFIX) for each in prefixes)
        return any(
            partition_of(key, self._shift) in partitions
            for key in chain(self._keys, self._taken_keys)
            if key.startswith(prefixes) and (lists_reserved or not key.startswith(PREFIX))
        )

    def _has_any(
        self, noted: dict[bytes, None], partitions: dict[int, None], keys: Sequence[bytes]
    ) -> bool:
        if not noted.keys().isdisjoint(keys):
            return True
        return bool(partitions) and any(partition_of(k, self._shift) in partitions for k in keys)

    def note(self, keys: Sequence[bytes]) -> None:
        """Record that the states of these keys may have changed."""
        if len(keys) == 1 and len(self._keys) < NOTED_KEYS_MAX:  # common case, 3 times as fast
            self._keys[keys[0]] = None
        elif len(self._keys) < NOTED_KEYS_MAX:
            self._keys.update(dict.fromkeys(keys))
        else:
            shift = self._shift
            self.note_partitions(partition_of(key, shift) for key in keys)

    def note_partitions(self, partitions: Iterable[int]) -> None:
        """Mark whole partitions for saving, replacing all their previously saved states."""
        self._partitions.update(dict.fromkeys(partitions))

    def begin(self, compacted: Sequence[int] = ()) -> None:
        """Begin a flush of everything unsaved.

        The `compacted` partitions are saved too, but do not become unsaved if the flush fails.
        """
        assert not self._taken_keys, "one flush at a time"
        assert not self._taken_partitions, "one flush at a time"
        self._compacted = [x for x in compacted if x not in self._partitions]
        self._partitions.update(dict.fromkeys(compacted))
        self._taken_keys, self._keys = self._keys, {}
        self._taken_partitions, self._partitions = self._partitions, {}

    def portions(self, table: Saved) -> Iterator[Portion]:
        """Yield the states to save in this flush. The table may change between two portions."""
        keys, size_bytes = self._taken_keys, 0
        for portion in self._portions(table):
            changed = compress(portion.records, map(keys.__contains__, portion.keys))
            size_bytes += sum(map(len, changed))
            yield portion
        self.flushed_bytes = size_bytes

    def _portions(self, table: Saved) -> Iterator[Portion]:
        for partition in self._taken_partitions:
            marks = table.watermarks_of(partition)
            first = Portion([partition], watermarks=[(partition, marks)] if marks else [])
            yield from _filled(_parts(table.keys_in(partition)), table, first)
        others = _parts(list(self._taken_keys))
        if self._taken_partitions:
            others = map(self._not_in_partitions, others)
        yield from _filled(others, table, Portion())

    def _not_in_partitions(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Omit the keys that this flush has already saved with their whole partition."""
        taken, shift = self._taken_partitions, self._shift
        return [key for key in keys if partition_of(key, shift) not in taken]

    def saved(self) -> None:
        """Record that the current flush is on disk."""
        self._taken_keys, self._taken_partitions = {}, {}

    def failed(self) -> None:
        """Record that the current flush may not be on disk, so that the next one includes it."""
        keys, partitions = self._taken_keys, self._taken_partitions
        self.saved()
        for partition in self._compacted:
            partitions.pop(partition, None)
        self.note_partitions(partitions)
        if len(keys) + len(self._keys) <= NOTED_KEYS_MAX:
            self._keys.update(keys)
        else:
            self.note_partitions(partition_of(key, self._shift) for key in keys)


def next_portions(portions: Iterator[Portion]) -> tuple[tuple[Portion, ...], bool]:
    """Return the portions for one message, and whether more may follow."""
    taken = []
    fullness = 0.0
    for each in portions:
        taken.append(each)
        size = sum(map(len, each.keys)) + sum(map(len, each.records))
        fullness += max(len(each.keys) / PORTION_KEYS, size / PORTION_BYTES, FULLNESS_MIN)
        if fullness >= PORTIONS_AT_ONCE:
            break
    return tuple(taken), fullness >= PORTIONS_AT_ONCE


def _parts(keys: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    return (keys[at : at + PORTION_KEYS] for at in range(0, len(keys), PORTION_KEYS))


def _filled(parts: Iterable[Sequence[bytes]], table: Saved, first: Portion) -> Iterator[Portion]:
    """Yield portions with the states of these keys, starting by filling `first`."""
    portion, partition = first, first.dropped[0] if first.dropped else None
    for keys in filter(None, parts):
        records, retired = table.states_of(keys, partition)
        retired_ballots = dict(retired)
        start = 0
        for count in _sizes(keys, records):
            end = start + count
            some = keys[start:end]
            portion.keys.extend(some)
            portion.records.extend(records[start:end])
            if retired_ballots:
                portion.retired.extend(
                    (key, retired_ballots[key]) for key in some if key in retired_ballots
                )
            yield portion
            portion = Portion()
            start = end
    if portion.dropped:  # there were no keys, but the drop in `first` has to be saved
        yield portion


def _sizes(keys: Sequence[bytes], records: Sequence[bytes]) -> list[int]:
    """Return the number of states in each portion. Usually they all fit in one."""
    if sum(map(len, keys)) + sum(map(len, records)) < PORTION_BYTES:
        return [len(keys)]
    sizes = list[int]()
    size = 0
    count = 0
    for key, record in zip(keys, records, strict=True):
        size += len(key) + len(record)
        count += 1
        if size >= PORTION_BYTES:
            sizes.append(count)
            size = count = 0
    return [*sizes, count] if count else sizes

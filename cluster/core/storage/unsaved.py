"""The keys of a table that have changed since the journal last saved them.

Only keys are listed: when the journal gets to a key, it saves what the table holds then. So a key
that was written a thousand times in between is saved once, and a slow disk costs memory for keys
only. Above `NOTED_KEYS_MAX` of them, whole partitions are noted instead.

**Each saved state is that of the key at this moment**: its record, or that it has none. So if the
saved states are read in order, and the last one of each key wins, the result is the table as it
was. This is more than merging the records could give: a register that was purged outranks all later
records of its key (`retired_registers`), so it must not come back.

The keys of a flush (`begin`) are kept until they are known to be on the disk (`saved`). If that
fails, they are unsaved again (`failed`).
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Protocol

import attrs

from cluster.core.types import Stamp, partition_of, partition_shift

NOTED_KEYS_MAX: Final = 1 << 17
"""Most keys that are noted one by one; growing a larger dict would hold up the event loop."""

PORTION_KEYS: Final = 500
PORTION_BYTES: Final = 256 * 1024
"""Limits of one portion, except that a single record may be larger: about 0.3 ms of work."""

FULLNESS_MIN: Final = 0.1
"""Even an empty portion counts as this part of a full one."""

PORTIONS_AT_ONCE: Final = 3
"""Full portions in one message to the journal, which takes as many passes of the event loop."""


@attrs.frozen
class Portion:
    """Some saved states of a table.

    Attributes:
        dropped: partitions of which all earlier states are void.
        keys: keys, none of them twice.
        records: the record of each key; empty if the table holds none.
        retired: retired registers among the keys, with their ballots (see `retired_registers`).
        watermarks: partitions with their eviction watermarks (see `memory.watermarks`).
    """

    dropped: list[int] = attrs.field(factory=list)
    keys: list[bytes] = attrs.field(factory=list)
    records: list[bytes] = attrs.field(factory=list)
    retired: list[tuple[bytes, Stamp]] = attrs.field(factory=list)
    watermarks: list[tuple[int, bytes]] = attrs.field(factory=list)


class Saved(Protocol):
    """A table as far as its journal needs it."""

    def states_of(self, keys: Sequence[bytes]) -> tuple[list[bytes], list[tuple[bytes, Stamp]]]:
        """The records of some keys, and those that are retired registers, with their ballots.

        A record is empty if there is none.
        """

    def keys_in(self, partition: int) -> list[bytes]:
        """The keys of a partition that have a state."""

    def watermarks_of(self, partition: int) -> bytes:
        """The eviction watermarks of a partition; empty if there are none."""


class Unsaved:
    """The unsaved keys and partitions of one table."""

    __slots__ = ("_keys", "_partitions", "_shift", "_taken_keys", "_taken_partitions")

    def __init__(self, partitions: int) -> None:
        """Start with an empty table, of which nothing has to be saved.

        Args:
            partitions: number of partitions of the ring.
        """
        self._shift: Final = partition_shift(partitions)
        self._keys: dict[bytes, None] = {}
        self._partitions: dict[int, None] = {}
        self._taken_keys: dict[bytes, None] = {}
        self._taken_partitions: dict[int, None] = {}

    def __len__(self) -> int:
        """Number of unsaved keys and partitions, without those of the flush under way."""
        return len(self._keys) + len(self._partitions)

    @property
    def is_empty(self) -> bool:
        """Whether everything is known to be on the disk."""
        return not (len(self) or self._taken_keys or self._taken_partitions)

    @property
    def partitions(self) -> int:
        """Number of partitions that the next flush saves as a whole."""
        return len(self._partitions)

    def is_noted(self, keys: Sequence[bytes]) -> bool:
        """Whether the next flush saves any of these keys."""
        return self._has_any(self._keys, self._partitions, keys)

    def is_taken(self, keys: Sequence[bytes]) -> bool:
        """Whether the flush under way saves any of these keys."""
        return self._has_any(self._taken_keys, self._taken_partitions, keys)

    def _has_any(
        self, noted: dict[bytes, None], partitions: dict[int, None], keys: Sequence[bytes]
    ) -> bool:
        return any(key in noted or partition_of(key, self._shift) in partitions for key in keys)

    def note(self, keys: Sequence[bytes]) -> None:
        """Note that the states of these keys may have changed."""
        if len(keys) == 1 and len(self._keys) < NOTED_KEYS_MAX:  # usual, and three times as fast
            self._keys[keys[0]] = None
        elif len(self._keys) < NOTED_KEYS_MAX:
            self._keys.update(dict.fromkeys(keys))
        else:
            shift = self._shift
            self.note_partitions(partition_of(key, shift) for key in keys)

    def note_partitions(self, partitions: Iterable[int]) -> None:
        """Note that whole partitions have to be saved, and that their earlier states are void."""
        self._partitions.update(dict.fromkeys(partitions))

    def begin(self) -> int:
        """Begin a flush that saves all that is unsaved now. Returns how many keys were noted."""
        assert not self._taken_keys, "one flush at a time"
        assert not self._taken_partitions, "one flush at a time"
        self._taken_keys, self._keys = self._keys, {}
        self._taken_partitions, self._partitions = self._partitions, {}
        return len(self._taken_keys)

    def portions(self, table: Saved) -> Iterator[Portion]:
        """Yield the states to save in this flush. The table may change between two portions."""
        for partition in self._taken_partitions:
            marks = table.watermarks_of(partition)
            first = Portion([partition], watermarks=[(partition, marks)] if marks else [])
            yield from _filled(_parts(table.keys_in(partition)), table, first)
        others = _parts(list(self._taken_keys))
        if self._taken_partitions:
            others = map(self._not_in_partitions, others)
        yield from _filled(others, table, Portion())

    def _not_in_partitions(self, keys: Sequence[bytes]) -> Sequence[bytes]:
        """Leave out the keys that this flush has saved along with their whole partition."""
        taken, shift = self._taken_partitions, self._shift
        return [key for key in keys if partition_of(key, shift) not in taken]

    def saved(self) -> None:
        """Note that the states of this flush are on the disk."""
        self._taken_keys, self._taken_partitions = {}, {}

    def failed(self) -> None:
        """Note that this flush may not be on the disk, so the next one saves its keys, too."""
        keys, partitions = self._taken_keys, self._taken_partitions
        self.saved()
        self.note_partitions(partitions)
        if len(keys) + len(self._keys) <= NOTED_KEYS_MAX:
            self._keys.update(keys)
        else:
            self.note_partitions(partition_of(key, self._shift) for key in keys)


def next_portions(portions: Iterator[Portion]) -> tuple[tuple[Portion, ...], bool]:
    """Take the portions for one message. Also returns whether more may follow."""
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
    """Yield portions with the states of these keys; the first one adds them to `first`."""
    portion = first
    for keys in filter(None, parts):
        records, retired = table.states_of(keys)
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
    """Return how many states go into each portion; mostly all of them into one."""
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

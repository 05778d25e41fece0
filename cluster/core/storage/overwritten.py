"""Remembers overwritten records, so that an owner can tell whether it ever held a guessed stamp.

Invariant: above the *horizon* of its partition, a replaced record has a mark if and only if this
replica held it while voting among the current owners. Up to the horizon, the owner answers that it
is unsure. A higher horizon is always safe, so timers affect only memory use.

Example: an owner stores a key with stamp 10 and then with stamp 30, which leaves a mark for 10.
When a resend or a write-back delivers 10 again, the owner acknowledges it, because a client may
have read it here. A delayed write with stamp 20 has no mark and is refused. After `forget` has
dropped the marks, the owner is unsure about both. `replicator.replication.verdict` uses these
answers to decide whether a write may get a new stamp.

A mark is a 64-bit hash of the key and the stamp without its last byte, which is stored separately.
The reason is that `expire` rewrites a value under the next higher stamp, and that copy can overtake
the original. `_has_held` therefore treats any stamp up to `RENEWALS_MAX` above a write as the same
value. It looks up two marks because this range may carry into the next byte.

Registers need no marks, because their ancestry serves the same purpose.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from cluster.core.messages.operations import FULL_VOTE
from cluster.core.rare_branches import Rare, reach
from cluster.core.storage.clock import (
    LOWEST_BALLOT,
    RENEWALS_MAX,
    STAMP_BYTES,
    above,
    is_ballot,
    is_final,
    stamp,
)
from cluster.core.types import NO_BOOT, NO_STAMP, Stamp, has_bit, hash_of

KEPT_S: Final = 5.0
"""The minimum time for which an overwritten record is remembered, unless there are too many."""

MARKS_MAX: Final = 1 << 18
"""The maximum number of marks per `KEPT_S` period. Each takes about 75 bytes."""

LAST_BYTE: Final = STAMP_BYTES - 1

_LOWEST: Final = stamp(0, 0)


class Overwritten:
    """The records that one owner has overwritten or removed in the last few seconds.

    Args:
        shift: a key's hash shifted right by this is its partition.
    """

    def __init__(self, shift: int) -> None:
        self.marks: dict[int, int] = {}
        """The marks for the current period, which `RecordTable.apply_many` adds.

        The two dicts are reused, because the garbage collector would visit new ones (see `table`).
        """
        self.highest: Stamp = _LOWEST
        """An upper bound on the stamps of all marked records."""
        self.horizon: Stamp = _LOWEST
        """The lowest horizon of any partition."""
        self.non_voting = FULL_VOTE
        """A bitmap of the non-voting partitions, whose marks are ignored."""
        self._shift: Final = shift
        self._horizons: dict[int, Stamp] = {}
        """The horizons of partitions that gained their vote or changed owners."""
        self._before: dict[int, int] = {}
        """The marks for the previous period. In both dicts, the value is the stamp's last byte."""
        self._highest_before: Stamp = _LOWEST
        self._period_ends = 0.0

    def note(self, key_hash: int, record: bytes) -> None:
        """Mark a record that leaves the table. The hot loops in `RecordTable` inline this."""
        if self.horizon < record < LOWEST_BALLOT:
            self.marks[_mark_of(key_hash, record)] = record[LAST_BYTE]
            self.highest = max(self.highest, record[:STAMP_BYTES])

    def is_due(self, now: float) -> bool:
        """Whether `forget` has work to do."""
        return now >= self._period_ends or len(self.marks) > MARKS_MAX

    def forget(self, now: float, reading: int) -> None:
        """Start a new period and drop the older marks, if due. `reading` is the hybrid clock."""
        if self.is_due(now):
            self._period_ends = now + KEPT_S
            self.horizon = max(self.horizon, self._highest_before)
            self._highest_before = self._above_all(reading)
            self._before.clear()
            self._before, self.marks = self.marks, self._before

    def begin_again(self, partitions: Iterable[int], reading: int) -> None:
        """Raise the horizon of replicas that gain their vote, or whose fellow owners change.

        Args:
            partitions: the replicas' partitions.
            reading: the last clock reading. It is at least that of every pulled record, and so of
                every guess that a client read from an earlier boot or from earlier owners.
        """
        self._horizons.update(dict.fromkeys(partitions, self._above_all(reading)))

    def _above_all(self, reading: int) -> Stamp:
        """Return a horizon that covers all marks, and all stamps up to this clock reading."""
        return max(self.highest, stamp(reading + 1, NO_BOOT))

    def refused_among(
        self, keys: Sequence[bytes], records: Sequence[bytes], higher: list[tuple[int, Stamp]]
    ) -> tuple[list[tuple[int, Stamp]], Stamp]:
        """Find the records that this owner does not acknowledge.

        Args:
            keys: the keys that were written for a client.
            records: the record for each key.
            higher: positions of the records that were not merged, with the stamps that block them.

        Returns:
            The refused items of `higher`, and the stamp up to which this owner may have held a
            refused record without remembering it.
        """
        refused = list[tuple[int, Stamp]]()
        forgotten = _LOWEST
        for at, held in higher:
            if not is_ballot(held):
                written = records[at][:STAMP_BYTES]
                key_hash = hash_of(keys[at])
                if is_final(written):
                    reach(Rare.FINAL_BEHIND)
                    continue
                if not self._knows(key_hash >> self._shift, written):
                    reach(Rare.OWNER_FORGOT)
                    forgotten = max(forgotten, written)
                elif self._has_held(key_hash, written, held):
                    reach(Rare.OWNER_REMEMBERS)
                    continue
            refused.append((at, held))
        return refused, forgotten if refused else NO_STAMP

    def _has_held(self, key_hash: int, written: Stamp, held: Stamp) -> bool:
        """Whether this replica has held a record's value, perhaps with a new expiry.

        An `expire` replicates the value under the next stamp, which may arrive before the original.
        """
        last = above(written, RENEWALS_MAX)
        stamps = [held]
        for near in (written, last):
            mark = _mark_of(key_hash, near)
            for marks in (self.marks, self._before):
                if mark in marks:
                    stamps.append(near[:LAST_BYTE] + bytes((marks[mark],)))  # noqa: PERF401
        if any(written < each <= last for each in stamps):
            reach(Rare.GUESS_RENEWED)
            return True
        return written in stamps

    def _knows(self, partition: int, written: Stamp) -> bool:
        """Whether the marks show for certain if this replica has held a record with this stamp."""
        if has_bit(self.non_voting, partition):
            return False
        return written > max(self.horizon, self._horizons.get(partition, _LOWEST))


def _mark_of(key_hash: int, record: bytes) -> int:
    return key_hash ^ hash(record[:LAST_BYTE])

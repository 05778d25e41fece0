"""Overwritten records: what an owner has held until a moment ago.

A coordinator asks an owner again if its acknowledgement is late or was lost. By then a newer record
may have taken the place of the one that was written. The owner has to acknowledge it all the same:
others may have read it, so it must not be written a second time. It refuses a record only if it has
never held it (`refused_among`), and then sticks to that.

With these answers a coordinator can tell whether a majority has ever held a record, or never will:
see `core.replication.quorum`.

Records are remembered for `KEPT_S` at least, as 64-bit marks: a hash of key and stamp. Registers
are left out, since they know their ancestors (`paxos.ancestry`).
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.storage.clock import STAMP_BYTES, is_ballot, stamp
from cluster.core.values import COUNTER_BITS, Stamp, hash_of

KEPT_S: Final = 5.0
"""How long an overwritten record is remembered at least, unless there are too many."""

AGE_MAX_MS: Final = 7_000
"""Records that are older when they are overwritten are not remembered. A coordinator relies on no
refusal of a write that is older than `KEPT_S`, and clocks differ by less than the rest."""

MARKS_MAX: Final = 1 << 18
"""Most records that are remembered of one period of `KEPT_S`: about 75 bytes each."""


_AWAITED: Final = frozenset((Origin.CLIENT, Origin.WRITE_BACK))


class Overwritten:
    """Which records one owner has held, and which it has refused, in the last seconds."""

    __slots__ = (
        "_before",
        "_refused",
        "_refused_before",
        "_turn_at",
        "marks",
        "oldest",
        "recovering",
    )

    def __init__(self) -> None:
        self.marks: dict[int, None] = {}
        """Marks of the overwritten records of this period; `RecordTable.apply_many` adds them.
        The garbage collector skips a dict of numbers, but would take milliseconds for a set."""
        self.oldest: Stamp = stamp(0, 0)
        """Records below this stamp need not be remembered."""
        self.recovering = 0
        """Partitions without a vote, as a bitmap. Their records are not remembered: no client has
        read them here, and they may be older than a complete write that is yet to be pulled."""
        self._before: dict[int, None] = {}
        self._refused: set[int] = set()
        self._refused_before: set[int] = set()
        self._turn_at = 0.0

    def forget(self, now: float, wall_ms: int) -> None:
        """Forget records that were overwritten more than `KEPT_S` ago; call it often."""
        if now >= self._turn_at or len(self.marks) > MARKS_MAX:
            self._turn_at = now + KEPT_S
            self.oldest = stamp(max(0, wall_ms - AGE_MAX_MS) << COUNTER_BITS, 0)
            self._before, self.marks = self.marks, {}
            self._refused_before, self._refused = self._refused, set()

    def refused_among(
        self,
        keys: Sequence[bytes],
        records: Sequence[bytes],
        higher: list[tuple[int, Stamp]],
        origin: int,
        *,
        may_reread: bool = False,
    ) -> list[tuple[int, Stamp]]:
        """Return which of the records that were not merged this owner refuses.

        A record that a read writes back may have been returned to its client as soon as enough
        owners acknowledge it. So it counts as held from then on, unless it was refused before: it
        might as well have arrived just before the newer record. That would be wrong if the newer
        record had been complete before the other one was written. So a read whose answers are old
        is refused instead, and reads again.

        Args:
            keys: the keys that were written.
            records: one for each key.
            higher: positions of the records that were not merged, with the stamps that block them.
            origin: why they were written, an `Origin`.
            may_reread: whether they are written back by a read that can begin again.

        Returns:
            The part of `higher` whose records this owner has never held. Those that a register
            blocks are always included, and so are all that no client waits for.
        """
        if not higher or origin not in _AWAITED:
            return higher
        refused: list[tuple[int, Stamp]] = []
        for at, held in higher:
            mark = mark_of(hash_of(keys[at]), records[at])
            if is_ballot(held):
                refused.append((at, held))
            elif mark in self.marks or mark in self._before:
                continue
            elif origin == Origin.CLIENT or mark in self._refused or mark in self._refused_before:
                self._refused.add(mark)
                refused.append((at, held))
            elif may_reread:
                refused.append((at, held))
            else:
                self.marks[mark] = None
        return refused


def mark_of(key_hash: int, record: bytes) -> int:
    """The mark of a record, from the hash of its key and its stamp."""
    return key_hash ^ hash(record[:STAMP_BYTES])

"""Promises: the ballots that an owner has promised for keys, beside the records that it holds.

Before a proposer changes a key at level LINEARIZABLE, it has the promises of a quorum of the key's
owners (`replicator.paxos.acceptor`). Writes of other levels must not slip in between: an owner that
has promised refuses them, and names the ballot that blocks them. Records that owners pass on to
each other are merged all the same, since proposals are made from the newest record that a quorum
holds.

**Promises are few.** An accepted record replaces the promise to accept it. An owner keeps
`OPEN_MAX` open promises at most, and makes no more until some of these have ended. Many operations
at one moment must not lead to that: owners full of promises for different keys would have to wait
for each other. So coordinators have no more proposals under way than all owners have room for
(`key_queues.PROPOSALS_MAX`). Promises of proposers that have failed are cleared by
`replicator.upkeep.abandoned_promises`.

A retired register (`retired_registers`) blocks ordinary writes in the same way.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

from cluster.core.messages.operations import Origin
from cluster.core.storage.clock import is_ballot, ordinary_above
from cluster.core.storage.table import RecordTable
from cluster.core.types import Stamp, hash_of, partition_shift

OPEN_MAX: Final = 32_768
"""Most open promises of one owner: about 200 bytes each, and the key."""

NOTHING: Final = b""
"""No ballot; it is below every other."""

AWAITED: Final = frozenset((Origin.CLIENT, Origin.WRITE_BACK))
"""Origins of the writes that a client waits for."""


class Promises:
    """The promises of one owner."""

    __slots__ = ("_table", "open")

    def __init__(self, table: RecordTable) -> None:
        self._table: Final = table
        self.open: Final[dict[bytes, Stamp]] = {}
        """The highest ballot promised for each key. The oldest promises come first, unless they
        were looked at since. A promise has no effect any more once the held record is above it."""

    # ------------------------------------------------------------------ open promises

    def make(self, key: bytes, ballot: Stamp, *, settles: bool = False) -> bool:
        """Promise a ballot above all that were promised for a key.

        Returns:
            False if too many promises are open, unless this one `settles` another.
        """
        if len(self.open) >= OPEN_MAX and key not in self.open and not settles:
            return False
        self.recover(key, ballot)
        return True

    def recover(self, key: bytes, ballot: Stamp) -> None:
        """Restore a promise from before this owner lost its memory; `OPEN_MAX` does not apply."""
        before = self.open.pop(key, NOTHING)
        self.open[key] = max(ballot, before)

    def drop(self, key: bytes) -> None:
        """Drop the promise for a key, if there is one, since a held record has replaced it."""
        self.open.pop(key, None)

    def drop_all(self, partitions: Container[int]) -> None:
        """Drop the promises for all keys of these partitions, whose replicas are dropped, too."""
        shift = partition_shift(self._table.partitions)
        for key in [each for each in self.open if hash_of(each) >> shift in partitions]:
            del self.open[key]

    def drop_overtaken(self, keys: Iterable[bytes]) -> None:
        """Drop the promises for these keys that a newer held record has made irrelevant."""
        for key in keys:
            if key in self.open and not self.open_promise(key):
                self.drop(key)

    def open_promise(self, key: bytes) -> Stamp:
        """The ballot promised for a key above the held record; empty if there is none.

        While there is one, the held replica has no vote. A retired register does not take the vote
        away.
        """
        promised = self.open.get(key, NOTHING)
        return promised if promised and promised > (self._table.get(key) or NOTHING) else NOTHING

    def with_open_promise(self, keys: Sequence[bytes]) -> list[int]:
        """Indices of the keys for which a promised ballot is `open_promise`."""
        if not self.open or self.open.keys().isdisjoint(keys):
            return []
        return [at for at, key in enumerate(keys) if key in self.open and self.open_promise(key)]

    # ------------------------------------------------------------------ writes of other levels

    def apply(
        self, keys: Sequence[bytes], records: Sequence[bytes], origin: int
    ) -> list[tuple[int, Stamp]]:
        """Merge records that were written at other levels than LINEARIZABLE, or are passed on.

        A record that was accepted before the promise, and is sent again, is refused as well. It may
        have come only after the promise, from another owner. Then the promise did not report it to
        the proposer.

        Args:
            keys: the keys that were written.
            records: one for each key.
            origin: why they are written, an `Origin`; only writes that a client waits for are
                refused.

        Returns:
            As `RecordTable.apply_many`. A key has also lost if a ballot above both the new and the
            held record blocks it; then that ballot is returned.
        """
        if origin not in AWAITED:
            lost = self._table.apply_many(keys, records)
            self.drop_overtaken(keys)
            return lost
        return self._apply_unless_blocked(keys, records, self.open)

    def recount(self, keys: Sequence[bytes], records: Sequence[bytes]) -> list[tuple[int, Stamp]]:
        """Merge guesses that a chosen register has replaced; see `WriteKind.RECOUNT`.

        No promise blocks them, since every proposal is made from that register.

        Returns:
            As `apply`, with an ordinary stamp in place of each ballot.
        """
        lost = self._apply_unless_blocked(keys, records, promised={})
        return [
            (at, ordinary_above(newer, records[at]) if is_ballot(newer) else newer)
            for at, newer in lost
        ]

    def _apply_unless_blocked(
        self, keys: Sequence[bytes], records: Sequence[bytes], promised: Mapping[bytes, Stamp]
    ) -> list[tuple[int, Stamp]]:
        """Merge the records that neither these promises nor retired registers block."""
        table = self._table
        retired = table.retired_registers
        against: dict[int, Stamp] = {}
        for at, (key, record) in enumerate(zip(keys, records, strict=True)):
            ballot = max(promised.get(key, NOTHING), retired.of(key))
            if ballot and ballot > max(record, table.get(key) or NOTHING):
                against[at] = ballot
        if not against:
            return table.apply_many(keys, records)
        rest = [at for at in range(len(keys)) if at not in against]
        lost = table.apply_many([keys[at] for at in rest], [records[at] for at in rest])
        return sorted([*against.items(), *((rest[at], newer) for at, newer in lost)])

    # ------------------------------------------------------------------ registers that are over

    def retire_register(self, key: bytes) -> None:
        """Retire a register, and drop a promise for it that is not above its record."""
        self._table.retire_record(key)
        if key in self.open and self.open[key] <= self._table.retired_registers.of(key):
            self.drop(key)

"""The ballots that an owner has promised for keys, which it stores separately from its records.

Before a proposer changes a key at LINEARIZABLE, it gets promises from a quorum of the key's owners
(`replicator.paxos.acceptor`). Writes at other levels must not slip in between, so an owner that has
promised refuses them and returns the blocking ballot. Records that owners replicate to each other
are still merged, since proposals are based on the newest record that a quorum holds.

**The number of promises is bounded.** Accepting a record removes its promise. An owner keeps at
most `OPEN_MAX` open promises, and makes no more until some have ended. Load alone must not reach
this limit, because owners that are full of promises for different keys would have to wait for each
other. Coordinators therefore limit their concurrent proposals to what all owners have room for
(`key_queues.PROPOSALS_MAX`). The promises of failed proposers are cleared by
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
"""The maximum number of open promises per owner, except those that are recovered or that settle an
abandoned one. Each takes about 200 bytes plus its key.
"""

NOTHING: Final = b""
"""The absence of a ballot. It sorts below every real one."""

AWAITED: Final = frozenset((Origin.CLIENT, Origin.WRITE_BACK))
"""Origins of the writes that a client waits for."""


class Promises:
    """The promises of one owner."""

    __slots__ = ("_table", "open")

    def __init__(self, table: RecordTable) -> None:
        self._table: Final = table
        self.open: Final[dict[bytes, Stamp]] = {}
        """The highest ballot promised for each key, ordered from least to most recently refreshed.
        A promise has no effect once the stored record is above it.
        """

    # ------------------------------------------------------------------ open promises

    def make(self, key: bytes, ballot: Stamp, *, settles: bool = False) -> bool:
        """Promise a ballot that is above all earlier promises for the key.

        Returns:
            False if too many promises are open. The limit does not apply if this promise replaces
            or `settles` an existing one.
        """
        if len(self.open) >= OPEN_MAX and key not in self.open and not settles:
            return False
        self.recover(key, ballot)
        return True

    def recover(self, key: bytes, ballot: Stamp) -> None:
        """Restore a promise made before this owner lost its state, ignoring `OPEN_MAX`."""
        before = self.open.pop(key, NOTHING)
        self.open[key] = max(ballot, before)

    def drop(self, key: bytes) -> None:
        """Drop any promise for a key, because a stored record has replaced it."""
        self.open.pop(key, None)

    def drop_all(self, partitions: Container[int]) -> None:
        """Drop all promises in partitions whose replicas are being dropped."""
        shift = partition_shift(self._table.partitions)
        for key in [each for each in self.open if hash_of(each) >> shift in partitions]:
            del self.open[key]

    def drop_overtaken(self, keys: Iterable[bytes]) -> None:
        """Drop the promises for these keys that a newer stored record has superseded."""
        for key in keys:
            if key in self.open and not self.open_promise(key):
                self.drop(key)

    def open_promise(self, key: bytes) -> Stamp:
        """Return the ballot promised for a key if it is above the stored record, or else b"".

        While a promise is open, the replica has no vote for this key. A retired register does not
        remove the vote.
        """
        promised = self.open.get(key, NOTHING)
        return promised if promised and promised > (self._table.get(key) or NOTHING) else NOTHING

    def with_open_promise(self, keys: Sequence[bytes]) -> list[int]:
        """Return the indices of the keys that have an `open_promise`."""
        if not self.open or self.open.keys().isdisjoint(keys):
            return []
        return [at for at, key in enumerate(keys) if key in self.open and self.open_promise(key)]

    # ------------------------------------------------------------------ writes at other levels

    def apply(
        self, keys: Sequence[bytes], records: Sequence[bytes], origin: int
    ) -> list[tuple[int, Stamp]]:
        """Merge records that were written below LINEARIZABLE, or are copied between owners.

        An open promise also blocks the resend of a record that is already stored. The record may
        have arrived from another owner after the promise, which then did not report it to the
        proposer.

        Args:
            keys: the keys that were written.
            records: the record for each key.
            origin: the write's `Origin`. Only writes that a client waits for can be blocked.

        Returns:
            The same as `RecordTable.apply_many`. A key also loses if a ballot above both the new
            and the stored record blocks it, in which case that ballot is returned.
        """
        if origin not in AWAITED:
            lost = self._table.apply_many(keys, records)
            self.drop_overtaken(keys)
            return lost
        return self._apply_unless_blocked(keys, records, self.open)

    def recount(self, keys: Sequence[bytes], records: Sequence[bytes]) -> list[tuple[int, Stamp]]:
        """Merge guesses that a chosen register has replaced; see `WriteKind.RECOUNT`.

        Promises do not block them, since every proposal is based on that register.

        Returns:
            The same as `apply`, but with an ordinary stamp in place of each ballot.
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

    # ------------------------------------------------------------------ retired registers

    def retire_register(self, key: bytes) -> None:
        """Retire a register, and drop a promise for it that is not above its record."""
        self._table.retire_record(key)
        if key in self.open and self.open[key] <= self._table.retired_registers.of(key):
            self.drop(key)

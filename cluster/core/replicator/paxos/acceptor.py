"""The acceptor: promises and accepts ballots for the registers that a node owns.

Invariant: an owner never accepts a ballot below one that it has promised. Once a quorum has
accepted a record, it is *chosen*, and every later proposal builds on it or on a descendant.

Example: a counter is 5. n1 prepares ballot 1000, and a quorum promises it and returns 5. Before n1
sends its accept, n2 prepares ballot 2000 at a quorum and also gets 5. Those owners now refuse n1's
value 6 and accept n2's. n1 prepares again with a higher ballot, finds 6 and writes 7, so both
increments count.

This is CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018).

**Ballots are stamps** of level LINEARIZABLE (`clock.ballot`). The record that an owner holds is the
one that it has accepted, under its stamp. Repair, hints and recovery merge replicas by the greatest
stamp. That is harmless here: it spreads proposed records, and proposals are made from the highest
record that a quorum returns. A merged copy is no vote, though. So an owner that has promised a
higher ballot reports it along with its record, and its replica counts for no read until the record
has been written again.

**The coordinator that wrote a record may write the next one without a prepare.** An owner that
accepts a record also promises its successor ballot: the ballot of the same boot, `STRIDE` clock
readings later. So a quorum that accepted the record has also answered the prepare of that one
ballot, and has named that record (`successor`).

**Lost promises.** An owner that has lost its memory replaces its promises by those of the owners
from which it recovers its replicas (`promised_in`, `recover`). Whether that is enough depends on
quorums and boots, as for acknowledgements: see `voting_replicas`. Owners of the first release
report only the highest promise of each partition. It is kept as the **floor** of the partition: a
promise of that ballot for every key in it. Such a promise covers more than was asked for. It
refuses more than necessary, and is never wrong.

The proposer's half is in `proposal` and `proposer`. How a new record is made from an old one:
`atomic`.
"""

from collections.abc import Collection, Container, Iterable, Sequence
from itertools import islice
from typing import Any, Final

from cluster.core.replicator.own_replicas import KeepReplaced
from cluster.core.storage.clock import LOWEST_BALLOT, READING_BYTES, STAMP_BYTES, is_ballot
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import stamp_of
from cluster.core.storage.table import RecordTable
from cluster.core.types import CoreError, Stamp, hash_of, partition_shift

STRIDE: Final = 256
"""Clock readings from a record to its successor. The readings between them are the stamps of steps
that are written together."""

ANCESTRIES_MAX: Final = 10_000
"""Records whose ancestry is remembered."""

DROPPED_SHARE: Final = 8
"""A full dict drops this part of its entries: one eighth."""

_ALL_KEYS: Final = b""

NOTHING: Final = b""
"""No ballot or no record: below every other."""


def successor(record: bytes) -> Stamp:
    """The ballot that the writer of this record may propose next without a prepare."""
    reading = int.from_bytes(record[:READING_BYTES], "big") + STRIDE
    return reading.to_bytes(READING_BYTES, "big") + record[READING_BYTES:STAMP_BYTES]


def drop_oldest(entries: dict[bytes, Any]) -> None:
    """Delete the oldest entries, once the dict is full.

    Deleting one entry for each new one would cost more each time: a dict finds its first entry
    behind the slots of all entries deleted before.
    """
    for key in list(islice(entries, len(entries) // DROPPED_SHARE + 1)):
        del entries[key]


class InvalidPromiseError(CoreError):
    """Raised for a promise from another owner that names no ballot, or no partition."""


def check_promise(partition: int, ballot: Stamp, partitions: int) -> None:
    """Checks a promise that another owner reports for a partition.

    Raises:
        InvalidPromiseError: the partition does not exist, or the promise is no ballot.
    """
    if partition >= partitions or len(ballot) != STAMP_BYTES or not is_ballot(ballot):
        raise InvalidPromiseError(f"partition {partition} promises no ballot: {ballot.hex():.40}")


class Acceptor:
    """The promises and accepted records of one owner, key by key."""

    def __init__(
        self, table: RecordTable, promises: Promises, keep_replaced: KeepReplaced = lambda *_: None
    ) -> None:
        """Use this table and its promises; `keep_replaced` hears of replaced ordinary records."""
        self._table: Final = table
        self._shift: Final = partition_shift(table.partitions)
        self._all: Final = promises
        """Makes and drops promises; `_promises` is its dict of the open ones, by key."""
        self._promises: Final = promises.open
        self._retired: Final = table.retired_registers
        """The last ballots of registers whose records were purged."""
        self._watermarks: Final = table.watermarks if isinstance(table, EvictingTable) else None
        """Stand for the evicted keys, of which the table has no records."""
        self._floors: dict[int, Stamp] = {}
        self._ancestries: dict[bytes, tuple[Stamp, bytes]] = {}
        self._keep_replaced: Final = keep_replaced

    @property
    def promises(self) -> int:
        """How many promises are open."""
        return len(self._promises)

    def promise_and_record(self, key: bytes) -> tuple[Stamp, bytes]:
        """The ballot promised above the held record, and that record; either may be empty.

        A missing key has the eviction marker that its watermark implies. So no proposal starts from
        the record of an owner that has missed the eviction.
        """
        held = self._table.get(key) or NOTHING
        if not held and self._watermarks is not None:
            held = self._watermarks.marker_for(key)
        promised = self._promised(key)
        return (promised if promised > held else NOTHING), held

    def prepare(
        self, key: bytes, ballot: Stamp, *, settles: bool = False
    ) -> tuple[Stamp, bytes] | None:
        """Promise to accept nothing below this ballot.

        Args:
            key: of the register.
            ballot: the ballot that will be proposed.
            settles: whether the proposal clears an abandoned promise.

        Returns:
            As `promise_and_record`, before the promise. If the first item is above `ballot`,
            nothing was promised. None: nothing was promised either, since too many promises are
            open; other owners may have room.
        """
        before, held = self.promise_and_record(key)
        blocking = self._least_allowed(key, before, held)
        if blocking > ballot:
            return blocking, held
        if not self._all.make(key, ballot, settles=settles):
            return None
        return before, held

    def accept(self, key: bytes, record: bytes, ancestry: bytes) -> Stamp:
        """Store a record, unless a ballot above its stamp was promised; see `accept_many`.

        Returns:
            The ballot that blocks the record; empty if the record was accepted, now or before.
        """
        against = self.accept_many((key,), (record,), (ancestry,))
        for _, blocking in against:
            return blocking
        return NOTHING

    def accept_many(
        self, keys: Sequence[bytes], records: Sequence[bytes], ancestries: Sequence[bytes]
    ) -> list[tuple[int, Stamp]]:
        """Store the records that no promise of a higher ballot blocks.

        Args:
            keys: of registers, each once.
            records: made by proposers that had the promises of a quorum for their stamps.
            ancestries: of the records; see `ancestry`.

        Returns:
            Positions at which nothing was accepted, with the ballot that blocks the record.
        """
        against: list[tuple[int, Stamp]] = []
        skipped: set[int] = set()
        are_unpromised = self._are_unpromised(keys)
        held_records = self._table.peek_many(keys)
        for at, (key, record, held) in enumerate(zip(keys, records, held_records, strict=True)):
            # Usually nothing is promised but the successor of the held record, and the new record
            # is not below that. Only the other records need the full check.
            if not (are_unpromised and (held is None or record >= successor(held))):
                blocking = self._blocking_ballot(key, record)
                if blocking is not None:
                    if blocking:  # a higher ballot
                        against.append((at, blocking))
                    else:  # it is held already, but may have come without its ancestry
                        self._ancestries[key] = (record[:STAMP_BYTES], ancestries[at])
                    skipped.add(at)
                    continue
                self._all.drop(key)  # the record replaces the promise to accept it
            if held is not None and held < LOWEST_BALLOT:  # an ordinary record becomes a register
                self._keep_replaced(key, held, record)
        if skipped:
            taken = [at for at in range(len(keys)) if at not in skipped]
            keys = [keys[at] for at in taken]
            records = [records[at] for at in taken]
            ancestries = [ancestries[at] for at in taken]
        self._store_accepted(keys, records, ancestries)
        return against

    def _are_unpromised(self, keys: Iterable[bytes]) -> bool:
        """Whether no promise or retired register can block a successor ballot of these keys."""
        if self._floors or self._retired.count:
            return False
        return not self._promises or self._promises.keys().isdisjoint(keys)

    def _store_accepted(
        self, keys: Sequence[bytes], records: Sequence[bytes], ancestries: Sequence[bytes]
    ) -> None:
        """Accept records that nothing blocks."""
        known = self._ancestries
        for key, record, ancestry in zip(keys, records, ancestries, strict=True):
            known.pop(key, None)  # keeps the latest entries last
            known[key] = (record[:STAMP_BYTES], ancestry)
        if len(known) > ANCESTRIES_MAX:
            drop_oldest(known)
        self._table.apply_many(keys, records)

    def _blocking_ballot(self, key: bytes, record: bytes) -> Stamp | None:
        """The ballot that blocks a record; empty if it is held already, None if nothing does."""
        ballot = stamp_of(record)
        before, held = self.promise_and_record(key)
        if stamp_of(held) == ballot:  # a resend, or another owner has passed it on
            if not before and key in self._promises:  # that promise is not above the record
                self._all.drop(key)
            return before
        blocking = self._least_allowed(key, before, held)
        return blocking if blocking > ballot else None

    def ancestry_of(self, key: bytes, held: bytes) -> bytes:
        """The ancestry of the held record; empty if it is not remembered."""
        ballot, ancestry = self._ancestries.get(key, (NOTHING, NOTHING))
        return ancestry if ballot and ballot == stamp_of(held) else NOTHING

    # ------------------------------------------------------------------ memory

    def promised_in(self, partitions: Collection[int]) -> dict[int, list[tuple[bytes, Stamp]]]:
        """The open promises in each of these partitions: keys and ballots.

        An empty key stands for all keys of the partition: its ballot is the floor.
        """
        found = {at: [(_ALL_KEYS, floor)] for at, floor in self._floors.items() if at in partitions}
        for key, ballot in self._promises.items():
            partition = hash_of(key) >> self._shift
            if partition in partitions and self._all.open_promise(key):
                found.setdefault(partition, []).append((key, ballot))
        return found

    def recover(
        self, promised: Iterable[tuple[bytes, Stamp]], floors: Iterable[tuple[int, Stamp]]
    ) -> None:
        """Adopt the promises of another owner.

        Args:
            promised: ballots by key.
            floors: the highest promise of each partition. It adds nothing if it is one of
                `promised`.
        """
        known = set[Stamp]()
        for key, ballot in promised:
            known.add(ballot)
            if ballot > (self._table.get(key) or NOTHING):  # else the held record replaces it
                self._all.recover(key, ballot)
        for partition, ballot in floors:
            if ballot not in known:
                self._floors[partition] = max(self._floors.get(partition, NOTHING), ballot)

    def drop(self, partitions: Container[int]) -> None:
        """Forget the promises of these partitions, whose replicas were dropped."""
        self._all.drop_all(partitions)
        for partition in [each for each in self._floors if each in partitions]:
            del self._floors[partition]

    def _promised(self, key: bytes) -> Stamp:
        """The highest ballot promised for a key, by itself or by the floor of its partition."""
        promised = self._promises.get(key, NOTHING)
        if not self._floors:
            return promised
        return max(promised, self._floors.get(hash_of(key) >> self._shift, NOTHING))

    def _least_allowed(self, key: bytes, promised: Stamp, held: bytes) -> Stamp:
        """The lowest ballot that may be accepted.

        An owner that holds a record has also promised its successor ballot. That promise holds even
        after the register was retired.
        """
        if held and is_ballot(held):
            promised = max(promised, successor(held))
        retired = self._retired.of(key) if self._retired.count else NOTHING
        return max(promised, successor(retired)) if retired else promised

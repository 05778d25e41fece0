"""The acceptor: promises and accepts ballots for the registers that a node owns.

Invariant: an owner never accepts a ballot below one that it has promised. Once a quorum has
accepted a record, it is *chosen*, and every later proposal builds on it or on a descendant.

Example: a counter is 5. n1 prepares ballot 1000, and a quorum promises it and returns 5. Before n1
sends its accept, n2 prepares ballot 2000 at a quorum and also gets 5. Those owners now refuse n1's
value 6 and accept n2's. n1 prepares again with a higher ballot, finds 6 and writes 7, so both
increments count.

This is CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018).

**Ballots are stamps** of level LINEARIZABLE (`clock.ballot`). An owner's stored record is its
accepted value, and the record's stamp is its accepted ballot. Repair, hints and recovery merge
replicas by highest stamp. This is safe, because it spreads only proposed records, and proposals
build on the highest record that a quorum returns. A merged copy is not a vote, however. An owner
that has promised a higher ballot therefore reports the promise with its record, and its replica
does not count for reads until the record has been rewritten.

**The coordinator that wrote a record may write the next one without a prepare.** By accepting a
record, an owner also promises its successor ballot, which has the same boot and is `STRIDE` clock
readings later (`successor`). A quorum that has accepted the record has thus implicitly answered the
prepare for that ballot, with that record.

**Lost promises.** An owner that has lost its memory adopts the promises of the owners from which it
recovers its replicas (`promised_in`, `recover`). As with acknowledgements, whether that is enough
depends on quorums and boots; see `voting_replicas`. A partition can also have a **floor**, a
promise of one ballot for every key in it. A floor refuses more than necessary, but is always safe.

The proposer's half is in `proposal` and `proposer`. `atomic` derives a new record from an old one.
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
"""The number of clock readings between a record and its successor ballot. The readings in between
are used to stamp the steps that share a proposal.
"""

ANCESTRIES_MAX: Final = 10_000
"""Maximum number of records whose ancestry is remembered."""

DROPPED_SHARE: Final = 8
"""A full dict drops 1/`DROPPED_SHARE` of its entries."""

_ALL_KEYS: Final = b""

NOTHING: Final = b""
"""An absent ballot or record. It sorts below all others."""


def successor(record: bytes) -> Stamp:
    """Return the ballot that a record's writer may propose next without a prepare."""
    reading = int.from_bytes(record[:READING_BYTES], "big") + STRIDE
    return reading.to_bytes(READING_BYTES, "big") + record[READING_BYTES:STAMP_BYTES]


def drop_oldest(entries: dict[bytes, Any]) -> None:
    """Delete the oldest entries of a full dict.

    Deleting one entry per insertion would get slower each time, because a dict must skip the slots
    of all deleted entries to find its first one.
    """
    for key in list(islice(entries, len(entries) // DROPPED_SHARE + 1)):
        del entries[key]


class InvalidPromiseError(CoreError):
    """Raised when another owner reports a promise with an invalid ballot or partition."""


def check_promise(partition: int, ballot: Stamp, partitions: int) -> None:
    """Validate a promise that another owner reports for a partition.

    Raises:
        InvalidPromiseError: the partition does not exist, or `ballot` is not a ballot.
    """
    if partition >= partitions or len(ballot) != STAMP_BYTES or not is_ballot(ballot):
        raise InvalidPromiseError(f"partition {partition} promises no ballot: {ballot.hex():.40}")


class Acceptor:
    """One owner's promises and accepted records."""

    def __init__(
        self, table: RecordTable, promises: Promises, keep_replaced: KeepReplaced = lambda *_: None
    ) -> None:
        """`keep_replaced` is called whenever a register replaces an ordinary record."""
        self._table: Final = table
        self._shift: Final = partition_shift(table.partitions)
        self._all: Final = promises
        """Creates and drops promises. `_promises` is its dict of open promises by key."""
        self._promises: Final = promises.open
        self._retired: Final = table.retired_registers
        """The last ballots of registers whose records were purged."""
        self._watermarks: Final = table.watermarks if isinstance(table, EvictingTable) else None
        """Watermarks represent the evicted keys that have no record in the table."""
        self._floors: dict[int, Stamp] = {}
        self._ancestries: dict[bytes, tuple[Stamp, bytes]] = {}
        self._keep_replaced: Final = keep_replaced

    @property
    def promises(self) -> int:
        """The number of open promises."""
        return len(self._promises)

    def promise_and_record(self, key: bytes) -> tuple[Stamp, bytes]:
        """Return the ballot promised above a key's record, and the record. Either may be empty.

        For a missing key, the record is the eviction marker implied by its watermark. This keeps a
        proposal from building on the record of an owner that missed the eviction.
        """
        held = self._table.get(key) or NOTHING
        if not held and self._watermarks is not None:
            held = self._watermarks.marker_for(key)
        promised = self._promised(key)
        return (promised if promised > held else NOTHING), held

    def prepare(
        self, key: bytes, ballot: Stamp, *, settles: bool = False
    ) -> tuple[Stamp, bytes] | None:
        """Promise to accept nothing below `ballot`.

        Args:
            key: the register's key.
            ballot: the ballot that will be proposed.
            settles: whether the proposal clears an abandoned promise.

        Returns:
            The result of `promise_and_record` before this promise. If its first item is above
            `ballot`, the promise was refused. None means that it was refused because too many
            promises are open; other owners may still have room.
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
            The blocking ballot, or `NOTHING` if the record was accepted, now or earlier.
        """
        against = self.accept_many((key,), (record,), (ancestry,))
        for _, blocking in against:
            return blocking
        return NOTHING

    def accept_many(
        self, keys: Sequence[bytes], records: Sequence[bytes], ancestries: Sequence[bytes]
    ) -> list[tuple[int, Stamp]]:
        """Store the records that are not blocked by a promise of a higher ballot.

        Args:
            keys: the registers' keys, without duplicates.
            records: the proposed records. A quorum must have promised their ballots.
            ancestries: each record's ancestry; see `ancestry`.

        Returns:
            The position of each refused record, with the ballot that blocks it.
        """
        against: list[tuple[int, Stamp]] = []
        skipped: set[int] = set()
        are_unpromised = self._are_unpromised(keys)
        held_records = self._table.peek_many(keys)
        for at, (key, record, held) in enumerate(zip(keys, records, held_records, strict=True)):
            # Usually the only promise is the stored record's successor, and the new record is not
            # below it. Only other cases need the full check.
            if not (are_unpromised and (held is None or record >= successor(held))):
                blocking = self._blocking_ballot(key, record)
                if blocking is not None:
                    if blocking:  # blocked by a higher ballot
                        against.append((at, blocking))
                    else:  # already stored, but it may have arrived without its ancestry
                        self._ancestries[key] = (record[:STAMP_BYTES], ancestries[at])
                    skipped.add(at)
                    continue
                self._all.drop(key)  # the record fulfils the promise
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
        """Return whether no promise, floor or retired register could block these keys."""
        if self._floors or self._retired.count:
            return False
        return not self._promises or self._promises.keys().isdisjoint(keys)

    def _store_accepted(
        self, keys: Sequence[bytes], records: Sequence[bytes], ancestries: Sequence[bytes]
    ) -> None:
        """Store accepted records and their ancestries."""
        known = self._ancestries
        for key, record, ancestry in zip(keys, records, ancestries, strict=True):
            known.pop(key, None)  # move the entry to the end
            known[key] = (record[:STAMP_BYTES], ancestry)
        if len(known) > ANCESTRIES_MAX:
            drop_oldest(known)
        self._table.apply_many(keys, records)

    def _blocking_ballot(self, key: bytes, record: bytes) -> Stamp | None:
        """Return a record's blocking ballot, `NOTHING` if it is already stored, or else None."""
        ballot = stamp_of(record)
        before, held = self.promise_and_record(key)
        if stamp_of(held) == ballot:  # a resend, or a copy from another owner arrived first
            if not before and key in self._promises:  # the promise is not above the record
                self._all.drop(key)
            return before
        blocking = self._least_allowed(key, before, held)
        return blocking if blocking > ballot else None

    def ancestry_of(self, key: bytes, held: bytes) -> bytes:
        """Return the stored record's ancestry, or `NOTHING` if it is not remembered."""
        ballot, ancestry = self._ancestries.get(key, (NOTHING, NOTHING))
        return ancestry if ballot and ballot == stamp_of(held) else NOTHING

    # ------------------------------------------------------------------ recovery and ring changes

    def promised_in(self, partitions: Collection[int]) -> dict[int, list[tuple[bytes, Stamp]]]:
        """Return the open promises in each of the given partitions, as (key, ballot) pairs.

        An empty key represents the whole partition, and its ballot is the floor.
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
            promised: (key, ballot) pairs.
            floors: (partition, ballot) pairs.
        """
        for key, ballot in promised:
            if ballot > (self._table.get(key) or NOTHING):  # otherwise the record supersedes it
                self._all.recover(key, ballot)
        for partition, ballot in floors:
            self._floors[partition] = max(self._floors.get(partition, NOTHING), ballot)

    def drop(self, partitions: Container[int]) -> None:
        """Forget the promises in partitions whose replicas were dropped."""
        self._all.drop_all(partitions)
        for partition in [each for each in self._floors if each in partitions]:
            del self._floors[partition]

    def _promised(self, key: bytes) -> Stamp:
        """Return the higher of a key's own promise and its partition's floor."""
        promised = self._promises.get(key, NOTHING)
        if not self._floors:
            return promised
        return max(promised, self._floors.get(hash_of(key) >> self._shift, NOTHING))

    def _least_allowed(self, key: bytes, promised: Stamp, held: bytes) -> Stamp:
        """Return the lowest ballot that may be accepted.

        An owner that holds a register's record has also promised its successor ballot. That promise
        remains valid after the register is retired.
        """
        if held and is_ballot(held):
            promised = max(promised, successor(held))
        retired = self._retired.of(key) if self._retired.count else NOTHING
        return max(promised, successor(retired)) if retired else promised

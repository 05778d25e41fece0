"""Retired registers: deleted or expired registers whose record is dropped, but not their ballot.

A record of level LINEARIZABLE outranks every ordinary one. Suppose its owners purged it one after
the other: an ordinary write could be acknowledged by those that have, and then lose against the
replica of one that has not. So all owners first drop the record, and keep its ballot until no owner
holds the record any more. Until then the ballot blocks ordinary writes of clients (`promises`) and
lower ballots (`replicator.paxos.acceptor`) as if the record were held. Records that other owners
send are accepted all the same: they were written after one of the owners had purged the register.
"""

from collections.abc import Collection
from typing import Final

from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Stamp, hash_of

ENTRY_BYTES: Final = 128 + STAMP_BYTES
"""Memory that a ballot takes beside the bytes of its key, as a record of the table does."""


class RetiredRegisters:
    """The ballots of one table's retired registers, by key; the table maintains them.

    Attributes:
        count: number of retired registers; 0 most of the time.
        bytes: memory that they take.
    """

    __slots__ = ("_ballots", "_shift", "bytes", "count")

    def __init__(self, shift: int) -> None:
        """Start without retired registers.

        Args:
            shift: a key's hash shifted right by this is its partition.
        """
        self._shift: Final = shift
        self._ballots: Final[dict[int, dict[bytes, Stamp]]] = {}
        """Ballots by partition and key."""
        self.count = self.bytes = 0

    def of(self, key: bytes) -> Stamp:
        """The ballot of a retired register; empty if the key is none."""
        ballots = self._ballots.get(hash_of(key) >> self._shift)
        return b"" if ballots is None else ballots.get(key, b"")

    @property
    def partitions(self) -> Collection[int]:
        """The partitions that have retired registers."""
        return self._ballots.keys()

    @property
    def saved_bytes(self) -> int:
        """About what they take in a journal, which names each key twice."""
        return 2 * (self.bytes - (ENTRY_BYTES - STAMP_BYTES) * self.count)

    def count_in(self, partition: int) -> int:
        """Number of retired registers in a partition."""
        return len(self._ballots.get(partition, ()))

    def in_partition(self, partition: int) -> list[tuple[bytes, Stamp]]:
        """Keys and ballots of the retired registers of a partition."""
        return list(self._ballots.get(partition, {}).items())

    def note(self, key: bytes, record: bytes) -> None:
        """Add a retired register by its record, or just its ballot; the highest ballot is kept."""
        partition = hash_of(key) >> self._shift
        ballot = record[:STAMP_BYTES]
        ballots = self._ballots.get(partition)
        if ballots is None:
            ballots = self._ballots[partition] = {}
        before = ballots.get(key)
        if before is None:
            self.count += 1
            self.bytes += ENTRY_BYTES + len(key)
        if before is None or before < ballot:
            ballots[key] = ballot

    def drop(self, partition: int) -> None:
        """Forget the retired registers of a partition, if there are any."""
        ballots = self._ballots.pop(partition, {})
        self.count -= len(ballots)
        self.bytes -= sum(ENTRY_BYTES + len(key) for key in ballots)

    def forget(self, key: bytes) -> None:
        """Forget a retired register; the key must be one."""
        partition = hash_of(key) >> self._shift
        ballots = self._ballots[partition]
        del ballots[key]
        if not ballots:
            del self._ballots[partition]
        self.count -= 1
        self.bytes -= ENTRY_BYTES + len(key)

"""Retired registers: deleted or expired registers of which only the ballot is kept.

A LINEARIZABLE record outranks every ordinary one. If its owners purged it one after another, those
that had purged it could acknowledge an ordinary write, which would then lose to a remaining
replica. So each owner first drops the record but keeps its ballot, until no owner holds the record.
The ballot blocks ordinary client writes (`promises`) and lower ballots
(`replicator.paxos.acceptor`), just as the record did. Records sent by other owners are still
accepted, because they were written after one of the owners had purged the register.
"""

from collections.abc import Collection
from typing import Final

from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Stamp, hash_of

ENTRY_BYTES: Final = 128 + STAMP_BYTES
"""The memory per ballot, excluding its key. The overhead is the same as for a record."""


class RetiredRegisters:
    """The ballots of one table's retired registers, by key. The table maintains them.

    Attributes:
        count: the number of retired registers, usually 0.
        bytes: the memory that they use.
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
        """Return a retired register's ballot, or b"" if the key is not a retired register."""
        ballots = self._ballots.get(hash_of(key) >> self._shift)
        return b"" if ballots is None else ballots.get(key, b"")

    @property
    def partitions(self) -> Collection[int]:
        """The partitions that have retired registers."""
        return self._ballots.keys()

    @property
    def saved_bytes(self) -> int:
        """Their approximate size in a journal, which stores each key twice."""
        return 2 * (self.bytes - (ENTRY_BYTES - STAMP_BYTES) * self.count)

    def count_in(self, partition: int) -> int:
        """Return the number of retired registers in a partition."""
        return len(self._ballots.get(partition, ()))

    def in_partition(self, partition: int) -> list[tuple[bytes, Stamp]]:
        """Return the keys and ballots of a partition's retired registers."""
        return list(self._ballots.get(partition, {}).items())

    def note(self, key: bytes, record: bytes) -> None:
        """Add a retired register, given its record or ballot. The highest ballot is kept."""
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
        """Forget a retired register, which must exist."""
        partition = hash_of(key) >> self._shift
        ballots = self._ballots[partition]
        del ballots[key]
        if not ballots:
            del self._ballots[partition]
        self.count -= 1
        self.bytes -= ENTRY_BYTES + len(key)

"""Counts the memory of a table's locks by kind (`kinds`), and says which kinds eviction spares.

**The rule:** locks are spared in a tenth of the memory. If they take more, the kinds that take the
most drop out, until the others fit. What has dropped out competes like any other value.
"""

from typing import Final

from cluster.core.storage.locks.kinds import LockKind, kind_of

SPARED_SHARE: Final = 10
"""The part of the limit in which locks are spared: one tenth."""


class HeldLocks:
    """The locks of one table, without the leases.

    Attributes:
        counts: number of locks, by partition; the last one is for dropped records.
    """

    __slots__ = ("_bytes", "_overhead_bytes", "counts")

    def __init__(self, partitions: int, overhead_bytes: int) -> None:
        """Start without locks.

        Args:
            partitions: number of partitions of the ring.
            overhead_bytes: memory that a record takes beside its bytes and those of its key.
        """
        self.counts: Final = [0] * (partitions + 1)
        self._overhead_bytes: Final = overhead_bytes
        self._bytes: Final[dict[LockKind, int]] = {}

    def count(self, partition: int, key: bytes, lock: bytes, change: int) -> None:
        """Count a lock that comes, with a change of 1, or one that goes, with -1."""
        kind = kind_of(key, lock)
        if kind is None:
            return
        self.counts[partition] += change
        size = self._overhead_bytes + len(key) + len(lock)
        self._bytes[kind] = self._bytes.get(kind, 0) + change * size

    def drop(self, partition: int) -> None:
        """Count the locks of a partition as dropped records."""
        self.counts[-1] += self.counts[partition]
        self.counts[partition] = 0

    def unspared(self, bytes_max: int, *, has_other_values: bool) -> set[LockKind]:
        """The kinds that may be evicted under a limit.

        Args:
            bytes_max: limit of the memory for records.
            has_other_values: whether the table has anything else to evict. If not, the kind that
                takes the most memory drops out however small it is.
        """
        taken = sum(self._bytes.values())
        room = bytes_max // SPARED_SHARE
        if not has_other_values:
            room = min(room, max(taken - 1, 0))
        kinds: set[LockKind] = set()
        for size, kind in sorted(zip(self._bytes.values(), self._bytes, strict=True), reverse=True):
            if taken <= room:
                break
            kinds.add(kind)
            taken -= size
        return kinds

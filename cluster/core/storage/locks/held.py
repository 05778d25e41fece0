"""Tracks the memory of locks by kind and group (`kinds`), and decides which eviction must keep.

Invariant: protected locks use at most 10 % of the memory limit. Up to half of that goes to the
smallest kinds, and the rest to the smallest groups within the other kinds. Whatever does not fit is
evicted by popularity, like any value.

Example: a few 60 s locks have 20-byte keys and 32-byte tokens. A flood of sessions with a TTL of
120 s is a different kind, and so are 60 s deduplication keys with the value `1`. The locks' kind
stays small and is protected. A flood of 60 s UUIDs under 41-byte keys is of the same kind, but the
locks are still protected as a group, because their total length differs. Only a flood that matches
both their kind and their total length competes with them.
"""

from collections.abc import Mapping
from typing import Final, TypeVar

from cluster.core.storage.locks.kinds import LockGroup, LockKind, group_of

SPARED_SHARE: Final = 10
"""Protected locks may use up to the memory limit divided by this."""

Part = TypeVar("Part", LockKind, LockGroup)


DROPPED: Final = -1
"""The pseudo-partition of records waiting to be freed. It indexes the last item of count lists."""


class HeldLocks:
    """Memory accounting for one table's locks, excluding the Python client's leases.

    Attributes:
        counts: the number of locks in each partition, followed by the number in dropped records.
    """

    __slots__ = ("_bytes", "_overhead_bytes", "counts")

    def __init__(self, partitions: int, overhead_bytes: int) -> None:
        """Start without locks.

        Args:
            partitions: the number of partitions in the ring.
            overhead_bytes: the memory overhead per record, in addition to its key and contents.
        """
        self.counts: Final = [0] * (partitions + 1)
        self._overhead_bytes: Final = overhead_bytes
        self._bytes: Final[dict[LockKind, dict[LockGroup, int]]] = {}
        """The memory used by each non-empty group, by kind."""

    def count(self, partition: int, key: bytes, lock: bytes, change: int) -> None:
        """Count a lock that is added (`change` is 1) or removed (`change` is -1)."""
        group = group_of(key, lock)
        if group is None:
            return
        self.counts[partition] += change
        size = self._overhead_bytes + len(key) + len(lock)
        kind, _ = group
        groups = self._bytes.setdefault(kind, {})
        groups[group] = groups.get(group, 0) + change * size
        if not groups[group]:
            del groups[group]

    def drop(self, partition: int) -> None:
        """Count the locks of a partition as dropped records."""
        self.counts[DROPPED] += self.counts[partition]
        self.counts[partition] = 0

    def unspared(self, bytes_max: int) -> set[LockGroup]:
        """Return the groups that are not protected from eviction under this memory limit."""
        kinds = {kind: sum(groups.values()) for kind, groups in self._bytes.items()}
        half_bytes = bytes_max // SPARED_SHARE // 2
        large_kinds, left_bytes = _beyond(kinds, half_bytes)
        groups = {group: size for kind in large_kinds for group, size in self._bytes[kind].items()}
        large_groups, _ = _beyond(groups, half_bytes + left_bytes)
        return large_groups


def _beyond(sizes: Mapping[Part, int], room_bytes: int) -> tuple[set[Part], int]:
    """Fill `room_bytes` with the smallest parts. Return the other parts and the unused bytes."""
    others = set(sizes)
    for size, part in sorted(zip(sizes.values(), sizes, strict=True)):
        if size > room_bytes:
            break
        others.remove(part)
        room_bytes -= size
    return others, room_bytes

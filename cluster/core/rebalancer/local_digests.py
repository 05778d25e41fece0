"""Caches the digests of the local replicas of the partitions that a node is pulling.

Requests include these digests, so that a source can skip data that this node already has
(`replicator.recovery.source`). The replicator looks them up with each merged page, or in advance if
most of a partition is already here. A stale digest is safe as long as records are only added: the
node still holds each record that the digest covers, or a newer version.
"""

from collections.abc import Container, Iterable, Sequence
from math import inf
from typing import Final

_UNKNOWN_ROOT: Final = 0
_UNKNOWN_SUMS: Final = b""

ROOTS_AHEAD: Final = 64
"""Maximum number of upcoming partitions whose digests are refreshed before they are requested."""

HELD_AT_ONCE: Final = 16
"""Maximum number of partitions that `LocalDigests.to_look_up` returns at once."""


class LocalDigests:
    """Digests of the wanted partitions. Times are seconds on the node's clock.

    Attributes:
        roots: the root digest of each partition.
        held: partitions whose records are mostly present locally, but whose digests are unknown.
        look_up_at: when the next lookup may start; infinite while one is in progress.
    """

    def __init__(self, held: Iterable[int] = ()) -> None:
        self.roots: Final[dict[int, int]] = {}
        self.held: Final = set(held)
        self.look_up_at = 0.0
        self._sums: Final[dict[int, bytes]] = {}
        """Digests of the sixteen subranges of some partitions, looked up with their roots."""

    def expect(self, held: Iterable[int]) -> None:
        """Add partitions to `held`, unless their digests are already known."""
        self.held.update(each for each in held if each not in self.roots)

    def keep_to(self, wanted: Container[int]) -> None:
        """Forget all partitions that are not wanted."""
        for partition in {*self.roots, *self._sums, *self.held}:
            if partition not in wanted:
                self.forget(partition)

    def forget(self, partition: int) -> None:
        """Forget a partition that is no longer wanted."""
        self.roots.pop(partition, None)
        self._sums.pop(partition, None)
        self.held.discard(partition)

    def learn(self, roots: Iterable[tuple[int, int]], sums: Iterable[tuple[int, bytes]]) -> None:
        """Store the current digests of partitions and of their subranges."""
        self._sums.update(sums)
        for partition, root in roots:
            self.roots[partition] = root
            self.held.discard(partition)

    def to_look_up(self, now: float) -> list[int]:
        """Start a lookup and return its partitions, or [] if `held` is empty or it is too early."""
        if not self.held or now < self.look_up_at:
            return []
        self.look_up_at = inf
        return sorted(self.held)[:HELD_AT_ONCE]

    def named(self, partitions: Sequence[int]) -> tuple[list[int], list[bytes]]:
        """Return the `roots` and `sums` for a `TransferRead` of these partitions."""
        roots, sums = self.roots, self._sums
        return (
            [roots.get(each, _UNKNOWN_ROOT) for each in partitions] if roots else [],
            [sums.get(each, _UNKNOWN_SUMS) for each in partitions[:ROOTS_AHEAD]] if sums else [],
        )

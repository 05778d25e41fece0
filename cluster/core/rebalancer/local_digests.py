"""The digests of the local replicas of the partitions that a node pulls.

Requests to sources name them, so that a source sends nothing that is the same here (`source`). The
owner of the record table looks them up: with each page that is merged, or in advance if most of a
partition is here already. An older digest can still be used as long as records are only added: each
record that was held then is still held, or a newer one.
"""

from collections.abc import Container, Iterable, Sequence
from math import inf
from typing import Final

_UNKNOWN_ROOT: Final = 0
_UNKNOWN_SUMS: Final = b""

ROOTS_AHEAD: Final = 64
"""Partitions whose digests are refreshed before a source is asked for them."""

HELD_AT_ONCE: Final = 16
"""Partitions whose digests are looked up in advance at one time."""


class LocalDigests:
    """Digests of the wanted partitions. Times are seconds on the node's clock.

    Attributes:
        roots: digest of each whole partition.
        held: partitions that are mostly here already, and whose digests are not known yet.
        look_up_at: when some of these may be looked up; infinite while a look-up is under way.
    """

    def __init__(self, held: Iterable[int] = ()) -> None:
        self.roots: Final[dict[int, int]] = {}
        self.held: Final = set(held)
        self.look_up_at = 0.0
        self._sums: Final[dict[int, bytes]] = {}
        """Digests of the sixteenths of some partitions, as of the same time."""

    def expect(self, held: Iterable[int]) -> None:
        """Note further partitions that are mostly here already."""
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
        """Store the current digests of partitions and of their sixteenths."""
        self._sums.update(sums)
        for partition, root in roots:
            self.roots[partition] = root
            self.held.discard(partition)

    def to_look_up(self, now: float) -> list[int]:
        """Return some of the `held` partitions to look up; none until `look_up_at` is set again."""
        if not self.held or now < self.look_up_at:
            return []
        self.look_up_at = inf
        return sorted(self.held)[:HELD_AT_ONCE]

    def named(self, partitions: Sequence[int]) -> tuple[list[int], list[bytes]]:
        """Return the digests that a request for these partitions names; see `TransferRead`."""
        roots, sums = self.roots, self._sums
        return (
            [roots.get(each, _UNKNOWN_ROOT) for each in partitions] if roots else [],
            [sums.get(each, _UNKNOWN_SUMS) for each in partitions[:ROOTS_AHEAD]] if sums else [],
        )

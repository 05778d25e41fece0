"""What nodes with a journal say about their replicas; docs/protocol/full-stop.md has the rules."""

from collections.abc import Iterable
from typing import Final, TypeAlias

import attrs

from cluster.core.types import BootId, NodeId

ReplicaRow: TypeAlias = tuple[int, bool, list[tuple[str, int]]]
"""A `ReplicaState` in a message or a journal."""


@attrs.frozen
class ReplicaState:
    """Where the records of a replica come from.

    Attributes:
        voted_in: the boot in which the replica had its vote last; 0: it has never been complete.
        is_whole: whether it has the records that it had then, except for the last moments before a
            crash.
        supersedes: owners that were left behind, sorted, each with a fence. This replica has
            everything that counts of their replicas from before the fence.
    """

    voted_in: BootId = 0
    is_whole: bool = False
    supersedes: tuple[tuple[NodeId, BootId], ...] = ()

    def as_row(self) -> ReplicaRow:
        """Return the state as lists and numbers."""
        return self.voted_in, self.is_whole, list(self.supersedes)

    @classmethod
    def from_row(cls, row: ReplicaRow) -> "ReplicaState":
        """Read the result of `as_row`."""
        voted_in, is_whole, supersedes = row
        return cls(voted_in, is_whole, tuple((node, fence) for node, fence in supersedes))


NO_REPLICA: Final = ReplicaState()


def highest_fences(pairs: Iterable[tuple[NodeId, BootId]]) -> dict[NodeId, BootId]:
    """Return the highest fence of each node, sorted by node."""
    return dict(sorted(pairs))


@attrs.frozen
class DiskReport:
    """What the source of a page says about its journal.

    Attributes:
        doubt_ms: since when its loaded replicas may lack writes, by the wall clock; 0: they lack
            none.
        ceiling: a clock reading above the tokens of all locks among these writes; 0 without doubt.
        absent: the ring members that it cannot reach or has fenced, each with the latest boot of it
            that the source knows, and the fence on the source's disk; 0 stands for none.
    """

    doubt_ms: int = 0
    ceiling: int = 0
    absent: list[tuple[str, int, int]] = attrs.field(factory=list)


@attrs.frozen
class DiskNews:
    """What a node announces about its journal; bitmaps are over all partitions.

    Attributes:
        supersedes: nodes and fences, each with the partitions whose saved replicas supersede that
            node.
        lacking: partitions whose replicas have never been complete.
        lost: partitions that got their votes with a possible loss, in the current ring.
        lost_before: a clock reading that the writes stay below which may be lost in them.
        is_saving: whether it supersedes more than that, which is not on its disk yet.
        has_saved: whether its journal has a complete flush of this boot.
        holds_up_change: whether it has all replicas for the target, but not on its disk yet.
    """

    supersedes: list[tuple[str, int, bytes]] = attrs.field(factory=list)
    lacking: bytes = b""
    lost: bytes = b""
    lost_before: int = 0
    is_saving: bool = False
    has_saved: bool = False
    holds_up_change: bool = False

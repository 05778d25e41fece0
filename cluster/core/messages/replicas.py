"""Replica states reported by nodes with a journal. See docs/protocol/full-stop.md for the rules."""

from collections.abc import Iterable
from typing import Final, TypeAlias

import attrs

from cluster.core.types import BootId, NodeId

ReplicaRow: TypeAlias = tuple[int, bool, list[tuple[str, int]]]
"""A serialized `ReplicaState`, as used in messages and journals."""


@attrs.frozen
class ReplicaState:
    """The provenance of a replica's records.

    Attributes:
        voted_in: the last boot in which the replica could vote; 0 if it has never been complete.
        is_whole: whether it still has the records from that boot, except for any written just
            before a crash.
        supersedes: sorted (owner, fence) pairs for owners that were left behind. This replica has
            all relevant records that their replicas held before the fence.
    """

    voted_in: BootId = 0
    is_whole: bool = False
    supersedes: tuple[tuple[NodeId, BootId], ...] = ()

    def as_row(self) -> ReplicaRow:
        """Serialize the state as lists and numbers."""
        return self.voted_in, self.is_whole, list(self.supersedes)

    @classmethod
    def from_row(cls, row: ReplicaRow) -> "ReplicaState":
        """Parse the result of `as_row`."""
        voted_in, is_whole, supersedes = row
        return cls(voted_in, is_whole, tuple((node, fence) for node, fence in supersedes))


NO_REPLICA: Final = ReplicaState()


def highest_fences(pairs: Iterable[tuple[NodeId, BootId]]) -> dict[NodeId, BootId]:
    """Return the highest fence of each node, sorted by node."""
    return dict(sorted(pairs))


@attrs.frozen
class DiskReport:
    """The state of a source's journal, sent with each page.

    Attributes:
        doubt_ms: the wall clock time after which the source's loaded replicas may be missing
            writes; 0 if they are missing none.
        ceiling: a clock reading above every lock token in those writes; 0 if none are missing.
        absent: the ring members that the source cannot reach or has fenced, as (node, latest known
            boot, fence saved on the source's disk). A missing boot or fence is 0.
    """

    doubt_ms: int = 0
    ceiling: int = 0
    absent: list[tuple[str, int, int]] = attrs.field(factory=list)


@attrs.frozen
class DiskNews:
    """The journal state that a node announces to its peers. Bitmaps have one bit per partition.

    Attributes:
        supersedes: (node, fence, partitions whose saved replicas supersede that node) triples.
        lacking: partitions whose replicas have never been complete.
        lost: partitions that regained their votes in the current ring despite possible data loss.
        lost_before: a clock reading above all writes that those partitions may have lost.
        is_saving: whether there are further `supersedes` entries that are not on disk yet.
        has_saved: whether the journal has completed a flush in this boot.
        holds_up_change: whether all replicas for the target table are pulled but not yet saved.
        usable_bytes: about the space that its files may take; see `owners.memory_sizes`.
    """

    supersedes: list[tuple[str, int, bytes]] = attrs.field(factory=list)
    lacking: bytes = b""
    lost: bytes = b""
    lost_before: int = 0
    is_saving: bool = False
    has_saved: bool = False
    holds_up_change: bool = False
    usable_bytes: int = 1 << 62

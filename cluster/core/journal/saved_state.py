"""The state that a journal stores besides records: replica states and the vote on the next ring.

Both are saved in the same flush as the records, so they describe exactly what is on disk. The
node's cluster ids and the boots of the bootstrap members are saved with them.
docs/protocol/full-stop.md explains how they are used.
"""

from collections.abc import Sequence
from typing import Any, Final

import attrs

from cluster.core.messages.replicas import ReplicaState
from cluster.core.ring.cluster_ids import SavedClusterIds
from cluster.core.types import BootId, NodeId

NOT_SAVED: Final = -1
"""`SavedState.boots` before the first flush of a boot."""


@attrs.frozen
class SavedReplicas:
    """The states of one node's replicas. Bitmaps have one bit per partition.

    Attributes:
        states: each distinct replica state in the current table, with a bitmap of its partitions.
            Replicas that have never been complete are omitted.
        synced: partitions that were pulled for the target table.
        synced_in: the earliest boot in which one of the `synced` partitions was pulled.
        doubt_ms: the time after which loaded, non-voting replicas may be missing writes; 0 if they
            are missing none.
        epoch: the epoch of the ring that these states refer to. It is saved as part of the ring.
        unsynced: incomplete partitions of the target table. It is derived, and so is not saved.
        is_reconciled: whether every replica loaded from disk has since been pulled or dropped.
    """

    states: tuple[tuple[ReplicaState, int], ...] = ()
    synced: int = 0
    synced_in: BootId = 0
    doubt_ms: int = 0
    epoch: int = 0
    unsynced: int = 0
    is_reconciled: bool = False

    def may_be_compared_in(self, boot: BootId) -> bool:
        """Return whether any replica may be complete in this boot, so that comparisons count."""
        return bool(self.synced) or any(state.voted_in == boot for state, _ in self.states)

    def supersedes(self) -> dict[tuple[NodeId, BootId], int]:
        """Map each superseded (node, fence) to a bitmap of the partitions that supersede it."""
        found: dict[tuple[NodeId, BootId], int] = {}
        for state, bits in self.states:
            for pair in state.supersedes:
                found[pair] = found.get(pair, 0) | bits
        return dict(sorted(found.items()))

    def as_row(self) -> list[Any]:
        """Serialize the states as lists, numbers and bytes."""
        states = [[state.as_row(), _packed(bits)] for state, bits in self.states]
        return [states, _packed(self.synced), self.synced_in, self.doubt_ms]

    @classmethod
    def from_row(cls, row: Sequence[Any]) -> "SavedReplicas":
        """Parse the result of `as_row`, ignoring any extra fields."""
        states, synced, synced_in, doubt_ms, *_ = row
        read = tuple((ReplicaState.from_row(state), _unpacked(bits)) for state, bits in states)
        return cls(read, _unpacked(synced), synced_in, doubt_ms)


@attrs.frozen
class SavedState:
    """A node's state, excluding its records, at the start of a flush.

    Attributes:
        ring: the replicator's ring, in the format of `RingSpec.as_wire`; empty if it has none.
        replicas: the replica states in that ring.
        vote: the node's vote on the next ring, from `RingConsensus.vote_row`; empty if unknown.
        boots: the value of `KnownBoots.changes`, which shows whether the known boots have changed.
        fences: the known fences, as (node, fence) pairs.
        cluster_ids: the ids by which the node recognises its cluster.
        founding: the boots of the members that bootstrapped the ring; empty if unknown.
    """

    ring: Sequence[Any] = ()
    replicas: SavedReplicas = attrs.field(factory=SavedReplicas)
    vote: Sequence[Any] = ()
    boots: int = NOT_SAVED
    fences: tuple[tuple[NodeId, BootId], ...] = ()
    cluster_ids: SavedClusterIds = attrs.field(factory=SavedClusterIds)
    founding: tuple[tuple[NodeId, BootId], ...] = ()

    def as_rows(self) -> tuple[Sequence[Any], ...]:
        """Serialize the replica states, the vote, the cluster ids and the bootstrap boots."""
        return self.replicas.as_row(), self.vote, self.cluster_ids.as_row(), self.founding


def _packed(bits: int) -> bytes:
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def _unpacked(bitmap: bytes) -> int:
    return int.from_bytes(bitmap, "little")

"""What a journal keeps beside records: the states of the replicas, and the vote on the next ring.

Both are saved in the same flush as the records, so they describe exactly the records on the disk.
The cluster ids of the node and the boots of the founders are saved with them.
docs/protocol/full-stop.md says what they are for.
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
    """The states of the replicas of one node; bitmaps are over all partitions.

    Attributes:
        states: each state of replicas in the current table, with its partitions as a bitmap.
            Replicas that have never been complete are left out.
        synced: partitions whose replicas were pulled for the target table.
        synced_in: the earliest boot in which one of these was pulled.
        doubt_ms: since when loaded replicas that do not vote yet may lack writes; 0: they lack
            none.
        epoch: of the ring that this is about. The journal has it with the ring.
        unsynced: partitions of the target table that are not complete. It follows from the above.
        is_reconciled: whether each replica that was loaded has been pulled or dropped since.
    """

    states: tuple[tuple[ReplicaState, int], ...] = ()
    synced: int = 0
    synced_in: BootId = 0
    doubt_ms: int = 0
    epoch: int = 0
    unsynced: int = 0
    is_reconciled: bool = False

    def may_be_compared_in(self, boot: BootId) -> bool:
        """Whether any replica may be complete in this boot, so that comparisons with it count."""
        return bool(self.synced) or any(state.voted_in == boot for state, _ in self.states)

    def supersedes(self) -> dict[tuple[NodeId, BootId], int]:
        """Return the partitions whose replicas supersede a node, by node and fence."""
        found: dict[tuple[NodeId, BootId], int] = {}
        for state, bits in self.states:
            for pair in state.supersedes:
                found[pair] = found.get(pair, 0) | bits
        return dict(sorted(found.items()))

    def as_row(self) -> list[Any]:
        """Return the states as lists, numbers and bytes."""
        states = [[state.as_row(), _packed(bits)] for state, bits in self.states]
        return [states, _packed(self.synced), self.synced_in, self.doubt_ms]

    @classmethod
    def from_row(cls, row: Sequence[Any]) -> "SavedReplicas":
        """Read the result of `as_row`; further fields are ignored."""
        states, synced, synced_in, doubt_ms, *_ = row
        read = tuple((ReplicaState.from_row(state), _unpacked(bits)) for state, bits in states)
        return cls(read, _unpacked(synced), synced_in, doubt_ms)


@attrs.frozen
class SavedState:
    """The state of a node, apart from its records, as of the beginning of one flush.

    Attributes:
        ring: the ring that the replicator uses, as `RingSpec.as_wire` gives it; empty: none.
        replicas: the states of its replicas in this ring.
        vote: its vote on the next ring, as `RingConsensus.vote_row` gives it; empty: it does not
            know its vote.
        boots: how often the known boots of other nodes had changed, see `KnownBoots.changes`.
        fences: the fences among these boots, with their nodes.
        cluster_ids: by which it recognises its cluster.
        founding: the boots of the founders at the bootstrap of its ring; empty: unknown.
    """

    ring: Sequence[Any] = ()
    replicas: SavedReplicas = attrs.field(factory=SavedReplicas)
    vote: Sequence[Any] = ()
    boots: int = NOT_SAVED
    fences: tuple[tuple[NodeId, BootId], ...] = ()
    cluster_ids: SavedClusterIds = attrs.field(factory=SavedClusterIds)
    founding: tuple[tuple[NodeId, BootId], ...] = ()

    def as_rows(self) -> tuple[Sequence[Any], ...]:
        """Return the rows of the replicas, the vote, the cluster ids and the founding."""
        return self.replicas.as_row(), self.vote, self.cluster_ids.as_row(), self.founding


def _packed(bits: int) -> bytes:
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def _unpacked(bitmap: bytes) -> int:
    return int.from_bytes(bitmap, "little")

"""Tracks the origin of a journaled node's replicas, and which of them are superseded.

`voting_replicas` tracks which replicas vote in this boot. This module tracks the state that
survives a restart: which replicas are *whole* (once complete, and not discarded since), the boot in
which each last voted, and the absent owners that each supersedes. It also withholds a replica
loaded from disk until the node has learned whether the other owners continued without it.

The rules are described in docs/protocol/full-stop.md.
"""

from collections.abc import Collection, Iterable
from typing import Any, Final

from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.messages.replicas import NO_REPLICA, DiskNews, ReplicaState, highest_fences
from cluster.core.owners.local_replicas import Replicas, begin
from cluster.core.ring.ring import RingView
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum

MAJORITY_WAIT_S: Final = 4.0
"""How long a confirmed node waits for all other owners before it settles for a majority."""


class LoadedReplicas:
    """The persistent states of one node's replicas. Sets of partitions are bitmaps.

    Attributes:
        loaded: the replicas loaded from disk that have not yet been completed in this boot.
        doubt_ms: the wall clock time after which loaded replicas may lack writes, or 0 if they have
            all their writes.
        has_waited: whether the grace period for the other owners to start has ended.
    """

    def __init__(self, node_id: NodeId, boot: BootId) -> None:
        self._node_id: Final = node_id
        self._boot: Final = boot
        self._view: RingView | None = None
        self._owned = Replicas()
        self._states: dict[ReplicaState, int] = {}
        self._synced = 0
        self._synced_in = boot
        self._lacking_at: Final[dict[NodeId, int]] = {}
        """The `lacking` bitmap of each peer that has sent an announcement in this boot."""
        self._announced: Final[dict[BootId, int]] = {}
        """For each fence against this node, the partitions in which peers have superseded it."""
        self._saved, self._saved_fields = SavedReplicas(), tuple[Any, ...]()
        self.loaded = 0
        self.doubt_ms = 0
        self.has_waited = False

    def load(self, saved: SavedReplicas, doubt_ms: int) -> None:
        """Load the states saved on disk, which must belong to the current ring."""
        self._states = {state: bits & self._owned.current for state, bits in saved.states}
        self._synced = saved.synced & self._owned.moving
        self._synced_in = saved.synced_in if self._synced else self._boot
        self.loaded = self._owned.held
        self.doubt_ms = doubt_ms
        self._forget(0)  # drop empty states, and clear `doubt_ms` if nothing was loaded

    def saved(self) -> SavedReplicas:
        """Return the states in the form that the journal saves; unchanged, the same object."""
        owned = self._owned
        fields = (
            tuple(self._states.items()),
            self._synced,
            self._synced_in,
            self.doubt_ms,
            0 if self._view is None else self._view.epoch,
            owned.moving & ~self._synced | owned.target & ~owned.moving & ~self.whole,
            not self.loaded,
        )
        if fields != self._saved_fields:
            self._saved, self._saved_fields = SavedReplicas(*fields), fields
        return self._saved

    def state_of(self, partition: int) -> ReplicaState:
        """Return the state of a replica in the current table, or `NO_REPLICA`."""
        return next(
            (each for each, bits in self._states.items() if bits >> partition & 1), NO_REPLICA
        )

    @property
    def whole(self) -> int:
        """The replicas in the current table whose state has `is_whole` set."""
        return sum(bits for state, bits in self._states.items() if state.is_whole)

    @property
    def lacking(self) -> int:
        """The replicas in the current table that have never been complete."""
        return self._owned.current & ~sum(self._states.values())

    # ------------------------------------------------------------------ changes

    def enter_ring(self, view: RingView) -> None:
        """Adopt a ring, keeping the states of replicas that `local_replicas.carry_over` keeps."""
        before, owned = self._view, self._owned
        if before is not None and before.epoch == view.epoch:
            return
        self._view, self._owned = view, begin(self._node_id, view)
        if before is None or view.table_number == before.table_number:
            kept = owned.current
        elif before.is_changing and view.table_number == before.epoch:
            kept = owned.target & ~owned.moving | self._synced
            self._set(self._synced & ~self.whole, ReplicaState(self._synced_in, is_whole=True))
            for state, bits in list(self._states.items()):
                if state.is_whole:  # replicas that were synced in this boot now vote
                    self._set(
                        bits & ~self.loaded,
                        ReplicaState(self._boot, is_whole=True, supersedes=state.supersedes),
                    )
        else:
            kept = 0
        self._synced, self._synced_in = 0, self._boot
        self._forget(~kept)

    def note_returning(self, partitions: int) -> None:
        """Mark replicas as whole, even if empty, because they have acknowledged no writes."""
        self._set(partitions, ReplicaState(self._boot, is_whole=True))

    def vote(self, partition: int, supersedes: Iterable[tuple[NodeId, BootId]]) -> bool:
        """Record that a replica now votes, and that it supersedes the given nodes.

        Returns:
            Whether the replica's saved state is superseded. After a crash, `majority` would infer
            from that state that this node has acknowledged nothing.
        """
        before = self.state_of(partition)
        fences = highest_fences((*before.supersedes, *supersedes))
        owners = () if self._view is None else self._view.rows[partition]
        others = tuple(
            (node, fence)
            for node, fence in fences.items()
            if node in owners and node != self._node_id
        )
        self._set(1 << partition, ReplicaState(self._boot, is_whole=True, supersedes=others))
        self._settle(1 << partition)
        return 0 < before.voted_in < fences.get(self._node_id, 0)

    def sync(self, partition: int) -> None:
        """Record that a replica has been pulled for the target table."""
        self._synced |= 1 << partition
        self._settle(1 << partition)

    def discard(self, partitions: int) -> None:
        """Record that replicas were emptied, and must be pulled again."""
        for state, bits in list(self._states.items()):
            self._set(bits & partitions, ReplicaState(state.voted_in))
        self._synced &= ~partitions
        self._settle(partitions)

    def _set(self, partitions: int, state: ReplicaState) -> None:
        """Replace the state of the given replicas."""
        if partitions:
            states = ((each, bits & ~partitions) for each, bits in self._states.items())
            self._states = {each: bits for each, bits in states if bits}
            self._states[state] = self._states.get(state, 0) | partitions

    def _forget(self, partitions: int) -> None:
        """Remove the states of the given replicas, and stop counting them as loaded."""
        states = ((each, bits & ~partitions) for each, bits in self._states.items())
        self._states = {each: bits for each, bits in states if bits}
        self._settle(partitions)

    def _settle(self, partitions: int) -> None:
        """Stop counting replicas as loaded, and clear `doubt_ms` once none is left."""
        self.loaded &= ~partitions
        if not self.loaded:
            self.doubt_ms = 0

    # ------------------------------------------------------------------ other owners

    def end_wait(self) -> None:
        """End the grace period for the other owners to start."""
        self.has_waited = True

    def hear(self, node: NodeId, news: DiskNews) -> None:
        """Process a peer's announcement."""
        if not news.is_saving:
            self._lacking_at[node] = int.from_bytes(news.lacking, "little")
        for name, fence, bitmap in news.supersedes:
            if name == self._node_id and self.loaded:
                bits = int.from_bytes(bitmap, "little") & self.loaded
                self._announced[fence] = self._announced.get(fence, 0) | bits

    @property
    def superseded(self) -> int:
        """The loaded replicas that are superseded, according to the announcements so far."""
        superseded = 0
        for fence, bits in self._announced.items():
            superseded |= bits & self.superseded_at(fence)
        return superseded

    def superseded_at(self, fence: BootId) -> int:
        """Return the loaded replicas that a given fence against this node would supersede.

        Only whole replicas that have voted since the fence are exempt. The others may have accepted
        writes without voting, in boots that no journal records.
        """
        voted_since = (
            bits for each, bits in self._states.items() if each.is_whole and each.voted_in > fence
        )
        return self.loaded & ~sum(voted_since)

    def forget_peer(self, node: NodeId) -> None:
        """Forget a peer's announcement, because the peer has restarted since."""
        self._lacking_at.pop(node, None)

    def is_held_back(self, partition: int, gone: Collection[NodeId] = ()) -> bool:
        """Return whether a loaded replica may be superseded or stale, as far as this node knows.

        Args:
            partition: an owned partition.
            gone: the owners not to wait for.
        """
        if self._view is None or not self.loaded >> partition & 1:
            return False
        row, heard = self._view.holders[partition], self._lacking_at
        others = [node for node in row if node != self._node_id]
        if all(node in heard or node in gone for node in others):
            return False
        complete = sum(node in heard and not heard[node] >> partition & 1 for node in others)
        return not self.has_waited or complete + (self._node_id in row) < quorum(len(row))

"""The replicas of a node with a journal: where their records come from, and which are superseded.

`voting_replicas` knows which replicas vote in this boot. This module knows what outlasts a boot:
which replicas are whole, in which boot they voted last, and which absent owners they supersede. It
also holds a loaded replica back until the node has heard whether others have gone on without it.
docs/protocol/full-stop.md has the rules.
"""

from collections.abc import Collection, Iterable
from typing import Final

from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.messages.replicas import NO_REPLICA, DiskNews, ReplicaState, highest_fences
from cluster.core.owners.local_replicas import Replicas, begin
from cluster.core.ring.ring import RingView
from cluster.core.types import BootId, NodeId
from cluster.core.values import quorum

MAJORITY_WAIT_S: Final = 4.0
"""How long a confirmed node waits for all other owners before a majority is enough."""


class LoadedReplicas:
    """The lasting states of the replicas of one node. Sets of partitions are bitmaps.

    Attributes:
        loaded: replicas from the disk that have not been completed in this boot.
        doubt_ms: since when these may lack writes, by the wall clock; 0: they lack none.
        has_waited: whether the other owners have had their time to start.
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
        """By peer that was heard in this boot: its replicas that have never been complete."""
        self._announced: Final[dict[BootId, int]] = {}
        """By fence of this node: the partitions in which peers have said they supersede it."""
        self.loaded = 0
        self.doubt_ms = 0
        self.has_waited = False

    def load(self, saved: SavedReplicas, doubt_ms: int) -> None:
        """Take over the states from the disk; they belong to the current ring."""
        self._states = {state: bits & self._owned.current for state, bits in saved.states}
        self._synced = saved.synced & self._owned.moving
        self._synced_in = saved.synced_in if self._synced else self._boot
        self.loaded = self._owned.held
        self.doubt_ms = doubt_ms
        self._forget(0)  # only removes empty states, and the doubt if no replica is loaded

    def saved(self) -> SavedReplicas:
        """Return the states as the journal saves them."""
        owned = self._owned
        return SavedReplicas(
            tuple(self._states.items()),
            self._synced,
            self._synced_in,
            self.doubt_ms,
            0 if self._view is None else self._view.epoch,
            owned.moving & ~self._synced | owned.target & ~owned.moving & ~self.whole,
            is_reconciled=not self.loaded,
        )

    def state_of(self, partition: int) -> ReplicaState:
        """Return where the records of a replica in the current table come from."""
        return next(
            (each for each, bits in self._states.items() if bits >> partition & 1), NO_REPLICA
        )

    @property
    def whole(self) -> int:
        """The whole replicas in the current table."""
        return sum(bits for state, bits in self._states.items() if state.is_whole)

    @property
    def lacking(self) -> int:
        """The replicas in the current table that have never been complete."""
        return self._owned.current & ~sum(self._states.values())

    # ------------------------------------------------------------------ changes

    def enter_ring(self, view: RingView) -> None:
        """Keep the states of the replicas that `local_replicas.carry_over` keeps."""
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
                if state.is_whole:  # synced in this boot, so these vote now
                    self._set(
                        bits & ~self.loaded,
                        ReplicaState(self._boot, is_whole=True, supersedes=state.supersedes),
                    )
        else:
            kept = 0
        self._synced, self._synced_in = 0, self._boot
        self._forget(~kept)

    def note_returning(self, partitions: int) -> None:
        """Note replicas that have acknowledged nothing: they are whole even if they are empty."""
        self._set(partitions, ReplicaState(self._boot, is_whole=True))

    def vote(self, partition: int, supersedes: Iterable[tuple[NodeId, BootId]]) -> bool:
        """Note that a replica has got its vote, and which nodes it supersedes by its sources.

        Returns:
            Whether its state on the disk is a superseded one. After a crash, `majority` would
            conclude from it that this node has acknowledged nothing.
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
        """Note that a replica was pulled for the target table."""
        self._synced |= 1 << partition
        self._settle(1 << partition)

    def discard(self, partitions: int) -> None:
        """Note that the records of these replicas were removed, to be pulled again."""
        for state, bits in list(self._states.items()):
            self._set(bits & partitions, ReplicaState(state.voted_in))
        self._synced &= ~partitions
        self._settle(partitions)

    def _set(self, partitions: int, state: ReplicaState) -> None:
        """Give these replicas a state, in place of their former ones."""
        if partitions:
            states = ((each, bits & ~partitions) for each, bits in self._states.items())
            self._states = {each: bits for each, bits in states if bits}
            self._states[state] = self._states.get(state, 0) | partitions

    def _forget(self, partitions: int) -> None:
        """Remove the states of these replicas, which then no longer count as loaded."""
        states = ((each, bits & ~partitions) for each, bits in self._states.items())
        self._states = {each: bits for each, bits in states if bits}
        self._settle(partitions)

    def _settle(self, partitions: int) -> None:
        """Note that these replicas are no longer as they were loaded."""
        self.loaded &= ~partitions
        if not self.loaded:
            self.doubt_ms = 0

    # ------------------------------------------------------------------ other owners

    def end_wait(self) -> None:
        """Note that the other owners have had their time to start."""
        self.has_waited = True

    def hear(self, node: NodeId, news: DiskNews) -> None:
        """Take the announcement of a peer."""
        if not news.is_saving:
            self._lacking_at[node] = int.from_bytes(news.lacking, "little")
        for name, fence, bitmap in news.supersedes:
            if name == self._node_id and self.loaded:
                bits = int.from_bytes(bitmap, "little") & self.loaded
                self._announced[fence] = self._announced.get(fence, 0) | bits

    @property
    def superseded(self) -> int:
        """The loaded replicas that replicas of peers supersede, as far as these were heard."""
        superseded = 0
        for fence, bits in self._announced.items():
            superseded |= bits & self.superseded_at(fence)
        return superseded

    def superseded_at(self, fence: BootId) -> int:
        """Return the loaded replicas that a fence of this node would supersede.

        Only whole replicas that have voted since are spared. Others have taken writes without a
        vote, in boots that no journal names.
        """
        voted_since = (
            bits for each, bits in self._states.items() if each.is_whole and each.voted_in > fence
        )
        return self.loaded & ~sum(voted_since)

    def forget_peer(self, node: NodeId) -> None:
        """Note that a peer has restarted since it was heard."""
        self._lacking_at.pop(node, None)

    def is_held_back(self, partition: int, gone: Collection[NodeId] = ()) -> bool:
        """Whether a loaded replica may be superseded, or out of date, for all that this node knows.

        Args:
            partition: an owned partition.
            gone: owners that are not waited for.
        """
        if self._view is None or not self.loaded >> partition & 1:
            return False
        row, heard = self._view.holders[partition], self._lacking_at
        others = [node for node in row if node != self._node_id]
        if all(node in heard or node in gone for node in others):
            return False
        complete = sum(node in heard and not heard[node] >> partition & 1 for node in others)
        return not self.has_waited or complete + (self._node_id in row) < quorum(len(row))

"""Tracks whether this node still has to receive the rows of its ordered databases.

The owners of a database's register also hold its rows. Recovery and ring changes move only the
register, and the database's leader then copies the rows. Until the `ordered` actor confirms that:

* A node that has recovered a register is not ready, and its peers do not count on it in `drain`.
* A target owner of a moving register reports that partition as unsynced, so the change waits.

A node that holds no register never waits.
"""

from collections.abc import Iterable
from typing import Final

from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.reserved_keys import DATABASES, register_key
from cluster.core.ring.ring import RingView
from cluster.core.storage.record import has_value
from cluster.core.storage.table import RecordTable
from cluster.core.types import NodeId


class AwaitedRows:
    """The rows that one node waits for.

    Attributes:
        epoch: of the current ring.
        recovering: the databases whose registers it has recovered, but not yet their rows.
    """

    def __init__(self, node: NodeId, voting: VotingReplicas, table: RecordTable) -> None:
        self._node: Final = node
        self._voting: Final = voting
        self._table: Final = table
        self._was_recovering = True
        self.epoch = 0
        self.recovering = set[int]()
        self._moving: dict[int, int] = {}
        """The databases that the ring change waits for if they are used, with their partitions."""

    def enter_ring(self, view: RingView) -> None:
        """Find the databases that get other owners, among which this node is.

        A void member remains an owner of rows, so excluding or reinstating it moves none. A
        database that loses a majority of its owners can have no leader until the change ends.
        """
        if view.epoch == self.epoch:
            return
        self.epoch, self._moving = view.epoch, {}
        names = {each.owner_id: each.id for each in (*view.members, *view.target)}
        for database in DATABASES:
            partition = view.partition_of(register_key(database))
            current, target = view.owner_sets[view.groups[partition]]
            moves = {names[x] for x in current} != {names[x] for x in target}
            remaining = {*view.holders[partition]}.difference(view.removed)
            if moves and self._node in target and len(remaining) >= view.quorum_size:
                self._moving[database] = partition

    def follow_replicas(self) -> None:
        """Call this after each change of the voting replicas."""
        if self._was_recovering and not self._voting.recovering_bits:
            self.recovering = self._used(DATABASES)
        self._was_recovering = bool(self._voting.recovering_bits)

    def on_caught_up(self, epoch: int, database: int) -> None:
        """Note that this node has the rows of a database, as of the ring of this epoch."""
        self.recovering.discard(database)
        if epoch == self.epoch:
            self._moving.pop(database, None)

    @property
    def awaited(self) -> set[int]:
        """The databases whose rows hold up this node's readiness or the ring change."""
        return self.recovering | self._used(self._moving)

    @property
    def unsynced(self) -> int:
        """A bitmap of the partitions whose rows hold up the ring change."""
        return sum({1 << self._moving[each] for each in self._used(self._moving)})

    def _used(self, databases: Iterable[int]) -> set[int]:
        return {each for each in databases if has_value(self._table.get(register_key(each)))}

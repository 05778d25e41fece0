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

_REGISTERS: Final = tuple(map(register_key, DATABASES))


class AwaitedRows:
    """The rows that one node waits for."""

    def __init__(self, node: NodeId, voting: VotingReplicas, table: RecordTable) -> None:
        self._node: Final = node
        self._voting: Final = voting
        self._table: Final = table
        self._is_recovered = False
        self._moving: dict[bytes, int] = {}
        """The partitions of the registers whose rows the ring change still waits for."""
        self.epoch = 0
        """The epoch of the current ring."""

    def enter_ring(self, view: RingView) -> None:
        """Find the registers that get other owners, among which this node is.

        A void member remains an owner of rows, so excluding or reinstating it moves none.
        """
        if view.epoch == self.epoch:
            return
        self.epoch = view.epoch
        names = {each.owner_id: each.id for each in (*view.members, *view.target)}
        self._moving = {}
        for key in _REGISTERS:
            partition = view.partition_of(key)
            current, target = view.owner_sets[view.groups[partition]]
            if self._node in target and {names[x] for x in current} != {names[x] for x in target}:
                self._moving[key] = partition

    def follow_replicas(self) -> None:
        """Call this after each change of the voting replicas."""
        if self._voting.recovering_bits:
            self._is_recovered = False
        elif not self._stored(_REGISTERS):
            self._is_recovered = True

    def on_caught_up(self, epoch: int) -> None:
        """Note that this node has all the rows that it owns in the ring of this epoch."""
        self._is_recovered = not self._voting.recovering_bits
        if epoch == self.epoch:
            self._moving = {}

    @property
    def are_recovering(self) -> bool:
        """Whether this node may lack rows that it owns in the current ring."""
        return not self._is_recovered and bool(self._stored(_REGISTERS))

    @property
    def unsynced(self) -> int:
        """A bitmap of the partitions whose rows hold up the ring change."""
        return sum({1 << self._moving[key] for key in self._stored(self._moving)})

    @property
    def are_awaited(self) -> bool:
        """Whether this node waits for rows, and no longer for the recovery of any replica."""
        return not self._voting.recovering_bits and (self.are_recovering or bool(self.unsynced))

    def _stored(self, registers: Iterable[bytes]) -> list[bytes]:
        table = self._table
        return [key for key in registers if has_value(table.get(key))] if table.reserved else []

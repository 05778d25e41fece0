"""Decides which replicas a node keeps when it adopts a new ring.

**A replica belongs to a table**, not to a node. A node that regains a partition may have missed
writes in the meantime, so it starts with an empty replica. Each table is numbered by the epoch that
introduced it. The new ring's current table is one of the following:

* The previous current table. Its replicas are kept, whether they vote or not.
* The previous target table. The replicas built for it are kept, and the complete ones vote.
* Neither. All replicas are dropped, and start again as recovering.

A replica for a target table contains only what was kept from the current table and what was pulled,
so a node that missed several rings needs no history. A replica that has a vote in the new table is
never dropped: an owner in that table has either reported its replicas as complete, or has restarted
since.
"""

from collections.abc import Iterable

import attrs

from cluster.core.ring.ring import RingView
from cluster.core.types import NodeId


@attrs.frozen
class Replicas:
    """One node's replicas in one ring, as partition bitmaps.

    Attributes:
        current: partitions owned in the current table.
        target: partitions owned in the target table.
        moving: partitions in `target` whose owners differ between the two tables.
        recovering: partitions in `current` whose replicas do not vote.
        unpulled: partitions in `moving` that are not synced yet.
    """

    current: int = 0
    target: int = 0
    moving: int = 0
    recovering: int = 0
    unpulled: int = 0

    @property
    def held(self) -> int:
        """Partitions owned in either table."""
        return self.current | self.target

    @property
    def unsynced(self) -> int:
        """Partitions in `target` whose replicas would not vote if the change finished now."""
        return self.unpulled | self.recovering & self.target & ~self.moving

    @property
    def incomplete(self) -> int:
        """Partitions whose replicas may lack writes made before the replica was created."""
        voting = self.current & ~self.recovering
        synced = self.target & ~self.unsynced
        return self.held & ~voting & ~synced


def bitmap(partitions: Iterable[int], size: int) -> int:
    """Return a bitmap of `size` bits in which the given partitions are set."""
    found = bytearray((size + 7) // 8)
    for partition in partitions:
        found[partition // 8] |= 1 << partition % 8
    return int.from_bytes(found, "little")


def begin(node: NodeId, view: RingView) -> Replicas:
    """Return the replicas of a node that holds no records yet."""
    size, target = len(view.rows), 0
    current = bitmap((p for p, row in enumerate(view.table.rows) if node in row), size)
    if view.target_table is not None:
        rows = view.target_table.rows
        target = bitmap((p for p, row in enumerate(rows) if node in row), size)
    moves = [current_set != target_set for current_set, target_set in view.owner_sets]
    moving = 0
    if target:
        moving = target & bitmap((p for p, g in enumerate(view.groups) if moves[g]), size)
    return Replicas(current, target, moving, recovering=current, unpulled=moving)


def carry_over(
    node: NodeId, view: RingView, old_view: RingView, old: Replicas
) -> tuple[Replicas, int]:
    """Decide which replicas a node keeps when it adopts a later ring.

    Args:
        node: the node.
        view: the new ring.
        old_view: the previous ring.
        old: the node's replicas in the previous ring.

    Returns:
        The node's replicas in the new ring, and a bitmap of the partitions to drop.
    """
    new = begin(node, view)
    if view.table_number == old_view.table_number:
        kept, recovering = old.current, old.recovering
    elif old_view.is_changing and view.table_number == old_view.epoch:
        kept, recovering = old.target, old.unsynced
    else:
        kept = recovering = 0
    return attrs.evolve(new, recovering=new.recovering & ~kept | recovering), old.held & ~kept

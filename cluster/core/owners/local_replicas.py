"""Decides which of its replicas a node keeps when another ring becomes current.

**A replica belongs to a table**, not to a node. A node that owned a partition once, and owns it
again, may have missed writes in between, so it begins with an empty replica. The number of a table
is the epoch that began it. The number of the new current table is compared with those of the two
tables before:

* It is the previous current table. Its replicas are kept, whether they vote or not.
* It is the previous target table. The replicas that were made for it are kept, and those that were
  complete vote.
* It is neither. No replica is kept: all begin again, recovering.

A replica for a target table consists only of what is kept from the current table and what is
pulled. So a node that slept through several rings needs no history. No replica that votes is
dropped: an owner in a new table has reported before that its replicas are complete, or has
restarted since.
"""

from collections.abc import Iterable

import attrs

from cluster.core.ring.ring import RingView
from cluster.core.types import NodeId


@attrs.frozen
class Replicas:
    """The replicas of one node under one ring, as bitmaps of partitions.

    Attributes:
        current: partitions owned in the current table.
        target: partitions owned in the target table.
        moving: partitions of `target` whose set of owners is different there.
        recovering: partitions of `current` whose replica does not vote.
        unpulled: partitions of `moving` that are not synced yet.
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
        """Partitions of the target whose replica would not vote if the target were current now."""
        return self.unpulled | self.recovering & self.target & ~self.moving

    @property
    def incomplete(self) -> int:
        """Partitions whose replica may lack writes from before it began."""
        voting = self.current & ~self.recovering
        synced = self.target & ~self.unsynced
        return self.held & ~voting & ~synced


def bitmap(partitions: Iterable[int], size: int) -> int:
    """Make a bitmap for `size` partitions in which the given ones are set."""
    found = bytearray((size + 7) // 8)
    for partition in partitions:
        found[partition // 8] |= 1 << partition % 8
    return int.from_bytes(found, "little")


def begin(node: NodeId, view: RingView) -> Replicas:
    """The replicas of a node that holds no records yet."""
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
    """Decide which replicas a node keeps when it takes over a later ring.

    Args:
        node: the node.
        view: the later ring.
        old_view: the ring before.
        old: the replicas of the node under the ring before.

    Returns:
        The replicas from now on, and a bitmap of the partitions to drop.
    """
    new = begin(node, view)
    if view.table_number == old_view.table_number:
        kept, recovering = old.current, old.recovering
    elif old_view.is_changing and view.table_number == old_view.epoch:
        kept, recovering = old.target, old.unsynced
    else:
        kept = recovering = 0
    return attrs.evolve(new, recovering=new.recovering & ~kept | recovering), old.held & ~kept

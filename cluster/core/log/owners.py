"""The nodes that keep a database."""

from collections.abc import Container, Iterable
from functools import cached_property

import attrs

from cluster.core.reserved_keys import register_key
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_PREFIX
from cluster.core.types import NodeId


@attrs.frozen
class DatabaseOwners:
    """The owners in the current ring, and in the target ring; both are empty without a ring."""

    current: tuple[NodeId, ...] = ()
    target: tuple[NodeId, ...] = ()
    """Equal to `current` unless the ring is changing."""
    epoch: int = 0

    @cached_property
    def everyone(self) -> tuple[NodeId, ...]:
        """The owners in either ring."""
        return tuple(dict.fromkeys((*self.current, *self.target)))


def owners_in(view: RingView | None, database: int) -> DatabaseOwners:
    """Return the owners of a database. A void member stays one, since logs have no tombstones."""
    if view is None:
        return DatabaseOwners()
    partition = view.partition_of(register_key(database))
    rows = (each.rows[partition] for each in (view.table, view.target_table or view.table))
    current, target = (tuple(x.removeprefix(VOID_PREFIX) for x in row) for row in rows)
    return DatabaseOwners(current, target, view.epoch)


def majority_among(owners: tuple[NodeId, ...], nodes: Iterable[NodeId]) -> list[NodeId]:
    """Return the first nodes that form a majority of some owners; empty if they do not."""
    size = len(owners) // 2 + 1
    found = [each for each in nodes if each in owners][:size]
    return found if len(found) == size else []


def has_majority(owners: tuple[NodeId, ...], nodes: Container[NodeId]) -> bool:
    """Whether some nodes include a majority of the owners."""
    return 2 * sum([each in nodes for each in owners]) > len(owners)

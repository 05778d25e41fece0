"""Computes the owners of each partition, as a pure function of the set of members.

The hash ring is divided into fixed partitions. Each has an ordered list of distinct owners, with
the primary first. The table is built in three steps:

1. `rendezvous`: each partition takes its lowest-cost members, in distinct zones where possible.
2. `bounded_load` on replicas: each member gets its fair share (`fair_shares`), within epsilon.
3. `bounded_load` on primaries: the lists are reordered to give each member its share of primaries.

The table depends only on ids, placement ids, weights and zones, and not on member order, liveness
or earlier tables. Any node that knows the members can therefore compute the owners. This module
does not decide who the members are (`ring`).
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final

import attrs

from cluster.core.ring.placement.bounded_load import Balancer, bounds_around
from cluster.core.ring.placement.fair_shares import fair_shares, zone_limit
from cluster.core.ring.placement.limits import (
    EPSILON,
    REPLICATION_FACTOR_DEFAULT,
    check_place,
)
from cluster.core.ring.placement.pair_costs import CheapPairCosts, PairCosts
from cluster.core.ring.placement.rendezvous import choose
from cluster.core.slices import Steps, run_all
from cluster.core.types import VIRTUAL_NODES_DEFAULT, NodeId

PRIMARY_EPSILON: Final = 0.03
"""Like `EPSILON`, for primaries. It is smaller because changing a primary moves no data."""

_PARTITIONS_PER_STEP: Final = 256
_TABLES_MAX: Final = 16


@attrs.frozen
class Member:
    """The properties of a member that decide its placement."""

    id: NodeId
    weight: float = 1.0
    zone: str = ""
    placement_id: NodeId = ""
    """The name that is hashed to compute the member's costs. If empty, the id is used."""

    @property
    def placed_as(self) -> NodeId:
        """The placement id, or the id if there is none."""
        return self.placement_id or self.id


@attrs.frozen
class Table:
    """The owners of every partition. Create it with `place`."""

    rows: tuple[tuple[NodeId, ...], ...]
    """The owners of each partition, with the primary first."""

    group_sets: tuple[tuple[NodeId, ...], ...] = attrs.field(eq=False, repr=False)
    """The owners of each group, sorted by id."""

    groups: tuple[int, ...] = attrs.field(eq=False, repr=False)
    """The group number of each partition. Partitions with the same set of owners share a group."""

    @property
    def partitions(self) -> int:
        """Number of partitions."""
        return len(self.rows)

    def replicas(self) -> dict[NodeId, int]:
        """Return the number of replicas per owner, sorted by id."""
        return _count(chain.from_iterable(self.rows))

    def primaries(self) -> dict[NodeId, int]:
        """Return the number of primaries per owner, sorted by id."""
        return dict.fromkeys(self.replicas(), 0) | _count(row[0] for row in self.rows)


_TABLES: Final[dict[tuple[tuple[Member, ...], int, int, float], Table]] = {}
"""An LRU cache of tables. All nodes of a simulated cluster need the same ones."""


@attrs.frozen
class Move:
    """A replica of a partition that an owner in the new table has to pull."""

    partition: int
    to: NodeId


def place(
    members: Iterable[Member],
    partitions: int = VIRTUAL_NODES_DEFAULT,
    replication_factor: int = REPLICATION_FACTOR_DEFAULT,
    epsilon: float = EPSILON,
) -> Table:
    """Assign owners to every partition.

    Args:
        members: the members, with distinct ids, in any order.
        partitions: number of partitions, which must be a power of two.
        replication_factor: owners per partition; fewer if there are not enough members.
        epsilon: how far a load may deviate from the fair share, as a fraction of that share. It is
            rounded up to whole replicas.

    Returns:
        The table. Recent tables are cached, so repeated calls with equal arguments are cheap.

    Raises:
        ValueError: there are no members, two have the same id, or a number is out of range.
    """
    return run_all(placing(members, partitions, replication_factor, epsilon))


def placing(
    members: Iterable[Member],
    partitions: int = VIRTUAL_NODES_DEFAULT,
    replication_factor: int = REPLICATION_FACTOR_DEFAULT,
    epsilon: float = EPSILON,
) -> Steps[Table]:
    """Like `place`, but in slices. Afterwards, `place` finds the table in the cache."""
    key = (
        tuple(sorted(members, key=lambda each: each.id)),
        partitions,
        replication_factor,
        epsilon,
    )
    table = _TABLES.pop(key, None) or (yield from _placing(*key))
    while len(_TABLES) >= _TABLES_MAX:
        del _TABLES[next(iter(_TABLES))]
    _TABLES[key] = table
    return table


def moves(old: Table, new: Table) -> list[Move]:
    """List the replicas that must move for the new table, sorted by partition and owner.

    An owner that only changes its position in the list of owners keeps its replica.

    Raises:
        ValueError: the tables have different numbers of partitions.
    """
    return [
        Move(partition, owner)
        for partition, (before, after) in enumerate(zip(old.rows, new.rows, strict=True))
        for owner in sorted(after)
        if owner not in before
    ]


def _placing(
    members: tuple[Member, ...], partitions: int, replication_factor: int, epsilon: float
) -> Steps[Table]:
    """Compute a table in the three steps above, with members and zones represented as indices."""
    check_place(members, partitions, replication_factor, epsilon)
    replicas = min(replication_factor, len(members))
    zone_names = sorted({member.zone for member in members})
    zones = [zone_names.index(member.zone) for member in members]
    per_zone_max = zone_limit(zones, replicas)
    fair = fair_shares([member.weight for member in members], zones, replicas, per_zone_max)

    costs = CheapPairCosts(members, partitions)
    yield from costs.extend()
    held = yield from _chosen(costs, zones, replicas, per_zone_max)

    def may_shift(partition: int, giver: int, taker: int) -> bool:
        zone = zones[taker]
        if zone == zones[giver]:
            return True
        return sum(zones[owner] == zone for owner in held[partition]) < per_zone_max

    everyone = [range(len(members))] * partitions
    bounds = [bounds_around(share * partitions, epsilon) for share in fair]
    is_balanced = yield from Balancer(held, everyone, costs, bounds, may_shift).balance()
    assert is_balanced, "fair shares are possible, so loads around them are"
    rows = []
    for partition, owners in enumerate(held):
        if not partition % _PARTITIONS_PER_STEP:
            yield
        row = {owner: costs.of(partition, owner) for owner in owners}
        costs.forget(partition)
        owners.sort(key=row.__getitem__)
        rows.append(row)
    primaries = yield from _primaries(held, PairCosts(rows, costs.unit), fair)
    return (yield from _table(members, held, primaries))


def _chosen(
    costs: PairCosts, zones: Sequence[int], replicas: int, limit: int
) -> Steps[list[list[int]]]:
    """Return the lowest-cost members for each partition, subject to the zone limit."""
    held: list[list[int]] = []
    while len(held) < len(costs.rows):
        row = costs.rows[len(held)]
        owners = choose(sorted(row, key=row.__getitem__), zones, replicas, limit)
        if len(owners) == replicas and row[owners[-1]] < costs.limit:
            held.append(owners)
            if not len(held) % _PARTITIONS_PER_STEP:
                yield
        else:
            yield from costs.extend()
    return held


def _table(
    members: Sequence[Member], held: Sequence[list[int]], primaries: Sequence[list[int]]
) -> Steps[Table]:
    """Build the table, with each primary first. Identical rows share one tuple."""
    shared: dict[tuple[int, ...], tuple[tuple[NodeId, ...], int]] = {}
    group_numbers: dict[tuple[NodeId, ...], int] = {}
    rows: list[tuple[NodeId, ...]] = []
    groups: list[int] = []
    for owners, (primary,) in zip(held, primaries, strict=True):
        if not len(rows) % _PARTITIONS_PER_STEP:
            yield
        row = (primary, *[owner for owner in owners if owner != primary])
        known = shared.get(row)
        if known is None:
            named = tuple([members[owner].id for owner in row])
            group = group_numbers.setdefault(tuple(sorted(named)), len(group_numbers))
            known = shared[row] = named, group
        named, group = known
        rows.append(named)
        groups.append(group)
    return Table(tuple(rows), tuple(group_numbers), tuple(groups))


def _primaries(
    held: Sequence[list[int]], costs: PairCosts, fair: Sequence[float]
) -> Steps[list[list[int]]]:
    """Choose a primary for each partition, so that every member gets a fair share.

    If the replica placement does not allow shares by weight, each member becomes the primary for an
    equal fraction of its replicas, which is always possible.
    """
    replicas = len(held[0])
    chosen = [owners[:1] for owners in held]

    def balance(shares: Sequence[float]) -> Steps[bool]:
        bounds = [bounds_around(share, PRIMARY_EPSILON) for share in shares]
        return Balancer(chosen, held, costs, bounds, lambda *_: True).balance()

    if not (yield from balance([share * len(held) / replicas for share in fair])):
        loads = Counter(chain.from_iterable(held))
        reached = yield from balance([loads[member] / replicas for member in range(len(fair))])
        assert reached, "every partition can split its primary evenly among its owners"
    return chosen


def _count(owners: Iterable[NodeId]) -> dict[NodeId, int]:
    return dict(sorted(Counter(owners).items()))

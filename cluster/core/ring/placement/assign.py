"""Computes which members own which partition: a pure function of the set of members.

The hash ring is cut into fixed partitions; each has an ordered list of distinct owners, its primary
first. Three steps make the table:

1. `rendezvous`: every partition takes the members for which it is cheapest, in distinct zones if
there are enough of them.
2. `bounded_load` on replicas: every member holds its fair share (`fair_shares`) within epsilon.
3. `bounded_load` on primaries: the order within the lists gives every member its share of them.

The table depends on ids, placement ids, weights and zones alone. The order of the members,
their liveness and earlier tables do not matter, so every node that knows the members knows the
owners. This module does not decide who the members are (`ring`).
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
"""`EPSILON` for primaries. It is smaller because choosing another primary moves no replica."""

_PARTITIONS_PER_STEP: Final = 256
_TABLES_MAX: Final = 16


@attrs.frozen
class Member:
    """The properties of a member that decide its placement."""

    id: NodeId
    weight: float = 1.0
    zone: str = ""
    placement_id: NodeId = ""
    """The name that decides which partitions are cheap for the member; empty: its id."""

    @property
    def placed_as(self) -> NodeId:
        """The placement id, or the id if there is none."""
        return self.placement_id or self.id


@attrs.frozen
class Table:
    """The owners of every partition. Create it with `place`."""

    rows: tuple[tuple[NodeId, ...], ...]
    """Per partition, its owners, the primary first."""

    group_sets: tuple[tuple[NodeId, ...], ...] = attrs.field(eq=False, repr=False)
    """Per group, its owners, sorted by id."""

    groups: tuple[int, ...] = attrs.field(eq=False, repr=False)
    """Per partition, its group: partitions with the same set of owners share one."""

    @property
    def partitions(self) -> int:
        """Number of partitions."""
        return len(self.rows)

    def group_owners(self, group: int) -> tuple[NodeId, ...]:
        """The owners of all partitions of a group, sorted by id."""
        return self.group_sets[group]

    def replicas(self) -> dict[NodeId, int]:
        """Number of replicas that each owner holds, sorted by id."""
        return _count(chain.from_iterable(self.rows))

    def primaries(self) -> dict[NodeId, int]:
        """Number of partitions of which each owner is the primary, sorted by id."""
        return dict.fromkeys(self.replicas(), 0) | _count(row[0] for row in self.rows)


_TABLES: Final[dict[tuple[tuple[Member, ...], int, int, float], Table]] = {}
"""The most recently used tables: each node of a simulated cluster needs the same ones."""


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
        members: In any order; ids are distinct.
        partitions: Number of partitions; a power of two.
        replication_factor: Owners per partition; fewer if there are not enough members.
        epsilon: How far a load may be from the fair share, as a fraction of it; rounded up to whole
            replicas.

    Returns:
        The table. Repeated calls with equal arguments are cheap: recent tables are cached.

    Raises:
        ValueError: There is no member, two have the same id, or a number exceeds its limits.
    """
    return run_all(placing(members, partitions, replication_factor, epsilon))


def placing(
    members: Iterable[Member],
    partitions: int = VIRTUAL_NODES_DEFAULT,
    replication_factor: int = REPLICATION_FACTOR_DEFAULT,
    epsilon: float = EPSILON,
) -> Steps[Table]:
    """Compute the table of `place` in slices; afterwards `place` returns it from its cache."""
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
    """List the replicas that have to move for the new table, by partition and owner.

    An owner that only changes its position in the list of owners keeps its replica.

    Raises:
        ValueError: The tables differ in their number of partitions.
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
    """Compute a table by the module's three steps. Members and zones are indices meanwhile."""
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
    """Per partition, the members for which it is cheapest, as far as zones allow."""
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
    """Build the table, each primary first. Partitions with the same owners share one tuple."""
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
    """Choose one owner of each partition as its primary, so that every member gets a fair share.

    If the replicas do not allow shares by weight, each member is the primary of an equal fraction
    of its replicas, which is always possible.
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

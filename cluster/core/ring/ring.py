"""The ring with its tables of owners, which follow from a `RingSpec`.

A `RingView` is an immutable snapshot of the ring. Every node that has the same ring computes the
same owners, so a view is sent as a short list of members and never as a table. By its digest, eight
bytes, two nodes see whether they agree.

While the ring is changing there are two tables: `table` has the current owners, `target_table` the
target owners. A replica may be held for either of them, so `rows` lists the owners of both.
Partitions with the same owners in both tables form a group.

A view does not tell which nodes are alive: liveness never changes ownership. How a node gets its
view is decided by `ring_tracker`.
"""

from collections import deque
from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.ring.placement.assign import Member, Table, place, placing
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.slices import Steps, run_all
from cluster.core.types import NodeId, hash_of, partition_of, partition_shift
from cluster.core.values import quorum

OwnerSets: TypeAlias = tuple[tuple[NodeId, ...], tuple[NodeId, ...]]
"""Current and target owners, each sorted by id; the same ones twice if they do not change."""

_Joined: TypeAlias = tuple[tuple[tuple[NodeId, ...], ...], tuple[int, ...], tuple[OwnerSets, ...]]
"""Rows, groups and owner sets of a changing ring."""

_JOINED: Final[deque[tuple[Table, Table, _Joined]]] = deque(maxlen=4)
"""The most recently used ones: nodes that plan a ring or learn of it need the same."""

_PARTITIONS_PER_STEP: Final = 512


@attrs.frozen
class RingView(RingSpec):
    """The ring at one epoch. Creating one takes milliseconds, a lookup a fraction of a microsecond.

    Raises:
        InvalidRingError: A field is malformed or exceeds its limit.
    """

    table: Table = attrs.field(init=False, eq=False, repr=False)
    """The current owners."""

    target_table: Table | None = attrs.field(init=False, eq=False, repr=False)
    """The target owners; None if the ring is stable."""

    rows: Sequence[tuple[NodeId, ...]] = attrs.field(init=False, eq=False, repr=False)
    """Per partition, its owners in either table: those of `table` in their order, then the
    others."""

    placeholders: frozenset[NodeId] = attrs.field(init=False, eq=False, repr=False)
    """The owners in either table that stand for void members. Quorums count them as unreachable."""

    holders: Sequence[tuple[NodeId, ...]] = attrs.field(init=False, eq=False, repr=False)
    """Per partition, its current owners without placeholders. Recovery and purging need no other
    replicas: a placeholder has no records, and has acknowledged none."""

    groups: tuple[int, ...] = attrs.field(init=False, eq=False, repr=False)
    """Per partition, its group."""

    owner_sets: tuple[OwnerSets, ...] = attrs.field(init=False, eq=False, repr=False)
    """Per group, the owners of its partitions."""

    shift: int = attrs.field(init=False, eq=False, repr=False)
    """A key's hash shifted right by this is its partition."""

    quorum_size: int = attrs.field(init=False, eq=False, repr=False)
    """Number of current owners of a partition that make a quorum, alive or not."""

    def __attrs_post_init__(self) -> None:
        super().__attrs_post_init__()
        table = self._place(self.members)
        target = self._place(self.target) if self.target else None
        if target is None:
            rows = table.rows
            groups = table.groups
            owner_sets = tuple((owners, owners) for owners in table.group_sets)
        else:
            rows, groups, owner_sets = run_all(_joining(table, target))
        placeholders = frozenset(
            each.owner_id for each in (*self.members, *self.target) if each.is_void
        )
        for name, value in {
            "table": table,
            "target_table": target,
            "rows": rows,
            "placeholders": placeholders,
            "holders": _without(placeholders, table.rows),
            "groups": groups,
            "owner_sets": owner_sets,
            "shift": partition_shift(self.virtual_nodes),
            "quorum_size": quorum(len(table.rows[0])),
        }.items():
            object.__setattr__(self, name, value)

    def _place(self, members: Iterable[RingMember]) -> Table:
        return place(map(_placed, members), self.virtual_nodes, self.replication_factor)

    def partition_of(self, key: bytes) -> int:
        """The partition that a key belongs to."""
        return partition_of(key, self.shift)

    def owners_of(self, key: bytes) -> tuple[NodeId, ...]:
        """The current owners of a key, the primary first."""
        return self.table.rows[partition_of(key, self.shift)]

    def owner_sets_of(self, keys: Iterable[bytes]) -> list[tuple[NodeId, ...]]:
        """The current owners of each key, sorted by id."""
        sets = self.table.group_sets
        groups = self.table.groups
        shift = self.shift
        return [sets[groups[hash_of(key) >> shift]] for key in keys]

    def group_of(self, partition: int) -> int:
        """The group of a partition; all partitions of a group have the same owners."""
        return self.groups[partition]

    def moves(self, partition: int) -> bool:
        """Whether the target owners of a partition differ from the current ones."""
        current, target = self.owner_sets[self.groups[partition]]
        return current != target

    @classmethod
    def of(cls, spec: RingSpec) -> "RingView":
        """Compute the owners in this ring."""
        return cls(**_given_fields(spec))

    @classmethod
    def making(cls, spec: RingSpec) -> Steps["RingView"]:
        """Compute the owners in slices: the tables of a large ring take up to a second."""
        tables: list[Table] = []
        for members in filter(None, (spec.members, spec.target)):
            placed = map(_placed, members)
            size = spec.virtual_nodes, spec.replication_factor
            tables.append((yield from placing(placed, *size)))
            yield
        if spec.is_changing:
            yield from _joining(*tables)
        return cls.of(spec)  # quick, since the steps above have cached their results

    @property
    def spec(self) -> RingSpec:
        """This ring without its tables, so that deriving a ring from it computes none."""
        return RingSpec(**_given_fields(self))


def _given_fields(spec: RingSpec) -> dict[str, Any]:
    """The fields that are not computed."""
    given = [each for each in attrs.fields(RingSpec) if each.init]
    return {each.name: getattr(spec, each.name) for each in given}


def _placed(member: RingMember) -> Member:
    return Member(member.owner_id, member.weight, member.zone, member.placement_id)


def _without(
    owners: frozenset[NodeId], rows: Sequence[tuple[NodeId, ...]]
) -> Sequence[tuple[NodeId, ...]]:
    """Leave these owners out of the rows of a table."""
    if not owners:
        return rows
    shorter = {row: tuple(each for each in row if each not in owners) for row in set(rows)}
    return [shorter[row] for row in rows]


def _joining(table: Table, target: Table) -> Steps[_Joined]:
    """Join the current and the target table of a ring, in slices."""
    for known, known_target, made in _JOINED:
        if known is table and known_target is target:
            return made
    group_numbers: dict[tuple[int, int], int] = {}
    owner_sets: list[OwnerSets] = []
    added_owners: list[tuple[NodeId, ...]] = []
    shared_rows: dict[tuple[NodeId, ...], tuple[NodeId, ...]] = {}
    rows: list[tuple[NodeId, ...]] = []
    groups: list[int] = []
    for row, pair in zip(table.rows, zip(table.groups, target.groups, strict=True), strict=True):
        if not len(rows) % _PARTITIONS_PER_STEP:
            yield
        number = group_numbers.get(pair)
        if number is None:
            number = group_numbers[pair] = len(group_numbers)
            group, target_group = pair
            owners = table.group_sets[group]
            next_owners = target.group_sets[target_group]
            owner_sets.append((owners, next_owners))
            added_owners.append(tuple([owner for owner in next_owners if owner not in owners]))
        if added_owners[number]:
            joined = row + added_owners[number]
            rows.append(shared_rows.setdefault(joined, joined))
        else:
            rows.append(row)
        groups.append(number)
    made = tuple(rows), tuple(groups), tuple(owner_sets)
    _JOINED.append((table, target, made))
    return made

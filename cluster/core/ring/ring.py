"""The ring together with its owner tables, which are computed from a `RingSpec`.

A `RingView` is an immutable snapshot of the ring. All nodes compute the same owners from the same
ring, so a view is sent as a short member list and never as a table. Two nodes check whether they
agree by comparing its eight-byte digest.

During a ring change there are two tables: `table` has the current owners, and `target_table` has
the target owners. A replica may be held for either, so `rows` lists the owners from both.
Partitions with the same current owners and the same target owners form a group.

A view does not say which nodes are alive, because liveness alone never changes ownership.
`ring_tracker` decides which view a node uses.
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
"""The current and target owners, each sorted by id. They are equal if the owners do not change."""

_Joined: TypeAlias = tuple[tuple[tuple[NodeId, ...], ...], tuple[int, ...], tuple[OwnerSets, ...]]
"""Rows, groups and owner sets of a changing ring."""

_JOINED: Final[deque[tuple[Table, Table, _Joined]]] = deque(maxlen=4)
"""Recent results of `_joining`. Planning a ring and then adopting it need the same ones."""

_PARTITIONS_PER_STEP: Final = 512


@attrs.frozen
class RingView(RingSpec):
    """The ring at one epoch. Lookups take under a microsecond.

    Creating one takes milliseconds, or up to a second for a large ring (see `making`).

    Raises:
        InvalidRingError: a field is malformed or exceeds its limit.
    """

    table: Table = attrs.field(init=False, eq=False, repr=False)
    """The current owners."""

    target_table: Table | None = attrs.field(init=False, eq=False, repr=False)
    """The target owners; None if the ring is stable."""

    rows: Sequence[tuple[NodeId, ...]] = attrs.field(init=False, eq=False, repr=False)
    """Each partition's owners in either table: the current owners in order, then the new ones."""

    placeholders: frozenset[NodeId] = attrs.field(init=False, eq=False, repr=False)
    """The placeholders for void members in either table. Quorums treat them as unreachable."""

    holders: Sequence[tuple[NodeId, ...]] = attrs.field(init=False, eq=False, repr=False)
    """Each partition's current owners, excluding placeholders. Recovery and purging need only
    these, because a placeholder holds no records and has acknowledged none."""

    groups: tuple[int, ...] = attrs.field(init=False, eq=False, repr=False)
    """The group number of each partition."""

    owner_sets: tuple[OwnerSets, ...] = attrs.field(init=False, eq=False, repr=False)
    """The current and target owners of each group."""

    shift: int = attrs.field(init=False, eq=False, repr=False)
    """Shifting a key's hash right by this many bits gives its partition."""

    quorum_size: int = attrs.field(init=False, eq=False, repr=False)
    """The size of a majority of a partition's current owners, whether they are alive or not."""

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

    @property
    def has_one_replica(self) -> bool:
        """Whether each key has a single owner, on whose disk it therefore depends."""
        return self.quorum_size == 1

    def partition_of(self, key: bytes) -> int:
        """Return the partition that a key belongs to."""
        return partition_of(key, self.shift)

    def owners_of(self, key: bytes) -> tuple[NodeId, ...]:
        """Return a key's current owners, with the primary first."""
        return self.table.rows[partition_of(key, self.shift)]

    def owner_sets_of(self, keys: Iterable[bytes]) -> list[tuple[NodeId, ...]]:
        """Return the current owners of each key, sorted by id."""
        sets = self.table.group_sets
        groups = self.table.groups
        shift = self.shift
        return [sets[groups[hash_of(key) >> shift]] for key in keys]

    def moves(self, partition: int) -> bool:
        """Return whether a partition's target owners differ from its current owners."""
        current, target = self.owner_sets[self.groups[partition]]
        return current != target

    @classmethod
    def of(cls, spec: RingSpec) -> "RingView":
        """Compute the owner tables for a ring."""
        return cls(**_given_fields(spec))

    @classmethod
    def making(cls, spec: RingSpec) -> Steps["RingView"]:
        """Like `of`, but in slices, because the tables of a large ring take up to a second."""
        tables: list[Table] = []
        for members in filter(None, (spec.members, spec.target)):
            placed = map(_placed, members)
            size = spec.virtual_nodes, spec.replication_factor
            tables.append((yield from placing(placed, *size)))
            yield
        if spec.is_changing:
            yield from _joining(*tables)
        return cls.of(spec)  # fast, because the steps above have cached their results

    @property
    def spec(self) -> RingSpec:
        """This ring without its tables, so that deriving another ring from it is cheap."""
        return RingSpec(**_given_fields(self))


def _given_fields(spec: RingSpec) -> dict[str, Any]:
    """Return the constructor arguments of a ring."""
    given = [each for each in attrs.fields(RingSpec) if each.init]
    return {each.name: getattr(spec, each.name) for each in given}


def _placed(member: RingMember) -> Member:
    return Member(member.owner_id, member.weight, member.zone, member.placement_id)


def _without(
    owners: frozenset[NodeId], rows: Sequence[tuple[NodeId, ...]]
) -> Sequence[tuple[NodeId, ...]]:
    """Return the rows of a table with these owners removed."""
    if not owners:
        return rows
    shorter = {row: tuple(each for each in row if each not in owners) for row in set(rows)}
    return [shorter[row] for row in rows]


def _joining(table: Table, target: Table) -> Steps[_Joined]:
    """Combine a ring's current and target tables, in slices."""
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

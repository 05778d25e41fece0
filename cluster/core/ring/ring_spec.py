"""The ring without its owner tables: the epoch, the members and the target of any change.

Only this is sent between nodes, and it is enough to validate and compare rings. The owners are
computed from it; see `ring`.

A ring is either *stable* or *changing*. A changing ring has a target: the members that take over
once all replicas have been moved. `decisions` defines the four transitions between epochs.

A member is *void* while the cluster runs without its replicas; see `absence`. The tables then list
a placeholder in its place. On the wire, the placeholder looks like an ordinary replacement member,
which is also how the digest and saved rings list it.
"""

import re
from collections.abc import Iterable
from typing import Any, Final, Literal, TypeAlias

import attrs
import xxhash

from cluster.core.ring.placement.limits import (
    PLACEMENT_VERSION,
    WEIGHT_MAX,
    WEIGHT_MIN,
    check_place,
)
from cluster.core.types import NODE_ID_CHARS_MAX, CoreError, NodeId, check_node_id

FIRST_EPOCH: Final = 1
EPOCH_MAX: Final = (1 << 63) - 1
MEMBERS_MAX: Final = 256
HOST_CHARS_MAX: Final = 253
PORT_MAX: Final = 65_535
ZONE_CHARS_MAX: Final = 64

UNKNOWN_ADDRESS: Final = "unknown.invalid:1"
"""Stands in for a member's address that a node does not know, as after the node has moved. It is
never dialled. It is well-formed, and never resolves (RFC 6761)."""

VOID_PREFIX: Final = "void:"
"""Prepended to a void member's id to form the id of its placeholder."""
VOID_ID_CHARS_MAX: Final = NODE_ID_CHARS_MAX - len(VOID_PREFIX)
"""A member with a longer id than this cannot become void."""

_ADDRESS: Final = re.compile(
    r"(\[[0-9A-Fa-f:.]+(?:%[A-Za-z0-9_.-]+)?\]|[A-Za-z0-9._-]+):([0-9]{1,5})"
)
_ZONE: Final = re.compile(rf"[A-Za-z0-9._:-]{{0,{ZONE_CHARS_MAX}}}")

Phase: TypeAlias = Literal["stable"]

MemberWire: TypeAlias = tuple[Any, ...]
"""(id, address, weight, zone), followed by the placement id if it differs from the id. A void
member uses its placeholder's id and `UNKNOWN_ADDRESS`, and has its real address in a sixth field. A
seventh field holds `pause_from_ms` if that is nonzero."""

RingWire: TypeAlias = tuple[Any, ...]
"""(epoch, phase, virtual nodes, replication factor, members). Every ring after the first also has
(digest of the first ring, table number, target, removed members, loss)."""


class InvalidRingError(CoreError):
    """Raised for a ring or a member that is malformed or exceeds a limit."""


def check_address(address: Any) -> str:
    """Validate and return a `host:port` or `[ipv6]:port` address.

    Raises:
        InvalidRingError: the address is malformed, or its host is longer than a DNS name.
    """
    match = _ADDRESS.fullmatch(address) if type(address) is str else None
    if match is not None:
        host, port = match.group(1, 2)
        if len(host.removesuffix(".")) <= HOST_CHARS_MAX and 0 < int(port) <= PORT_MAX:
            return match.group()
    raise InvalidRingError(f"not a host:port to dial: {address!r:.80}")


@attrs.frozen
class RingMember:
    """A node that owns part of the ring.

    It has no boot id, because a restart changes neither the member nor what it owns.

    Raises:
        InvalidRingError: a field is malformed.
        InvalidNodeIdError: the id is malformed.
    """

    id: NodeId
    address: str
    """`host:port` for nodes and clients to dial; an IPv6 host is in brackets."""

    weight: float = 1.0
    """The member's relative share of the load."""

    zone: str = ""
    """The member's failure zone. A partition's replicas are spread across zones."""

    placement_id: NodeId = ""
    """The name used for placement. It is the member's id, unless the member inherited the placement
    id of one that it replaced, or another member already uses that name."""

    is_void: bool = attrs.field(default=False, kw_only=True)
    """Whether the member is excluded and holds no replicas. It is still dialled, and votes on
    rings."""

    pause_from_ms: int = attrs.field(default=0, kw_only=True, eq=False)
    """The wall clock when the member last returned from being void, or became void again soon
    afterwards; 0 if never. This only delays its next return, so it is not part of the digest."""

    def __attrs_post_init__(self) -> None:
        check_node_id(self.id)
        check_node_id(self.owner_id)
        if self.placement_id:
            check_node_id(self.placement_id)
        else:
            object.__setattr__(self, "placement_id", self.id)
        try:
            check_address(self.address)
        except InvalidRingError as error:
            raise InvalidRingError(f"{self.id}: {error}") from None
        if type(self.weight) is not float or not WEIGHT_MIN <= self.weight <= WEIGHT_MAX:
            raise InvalidRingError(
                f"{self.id}: a weight must be a float from {WEIGHT_MIN} to {WEIGHT_MAX}, not "
                f"{self.weight!r:.80}"
            )
        if type(self.pause_from_ms) is not int:
            raise InvalidRingError(f"{self.id}: not a time: {self.pause_from_ms!r:.80}")
        if type(self.zone) is not str or _ZONE.fullmatch(self.zone) is None:
            raise InvalidRingError(
                f"{self.id}: a zone may have at most {ZONE_CHARS_MAX} letters, digits, '.', '_', "
                f"':' or '-', not {self.zone!r:.80}"
            )

    @property
    def owner_id(self) -> NodeId:
        """The id in the owner tables: the member's own, or its placeholder's while it is void."""
        return VOID_PREFIX + self.id if self.is_void else self.id

    def as_wire(self) -> MemberWire:
        """Serialize the member as a tuple of strings and numbers."""
        address = UNKNOWN_ADDRESS if self.is_void else self.address
        required = (self.owner_id, address, self.weight, self.zone)
        row = (*required, self.placement_id, self.address)
        if self.pause_from_ms:
            return (*row, self.pause_from_ms)
        if self.is_void:
            return row
        return required if self.placement_id == self.id else (*required, self.placement_id)

    @classmethod
    def from_wire(cls, wire: Any) -> "RingMember":
        """Parse the result of `as_wire`, ignoring any extra fields."""
        name, address, weight, zone, *more = _fields(
            wire, required=4, known=7, subject="a ring member"
        )
        # The optional fields are the placement id, the real address and `pause_from_ms`.
        pause_from_ms = more[2] if more[2:] else 0
        is_placeholder = type(name) is str and name.startswith(VOID_PREFIX)
        if not (is_placeholder and address == UNKNOWN_ADDRESS and more):
            return cls(name, address, weight, zone, *more[:1], pause_from_ms=pause_from_ms)
        # Rings saved by earlier releases may lack the sixth field.
        placement_id, address = (*more, UNKNOWN_ADDRESS)[:2]
        name = name.removeprefix(VOID_PREFIX)
        return cls(
            name, address, weight, zone, placement_id, is_void=True, pause_from_ms=pause_from_ms
        )


def _by_id(members: Iterable[RingMember]) -> tuple[RingMember, ...]:
    return tuple(sorted(members, key=lambda member: member.id))


def _sorted(nodes: Iterable[NodeId]) -> tuple[NodeId, ...]:
    return tuple(sorted(nodes))


@attrs.frozen
class RingSpec:
    """A validated ring without its owner tables, which makes it cheap to create.

    A ring from another node is checked in this form first, because computing the owners of a large
    ring is slow.

    Raises:
        InvalidRingError: a field is malformed or exceeds its limit.
    """

    epoch: int
    """The ring's sequence number, starting at 1. Each ring decision increments it."""

    members: tuple[RingMember, ...] = attrs.field(converter=_by_id)
    """The current members, sorted by id."""

    virtual_nodes: int
    """Number of partitions, which must be a power of two."""

    replication_factor: int
    """Owners per partition; fewer if there are not enough members."""

    phase: Phase = "stable"
    """Always "stable". Use `is_changing` to find out whether a change is in progress."""

    founded: int = attrs.field(default=0, kw_only=True)
    """The digest of the bootstrapped ring from which this ring descends; 0 in that ring itself."""

    table_number: int = attrs.field(default=FIRST_EPOCH, kw_only=True)
    """The epoch that introduced the current table. Replicas belong to a table, not to a node."""

    target: tuple[RingMember, ...] = attrs.field(default=(), converter=_by_id, kw_only=True)
    """The members after the change in progress, sorted by id; empty if the ring is stable. Their
    table's number is `epoch`."""

    removed: tuple[NodeId, ...] = attrs.field(default=(), converter=_sorted, kw_only=True)
    """Owners whose replicas the change does not wait for: dead members, and placeholders."""

    loss: bool = attrs.field(default=False, kw_only=True)
    """Whether it is acceptable to lose records that only `removed` members hold."""

    digest: int = attrs.field(init=False, eq=False)
    """A 64-bit hash of all fields that determine ownership. Addresses are excluded, as they may
    change."""

    _named: dict[NodeId, RingMember] = attrs.field(init=False, eq=False, repr=False)

    def __attrs_post_init__(self) -> None:
        _check(self)
        named = {each.id: each for each in (*self.target, *self.members)}
        object.__setattr__(self, "_named", named)
        object.__setattr__(self, "digest", _digest_of(self))

    @property
    def is_changing(self) -> bool:
        """Whether a ring change is in progress."""
        return bool(self.target)

    @property
    def lineage(self) -> int:
        """The digest of the bootstrapped ring. Rings of different lineages share no data."""
        return self.founded or self.digest

    @property
    def void(self) -> frozenset[NodeId]:
        """The ids of the current members that are void."""
        return frozenset(each.id for each in self.members if each.is_void)

    def member(self, node_id: NodeId) -> RingMember | None:
        """Return the current or target member with this id, or None."""
        return self._named.get(node_id)

    def everyone(self) -> tuple[RingMember, ...]:
        """Return the current and target members, sorted by id."""
        if not self.target:
            return self.members
        return _by_id(self._named.values())

    def without_addresses(self) -> "RingSpec":
        """Return the same ring, with `UNKNOWN_ADDRESS` for every member."""
        return attrs.evolve(
            self,
            members=[attrs.evolve(each, address=UNKNOWN_ADDRESS) for each in self.members],
            target=[attrs.evolve(each, address=UNKNOWN_ADDRESS) for each in self.target],
        )

    def as_wire(self) -> RingWire:
        """Serialize the ring as tuples, strings and numbers."""
        members = tuple(member.as_wire() for member in self.members)
        head = (self.epoch, self.phase, self.virtual_nodes, self.replication_factor, members)
        if not self.founded:
            return head
        target = tuple(member.as_wire() for member in self.target)
        return (*head, self.founded, self.table_number, target, self.removed, self.loss)

    @classmethod
    def from_wire(cls, wire: Any) -> "RingSpec":
        """Parse the result of `as_wire`. Lists may replace tuples, and extra fields are ignored.

        Raises:
            InvalidRingError: the input is not a valid ring.
            InvalidNodeIdError: a member's id is malformed.
        """
        fields = _fields(wire, required=5, known=10, subject="a ring")
        epoch, phase, virtual_nodes, replication_factor, members, *optional = fields
        defaults = (0, FIRST_EPOCH, (), (), False)
        optional += defaults[len(optional) :]
        founded, table_number, target, removed, loss = optional
        return cls(
            epoch=epoch,
            members=_members(members),
            virtual_nodes=virtual_nodes,
            replication_factor=replication_factor,
            phase=phase,
            founded=founded,
            table_number=table_number,
            target=_members(target),
            removed=_list(removed),
            loss=loss,
        )


def _members(wire: Any) -> tuple[RingMember, ...]:
    return tuple(map(RingMember.from_wire, _list(wire)))


def _list(wire: Any) -> tuple[Any, ...]:
    if type(wire) not in {list, tuple} or len(wire) > MEMBERS_MAX:
        raise InvalidRingError(f"a ring has a list of at most {MEMBERS_MAX} members")
    return tuple(wire)


def _fields(wire: Any, required: int, known: int, subject: str) -> tuple[Any, ...]:
    """Return the first `known` fields of a decoded list, which must have at least `required`."""
    if type(wire) not in {list, tuple} or len(wire) < required:
        raise InvalidRingError(f"{subject} is a list of {required} fields, not {wire!r:.80}")
    return tuple(wire[:known])


def _check(view: RingSpec) -> None:
    """Check types and limits, so that the owners can be computed."""
    if type(view.epoch) is not int or not FIRST_EPOCH <= view.epoch <= EPOCH_MAX:
        raise InvalidRingError(f"a ring's epoch is a number from 1, not {view.epoch!r:.80}")
    if view.phase != "stable":
        raise InvalidRingError(f"unknown phase of a ring: {view.phase!r:.80}")
    if type(view.virtual_nodes) is not int or type(view.replication_factor) is not int:
        raise InvalidRingError("virtual nodes and replication factor of a ring are numbers")
    for members in (view.members, view.target or view.members):
        if len(members) > MEMBERS_MAX:
            raise InvalidRingError(f"a ring has at most {MEMBERS_MAX} members")
        try:
            check_place(members, view.virtual_nodes, view.replication_factor)
        except ValueError as error:
            raise InvalidRingError(f"no ring: {error}") from error
        if len({member.placement_id for member in members}) < len(members):
            raise InvalidRingError("two members have the same placement id")
        if len({member.owner_id for member in members}) < len(members):
            raise InvalidRingError("a member has the id of the placeholder of another one")
    _check_descent(view)


def _check_descent(view: RingSpec) -> None:
    """Validate the fields that describe the ring's origin and its change in progress."""
    numbers = (view.founded, view.table_number)
    if any(type(each) is not int for each in numbers) or type(view.loss) is not bool:
        raise InvalidRingError(f"not where a ring comes from: {(*numbers, view.loss)!r:.80}")
    if not 0 <= view.founded < 1 << 64 or not FIRST_EPOCH <= view.table_number <= view.epoch:
        raise InvalidRingError(f"no ring has a founded one and a table of these: {numbers!r:.80}")
    if not view.founded and (view.target or view.removed or view.loss or view.table_number > 1):
        raise InvalidRingError("a ring that was founded is stable")
    if view.target and view.table_number == view.epoch:
        raise InvalidRingError("the table in force is older than its target")
    ids = {member.owner_id for member in view.members}
    if not ids.issuperset(view.removed):
        raise InvalidRingError(f"not removed, as they are no members: {view.removed!r:.80}")


def _digest_of(view: RingSpec) -> int:
    """Hash a canonical, machine-independent description of the ring."""
    head = (
        f"{PLACEMENT_VERSION} {view.epoch} {view.phase} "
        f"{view.virtual_nodes} {view.replication_factor}"
    )
    lines = [head, *_lines_of(view.members)]
    if view.founded:
        lines.append(f"from {view.founded} table {view.table_number} loss {view.loss:d}")
        lines += [*_lines_of(view.target), *("removed " + each for each in view.removed)]
    return xxhash.xxh3_64_intdigest("\n".join(lines).encode())


def _lines_of(members: Iterable[RingMember]) -> list[str]:
    return [_line_of(each) for each in sorted(members, key=lambda member: member.owner_id)]


def _line_of(member: RingMember) -> str:
    placement_id = "" if member.placement_id == member.owner_id else f" {member.placement_id}"
    return f"{member.owner_id} {member.weight.hex()} {member.zone}{placement_id}"

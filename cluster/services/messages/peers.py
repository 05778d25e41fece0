"""Messages to and from `peers`: which members exist, and which of them are reachable."""

from collections.abc import Sequence
from typing import Final, TypeAlias

import attrs

from actors import Ref, Request
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.messages.channels import Published, PublishedReply
from cluster.core.messages.ordered import OrderedPart
from cluster.net.dial_causes import DialCause
from cluster.services.messages.link import Outgoing, PartWriter
from cluster.wire.client_messages import FrameHeader

STATE_ALIVE: Final = "alive"


@attrs.frozen
class PeerUp:
    """A peer is reachable through `link`, and is running the given boot."""

    node_id: str
    boot: int
    link: Ref[Outgoing | OrderedPart]
    write_part: PartWriter | None = attrs.field(default=None, eq=False, repr=False)


@attrs.frozen
class PeerDown:
    """A peer is no longer reachable."""

    node_id: str
    boot: int
    reason: str
    has_left: bool = False
    """Whether the peer has announced a clean shutdown."""


@attrs.frozen
class PeersReset:
    """The `peers` actor has restarted. Treat every peer as unreachable until its next `PeerUp`."""


PeerNews: TypeAlias = PeerUp | PeerDown | PeersReset


@attrs.frozen
class PeerProgress:
    """A large message to or from a peer is making progress, so replies may be queued behind it."""

    node_id: str


@attrs.frozen
class ReplyOverdue:
    """A peer has not replied in time, so its link should check the connection."""

    node_id: str


@attrs.frozen
class MembersHeard:
    """A peer has sent its list of known members."""

    sender: str
    header: FrameHeader
    members: list[MemberEntry]


@attrs.define
class ChannelsHeard:
    """A peer has sent or acknowledged pub/sub messages. `link` is the link back to it, if any."""

    sender: str
    boot: int
    message: Published | PublishedReply
    link: Ref[Outgoing] | None


@attrs.frozen
class MemberStatus:
    """This node's view of one member, served as a row of `/cluster/members`."""

    id: str
    address: str
    state: str
    boot: int
    zone: str
    weight: float
    recovering: int
    counter: int = 0
    """How many times the member has refuted a suspicion in its current boot."""
    is_owner: bool = True
    """Whether this is a ring member. Other members coordinate requests but own no partitions."""


Members: TypeAlias = tuple[MemberStatus, ...]


@attrs.frozen
class MembersChanged:
    """Gives the Redis and HTTP ports the member list and the links to reachable peers."""

    members: Members
    up: tuple[PeerUp, ...]


@attrs.frozen
class RepublishMembers:
    """Like `Republish`, but asks for one `MembersChanged` with the whole list."""

    to: Ref[MembersChanged]


@attrs.frozen
class GetMembers(Request[Members]):
    """Asks `peers` for every member that this node knows, itself included, sorted by id."""


@attrs.frozen
class UnreachableAddress:
    """An address that does not answer, or refuses this node."""

    address: str
    reason: str
    is_seed: bool
    cause: DialCause = DialCause.OTHER


@attrs.frozen
class GetUnreachable(Request[tuple[UnreachableAddress, ...]]):
    """Asks `peers` for the addresses that this node dials without success."""


@attrs.frozen
class OrderedHeard:
    """A peer has sent a message about an ordered database."""

    sender: str
    part: OrderedPart


@attrs.frozen
class SeedStandsFor:
    """Gives `peers` the addresses that a seed's host name resolves to.

    If the name refers to a single machine, `addresses` holds just the seed itself.
    """

    seed: str
    addresses: Sequence[str]


@attrs.frozen
class SeedsFound:
    """Gives `peers` the seed source's latest result, excluding this node's own address."""

    addresses: tuple[str, ...]
    is_cut: bool = False
    """Whether the result was truncated to the maximum cluster size."""

"""Messages to the link to a peer, and its notices about the connection."""

from collections.abc import Sequence
from typing import TypeAlias

import attrs

from actors import Ref, Request
from cluster.core.ring.cluster_ids import ClusterIds, Introduction
from cluster.net.dial_causes import DialCause
from cluster.wire.client_messages import FrameHeader
from cluster.wire.messages import ToPeer


@attrs.define  # made for every frame: frozen ones cost three times as much
class Outgoing:
    """Messages for one peer; all that wait for the same link leave in one frame."""

    header: FrameHeader
    messages: Sequence[ToPeer]
    urgent: bool = False
    """Whether they overtake data that waits for the same link, as messages between members do."""
    heartbeat: bool = False
    """Whether they are from the failure detector, which sends them for ever, even in an idle
    cluster."""
    has_parts: bool = False
    """Whether they are `OrderedPart`s, of which large messages may be repeats."""


@attrs.frozen
class LinkUp:
    """The link to an address is up, and the node at its other end has sent its id."""

    address: str
    link: Ref[Outgoing]
    node_id: str
    boot: int
    cluster_ids: ClusterIds = ()


@attrs.frozen
class GetIntroduction(Request[Introduction]):
    """Asks `peers` how this node introduces itself at an address."""

    address: str


@attrs.frozen
class LinkDown:
    """The link to an address is down; it keeps dialling."""

    address: str
    reason: str


@attrs.frozen
class LinkIsSelf:
    """The address turned out to be this node's own; the link has stopped dialling."""

    address: str


@attrs.frozen
class LinkFails:
    """The address cannot be dialled, or refuses this node; sent whenever the reason changes."""

    address: str
    reason: str
    cause: DialCause = DialCause.OTHER


@attrs.frozen
class NodeIdTaken:
    """Another running node uses the id of this one, and keeps it."""

    reason: str
    is_outdated: bool
    """Whether a peer knows a later boot of this id, so that this node's answers no longer count."""


@attrs.frozen
class DialNow:
    """Tells a link to dial now, because its address probably answers."""


@attrs.frozen
class CheckConnection:
    """Tells a link to replace its connection if that is dead; see `peers.liveness`."""


ToLink: TypeAlias = Outgoing | DialNow | CheckConnection

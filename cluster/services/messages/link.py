"""Messages to a peer link, and the link's notifications about its connection."""

from collections.abc import Callable, Sequence
from typing import Final, TypeAlias

import attrs

from actors import Ref, Request
from cluster.core.messages.ordered import OrderedPart
from cluster.core.ring.cluster_ids import ClusterIds, Introduction
from cluster.net.dial_causes import DialCause
from cluster.wire.client_messages import FrameHeader
from cluster.wire.messages import ToPeer

NO_HEADER: Final = FrameHeader(0, 0, 0)
"""For messages that need neither a clock reading nor a ring."""

PartWriter: TypeAlias = Callable[[OrderedPart], bool]
"""Writes a part without a message to its link, if that is idle. Otherwise it returns False."""


@attrs.define  # not frozen: one is created per frame, and frozen ones cost three times as much
class Outgoing:
    """Messages for one peer. The link batches queued messages into frames."""

    header: FrameHeader
    messages: Sequence[ToPeer]
    urgent: bool = False
    """Whether the messages skip ahead of queued data, as membership messages do."""
    heartbeat: bool = False
    """Whether the messages come from the failure detector, which sends even in an idle cluster."""
    has_parts: bool = False
    """Whether these are parts of split messages. If an earlier copy of such a message is still
    queued, the link drops all parts of the new copy."""


@attrs.frozen
class LinkUp:
    """The link to an address is connected, and the remote node has identified itself."""

    address: str
    link: Ref[Outgoing | OrderedPart]
    node_id: str
    boot: int
    cluster_ids: ClusterIds = ()
    runs_detector: bool = False
    write_part: PartWriter | None = attrs.field(default=None, eq=False, repr=False)


@attrs.frozen
class GetIntroduction(Request[Introduction]):
    """Asks `peers` for the introduction to send when dialling an address."""

    address: str


@attrs.frozen
class LinkDown:
    """The link to an address is down. The link keeps dialling."""

    address: str
    reason: str


@attrs.frozen
class LinkIsSelf:
    """The address turned out to be this node's own; the link has stopped dialling."""

    address: str


@attrs.frozen
class LinkFails:
    """The address is unreachable or rejects this node. Sent whenever the reason changes."""

    address: str
    reason: str
    cause: DialCause = DialCause.OTHER


@attrs.frozen
class NodeIdTaken:
    """Another running node has this node's id and will not give it up."""

    reason: str
    is_outdated: bool
    """Whether a peer knows a later boot for this id, and therefore ignores this node's replies."""


@attrs.frozen
class DialNow:
    """Tells a link to dial immediately, because its address is probably reachable now."""


@attrs.frozen
class CheckConnection:
    """Tells a link to reconnect if its connection is dead; see `peers.liveness`."""


ToLink: TypeAlias = Outgoing | OrderedPart | DialNow | CheckConnection

"""Messages to the failure detector, and its verdicts about members."""

import attrs

from actors import Ref, Request
from cluster.core.messages.swim import SwimMessage
from cluster.services.messages.link import Outgoing


@attrs.frozen
class SwimHeard:
    """SWIM messages received from a peer's failure detector."""

    sender: str
    boot: int
    messages: list[SwimMessage]


@attrs.frozen
class LinkTo:
    """Tells the failure detector the current boot of a member, and the link to it.

    `link` is None while the member is disconnected. `link_boot` is the boot that the link reaches.
    `runs_detector` is that of the member's `MemberEntry`.
    """

    node_id: str
    boot: int
    link: Ref[Outgoing] | None
    link_boot: int
    runs_detector: bool = False


@attrs.frozen
class ForgetMember:
    """Tells the failure detector to forget a member that owns nothing and has long been absent."""

    node_id: str


@attrs.frozen
class ProbeNow:
    """Asks the failure detector to probe a member that has not answered a message."""

    node_id: str


@attrs.frozen
class MemberVerdict:
    """The failure detector's view of one boot of a member. `counter` is its refutation count."""

    node_id: str
    boot: int
    state: str
    counter: int


@attrs.frozen
class Leave(Request[None]):
    """Asks the failure detector to announce this node's shutdown, and then to answer."""


@attrs.frozen
class DegradedAlone:
    """Says that this node is degraded while most of its peers are not.

    It is repeated while that holds, so that a crash of either actor leaves no outdated state.
    """

    valid_s: float


@attrs.frozen
class IsDegraded(Request[bool]):
    """Asks whether this node is degraded: most peers answer it late or not at all."""

    unless_common: bool = False
    """Answer False if most peers are degraded too, since the network is then the likely cause."""

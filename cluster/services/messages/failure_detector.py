"""Messages to the failure detector, and its verdicts about members."""

import attrs

from actors import Ref, Request
from cluster.core.messages.swim import SwimMessage
from cluster.services.messages.link import Outgoing


@attrs.frozen
class SwimHeard:
    """Messages of a peer's failure detector to this node's."""

    sender: str
    boot: int
    messages: list[SwimMessage]


@attrs.frozen
class LinkTo:
    """Tells the failure detector the current boot of a member, and the link to it.

    `link` is None while there is no connection. `link_boot` is the boot at its other end.
    """

    node_id: str
    boot: int
    link: Ref[Outgoing] | None
    link_boot: int


@attrs.frozen
class ForgetMember:
    """Asks the failure detector to remove a member that owned nothing and was away for long."""

    node_id: str


@attrs.frozen
class ProbeNow:
    """Asks the failure detector to probe a member that left a message unanswered."""

    node_id: str


@attrs.frozen
class MemberVerdict:
    """The state of a member, in this boot of it, as the failure detector sees it."""

    node_id: str
    boot: int
    state: str
    counter: int


@attrs.frozen
class Leave(Request[None]):
    """Asks the failure detector to announce that this node stops; answered once it has."""


@attrs.frozen
class IsDegraded(Request[bool]):
    """Asks whether most peers answer this node late, so that the fault is its own."""

    unless_common: bool = False
    """Answer False if most peers are degraded too, which points to the network."""

"""Messages between failure detectors, and the order of their updates about a member.

A member is in one of four states, in a boot (`boot`) and, within it, at a refutation count
(`counter`). Of two updates about a member the one with the higher (boot, counter, state) wins. This
is a total order, so that members which have received the same updates agree, whatever the order.
Only the member itself raises its refutation count, which ends every suspicion at an older count.

Messages are small: the updates that travel with a probe are bounded by count and bytes. `size_of`
has the most bytes that a message takes.
"""

import enum
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.types import BootId, NodeId

COUNTER_MAX: Final = (1 << 32) - 1
"""Most refutations in one boot: one a second for 136 years."""

MESSAGE_BYTES: Final = 45
"""Most bytes of a message without its updates and names."""

NEWS_BYTES: Final = 24
"""Most bytes of one update without the names in it."""


class MemberState(enum.IntEnum):
    """The state of a member; at the same boot and refutation count, the higher number wins."""

    ALIVE = 1
    SUSPECT = 2
    """No prober can reach it, and it has time to refute that."""
    DEAD = 3
    """It did not refute a suspicion in time. This is remembered for as long as the node runs."""
    LEFT = 4
    """It has announced its clean shutdown."""


@attrs.frozen
class SwimUpdate:
    """An update about a member."""

    node_id: NodeId
    boot: BootId
    counter: int
    """The refutation count in this boot."""
    state: MemberState
    by: NodeId = ""
    """The member that suspects it, if it is suspect."""


@attrs.frozen
class Ping:
    """Asks for an `Ack`. `counter` is the refutation count of the sender, as in all messages."""

    seq: int
    counter: int
    news: list[SwimUpdate]


@attrs.frozen
class Ack:
    """The answer to a `Ping`."""

    seq: int
    counter: int
    news: list[SwimUpdate]
    wall_ms: int = 0
    """The clock of the sender's machine when this is sent; 0: its release does not send it."""
    is_degraded: bool = False
    """Whether the sender is degraded. Releases up to 0.7.0 do not send it."""
    other_peers: int = 0
    """How many peers besides the receiver answer the sender; 0 from releases up to 0.7.0."""


@attrs.frozen
class PingRequest:
    """Asks another member to ping the target, which does not answer the sender."""

    seq: int
    target: NodeId
    counter: int
    news: list[SwimUpdate]


@attrs.frozen
class IndirectAck:
    """Tells that the target of a `PingRequest` has answered, in this boot and with this count."""

    seq: int
    target: NodeId
    boot: BootId
    target_counter: int


@attrs.frozen
class Nack:
    """Tells that the target of a `PingRequest` has not answered so far.

    So the requester knows that it can still receive messages itself.
    """

    seq: int


@attrs.frozen
class Gossip:
    """Updates that do not wait for the next probe."""

    counter: int
    news: list[SwimUpdate]


@attrs.frozen
class StateDigest:
    """All that the sender knows of all members, as one number.

    A receiver that knows something else answers with its list.
    """

    digest: int


@attrs.frozen
class StateList:
    """All that the sender knows of all members, or the part that the receiver lacks."""

    members: list[SwimUpdate]
    answer: bool
    """Whether to send back what the list lacks."""


SwimMessage: TypeAlias = (
    Ping | Ack | PingRequest | IndirectAck | Nack | Gossip | StateDigest | StateList
)


def precedence(news: SwimUpdate) -> tuple[BootId, int, int]:
    """The sort key of updates about the same member: the highest wins."""
    return (news.boot, news.counter, news.state)


def update_bytes(news: SwimUpdate) -> int:
    """Most bytes that an update takes on the wire."""
    return NEWS_BYTES + len(news.node_id) + len(news.by)


def size_of(message: Any) -> int:
    """Most bytes that a message takes on the wire (msgpack), without frame and websocket."""
    news = getattr(message, "news", None) or getattr(message, "members", None) or ()
    names = len(getattr(message, "target", ""))
    return MESSAGE_BYTES + names + sum(map(update_bytes, news))

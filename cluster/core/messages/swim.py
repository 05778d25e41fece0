"""SWIM messages between failure detectors, and the precedence of membership updates.

An update gives a member's state in one boot (`boot`) and at one refutation count (`counter`). Of
two updates about a member, the one with the higher (boot, counter, state) wins. This is a total
order, so members that receive the same updates agree, regardless of the order of arrival. Only the
member itself raises its refutation count, which ends every suspicion with an older count.

Messages are small, because the updates piggybacked on a probe are limited in number and size.
`size_of` gives an upper bound for a message's size.
"""

import enum
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.types import BootId, NodeId

COUNTER_MAX: Final = (1 << 32) - 1
"""Maximum number of refutations in one boot, enough for one per second for 136 years."""

MESSAGE_BYTES: Final = 45
"""Maximum size of a message, excluding its updates and node names."""

NEWS_BYTES: Final = 24
"""Maximum size of one update, excluding its node names."""


class MemberState(enum.IntEnum):
    """A member's state. For the same boot and refutation count, the higher value wins."""

    ALIVE = 1
    SUSPECT = 2
    """No prober can reach the member, but it still has time to refute the suspicion."""
    DEAD = 3
    """The member did not refute a suspicion in time. This verdict does not expire."""
    LEFT = 4
    """The member has announced a clean shutdown."""


@attrs.frozen
class SwimUpdate:
    """An update about a member."""

    node_id: NodeId
    boot: BootId
    counter: int
    """The refutation count in this boot."""
    state: MemberState
    by: NodeId = ""
    """The accuser, if the state is SUSPECT."""


@attrs.frozen
class Ping:
    """Requests an `Ack`. As in all messages, `counter` is the sender's refutation count."""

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
    """The sender's system clock at the time of sending."""
    is_degraded: bool = False
    """Whether the sender is degraded."""
    other_peers: int = 0
    """How many peers other than the receiver answer the sender."""


@attrs.frozen
class PingRequest:
    """Asks another member to ping a target that is not answering the sender."""

    seq: int
    target: NodeId
    counter: int
    news: list[SwimUpdate]


@attrs.frozen
class IndirectAck:
    """Reports that a `PingRequest` target has answered, with its boot and refutation count."""

    seq: int
    target: NodeId
    boot: BootId
    target_counter: int


@attrs.frozen
class Nack:
    """Reports that the target of a `PingRequest` has not answered yet.

    This shows the requester that it can still receive messages.
    """

    seq: int


@attrs.frozen
class Gossip:
    """Updates sent without waiting for the next probe."""

    counter: int
    news: list[SwimUpdate]


@attrs.frozen
class StateDigest:
    """A hash of the sender's membership view.

    A receiver whose view differs answers with a `StateList`.
    """

    digest: int


@attrs.frozen
class StateList:
    """The sender's membership view, or the part that the receiver lacks."""

    members: list[SwimUpdate]
    answer: bool
    """Whether the receiver should reply with the updates that this list lacks."""


SwimMessage: TypeAlias = (
    Ping | Ack | PingRequest | IndirectAck | Nack | Gossip | StateDigest | StateList
)


def precedence(news: SwimUpdate) -> tuple[BootId, int, int]:
    """Return the sort key for updates about one member. The highest wins."""
    return (news.boot, news.counter, news.state)


def update_bytes(news: SwimUpdate) -> int:
    """Return an upper bound for an update's encoded size."""
    return NEWS_BYTES + len(news.node_id) + len(news.by)


def size_of(message: Any) -> int:
    """Return an upper bound for a message's msgpack size, excluding frame and websocket headers."""
    news = getattr(message, "news", None) or getattr(message, "members", None) or ()
    names = len(getattr(message, "target", ""))
    return MESSAGE_BYTES + names + sum(map(update_bytes, news))

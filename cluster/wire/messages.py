"""Lists every message that travels between two processes, with its tag: its number on the wire.

A frame is a header and a list of messages. Messages that wait for the same connection leave in one
frame. The header has the sender's clock, and the epoch and digest of its ring. Tags are part of the
protocol: a tag is never reused for another message, and a new field is only added at the end of its
message, with a default. So neighbouring releases understand each other.

Messages that clients use, too, are in `client_messages`, so that a client loads nothing else. Data
messages are defined in `core.messages.operations`, those of the handshake and the control protocol
in their own modules.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.messages import digests, swim
from cluster.core.messages import operations as op
from cluster.core.messages import paxos as register
from cluster.core.messages.channels import Published, PublishedReply
from cluster.core.messages.ordered import OrderedPart
from cluster.core.messages.popularity import PopularKeys
from cluster.core.messages.transfer import (
    RelayedRead,
    RelayedReply,
    TransferRead,
    TransferReply,
    WarmBits,
    WarmBitsHeard,
)
from cluster.core.ring import messages as ring
from cluster.wire.client_messages import CLIENT_MESSAGES, RingRequest, RingState


@attrs.frozen
class MembersUpdate:
    """The members that the sender knows, including itself; with a ring, perhaps only its news."""

    members: list[MemberEntry]


ToPeer: TypeAlias = (
    # Of the replicator and the hint queue.
    op.ReplicaRequest
    | op.ReplicaReply
    | register.RegisterRequest
    | register.RegisterReply
    | op.DirectMissed
    | PopularKeys
    # About members and ring.
    | MembersUpdate
    | swim.SwimMessage
    | RingRequest
    | RingState
    | ring.RingPrepare
    | ring.RingPromise
    | ring.RingAccept
    | ring.RingAccepted
    # For repair and recovery.
    | digests.Question
    | digests.Answer
    | digests.Compared
    | TransferRead
    | TransferReply
    | RelayedRead
    | RelayedReply
    | WarmBits
    | WarmBitsHeard
    # For clients of Redis.
    | OrderedPart
    | Published
    | PublishedReply
)
"""All that a node may send by its link to a peer."""

NODE_MESSAGES: Final[Mapping[int, type[Any]]] = MappingProxyType(
    {
        21: op.ReplicaWrite,
        23: op.ReplicaRead,
        25: register.RegisterPrepare,
        26: register.RegisterPromise,
        27: register.RegisterAccept,
        28: register.RegisterAccepted,
        33: MembersUpdate,
        34: ring.RingPrepare,
        35: ring.RingPromise,
        36: ring.RingAccept,
        37: ring.RingAccepted,
        61: swim.Ping,
        62: swim.Ack,
        63: swim.PingRequest,
        64: swim.IndirectAck,
        65: swim.Nack,
        66: swim.Gossip,
        67: swim.StateDigest,
        68: swim.StateList,
        71: digests.DigestRequest,
        72: digests.DigestReply,
        73: digests.RecordsRequest,
        74: digests.RecordsReply,
        75: digests.Compared,
        81: TransferRead,
        82: TransferReply,
        83: WarmBits,
        84: WarmBitsHeard,
        91: OrderedPart,
        92: Published,
        93: PublishedReply,
        94: PopularKeys,
        95: RelayedRead,
        96: RelayedReply,
    }
)
"""Types of the messages that only nodes exchange, by their tags on the wire."""

MESSAGE_TYPES: Final[Mapping[int, type[Any]]] = MappingProxyType(
    {**CLIENT_MESSAGES, **NODE_MESSAGES}
)
"""All message types by their tags on the wire."""

"""Lists every message sent between processes, with the numeric tag that identifies it on the wire.

A frame is a header and a list of messages. Messages queued for the same connection share a frame.
The header holds the sender's clock and its ring's epoch and digest. To keep adjacent releases
compatible, a tag is never reused for another message, and a new field is only added at the end of
its message, with a default.

The messages that clients also use are in `client_messages`, so that a client loads nothing else.
Data messages are defined in `core.messages.operations`, handshake messages in `handshake`,
and control messages in `control`.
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
    """The sender and the members it knows. With a ring, later updates omit unchanged peers."""

    members: list[MemberEntry]
    uses_host_zones: bool = False
    """Reserved."""


ToPeer: TypeAlias = (
    # Replication and hints.
    op.ReplicaRequest
    | op.ReplicaReply
    | register.RegisterRequest
    | register.RegisterReply
    | op.DirectMissed
    | PopularKeys
    # Membership and the ring.
    | MembersUpdate
    | swim.SwimMessage
    | RingRequest
    | RingState
    | ring.RingPrepare
    | ring.RingPromise
    | ring.RingAccept
    | ring.RingAccepted
    # Repair and recovery.
    | digests.Question
    | digests.Answer
    | digests.Compared
    | TransferRead
    | TransferReply
    | RelayedRead
    | RelayedReply
    | WarmBits
    | WarmBitsHeard
    # Redis features.
    | OrderedPart
    | Published
    | PublishedReply
)
"""Every message that a node may send on its link to a peer."""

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
"""The message types that only nodes exchange, by their tags on the wire."""

MESSAGE_TYPES: Final[Mapping[int, type[Any]]] = MappingProxyType(
    {**CLIENT_MESSAGES, **NODE_MESSAGES}
)
"""All message types by their tags on the wire."""

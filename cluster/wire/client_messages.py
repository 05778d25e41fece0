"""The messages between clients and nodes, and the frame in which all messages travel.

A client needs only these; `messages` adds those that only nodes exchange. Tags are part of the
protocol, see there.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

import attrs

from cluster.core.messages import operations as op
from cluster.core.messages.following import Changed, Follow
from cluster.wire.control import ControlReply, ControlRequest
from cluster.wire.handshake import Challenge, Hello, Proof, Reject, Welcome

BUSY: Final = 1
DEGRADED: Final = 2
DISTANT: Final = 4
"""A node's *health flags*, which it tells in each frame to a client. At a busy node, clients
wait long for their turns. A degraded node gets late or no answers from most peers, or an
essential actor is stuck. A distant node has no majority nearby. Releases up to 0.5.0 know no flags,
and 0.6.0 ignores `DISTANT`."""


@attrs.define
class FrameHeader:
    """The sender's state in every frame. Never change one; a frozen class would be much slower.

    Attributes:
        clock: the sender's hybrid clock (48 bit ms, 16 bit counter) when the frame was written; 0
            if it has none. A node reads its clock for this: the reading of its last write would
            make the frame look old. A client sends the highest clock it has seen.
        epoch: ring epoch that the sender knows; 0 if none.
        digest: digest of that ring; 0 if none.
    """

    clock: int
    epoch: int
    digest: int


@attrs.frozen
class RingRequest:
    """Asks for the receiver's ring.

    A client names in `unreached` the ring members that do not answer it. Releases up to 0.4.0
    neither send nor read that.
    """

    unreached: list[str] = attrs.field(factory=list)


@attrs.frozen
class RingState:
    """The sender's ring view, as `RingView.as_wire`.

    Only a receiver that adopts the view checks it thoroughly. `founding` holds the boots of its
    members at bootstrap, as far as the sender knows. `driver` is the change driver of the ring
    change under way. `roots` are those of `Welcome`, for clients. `skipped_epoch` is the first ring
    that the sender has skipped as a founder; 0: none.
    """

    view: list[Any]
    founding: list[tuple[str, int]] = attrs.field(factory=list)
    driver: str = ""
    roots: list[int] = attrs.field(factory=list)
    skipped_epoch: int = 0


@attrs.frozen
class ProtocolFailure:
    """The last message on a connection that ends because its receiver broke the protocol."""

    reason: str


@attrs.define
class Frame:
    """A decoded frame, with its messages in the order of sending."""

    header: FrameHeader
    messages: list[Any]
    trailer: int = 0
    """From a client its ticket (`core.membership.tickets`), from a node its health flags; 0:
    none."""


CLIENT_MESSAGES: Final[Mapping[int, type[Any]]] = MappingProxyType(
    {
        1: op.Write,
        2: op.Delete,
        3: op.Read,
        4: op.Touch,
        5: op.Settled,
        6: op.Atomic,
        7: op.Expire,
        8: op.DirectWrite,
        9: op.DirectRead,
        10: op.DirectMissed,
        11: op.WriteReply,
        12: op.ReadReply,
        13: op.TouchReply,
        14: op.Refused,
        15: op.AtomicReply,
        16: Follow,
        17: Changed,
        18: op.CallReport,
        19: op.Inquiry,
        20: op.InquiryReply,
        22: op.ReplicaWriteReply,
        24: op.ReplicaReadReply,
        29: op.Poll,
        30: op.PollReply,
        31: RingRequest,
        32: RingState,
        41: ControlRequest,
        42: ControlReply,
        51: Hello,
        52: Welcome,
        53: Reject,
        54: ProtocolFailure,
        55: Challenge,
        56: Proof,
    }
)
"""Message types by their tags on the wire."""

DEADLINE_FIELD: Final = "deadline"
"""Name of the field that is in seconds on the local clock in memory, and a remaining budget on the
wire."""

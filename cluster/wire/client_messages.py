"""The messages between clients and nodes, and the frame that carries all messages.

A client needs only this module. `messages` adds the messages that only nodes exchange, and explains
the compatibility rules for tags.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any, Final

import attrs

from cluster.core.messages import operations as op
from cluster.core.messages.invalidations import Changed, Follow
from cluster.core.messages.leases import KeepLease
from cluster.wire.control import ControlReply, ControlRequest
from cluster.wire.handshake import Challenge, Hello, Proof, Reject, Welcome

BUSY: Final = 1
DEGRADED: Final = 2
DISTANT: Final = 4
"""The health flags that a node sends in each frame to a client. A busy node makes clients wait a
long time for their turns. A degraded node gets late or no answers from most peers, or has an
essential actor that is stuck. A distant node has no majority nearby.
"""


@attrs.define
class FrameHeader:
    """The sender's state, sent in every frame. Treat it as immutable; freezing it would be slow.

    Attributes:
        clock: the sender's hybrid clock (48 bits of milliseconds and a 16-bit counter) when the
            frame was written, or 0 if it has none. A node takes a fresh reading, since its last
            write's stamp would make the frame look old. A client sends the highest it has seen.
        epoch: the epoch of the sender's ring, or 0 if it has no ring.
        digest: the digest of that ring, or 0 if it has no ring.
    """

    clock: int
    epoch: int
    digest: int


@attrs.frozen
class RingRequest:
    """Asks for the receiver's ring.

    In `unreached`, a client lists the ring members that do not answer it.
    """

    unreached: list[str] = attrs.field(factory=list)


@attrs.frozen
class RingState:
    """The sender's ring view, as `RingView.as_wire`.

    The view is fully validated only if it is adopted. `founding` holds each bootstrap node's boot
    id, if known. `driver` is the node driving the current ring change. `roots` holds the cluster
    ids for clients, as in `Welcome`. `skipped_epoch` is the first epoch that the sender skipped as
    a bootstrap node, or 0.
    """

    view: list[Any]
    founding: list[tuple[str, int]] = attrs.field(factory=list)
    driver: str = ""
    roots: list[int] = attrs.field(factory=list)
    skipped_epoch: int = 0


@attrs.frozen
class ProtocolFailure:
    """Reports that the receiver violated the protocol. The connection then closes."""

    reason: str


@attrs.define
class Frame:
    """A decoded frame, with its messages in the order they were sent."""

    header: FrameHeader
    messages: list[Any]
    trailer: int = 0
    """A client's ticket (see `core.membership.tickets`), a node's health flags, or 0."""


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
        38: KeepLease,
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
"""The name of the field that holds a local clock time in seconds, but is sent as the time left."""

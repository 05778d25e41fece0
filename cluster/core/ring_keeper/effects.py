"""Effects returned by the ring keeper's core. The caller must perform them in order."""

from collections.abc import Sequence
from typing import Any, TypeAlias

import attrs

from cluster.core.evidence import Evidence
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring_keeper.ring_consensus import Answer, Question
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH
from cluster.core.types import BootId, NodeId


@attrs.frozen
class RingNews:
    """A node's current ring, as sent to its peers.

    Attributes:
        ring: the sender's ring.
        founding: the boot of each founder; empty if unknown.
        driver: the node that proposed the change in progress; empty if unknown or there is none.
        skipped_epoch: the first epoch that the sender skipped as a founder; `NO_EPOCH` if none.
    """

    ring: RingSpec
    founding: Sequence[tuple[NodeId, BootId]] = ()
    driver: NodeId = ""
    skipped_epoch: int = NO_EPOCH


@attrs.frozen
class RingQuery:
    """Asks a peer for its `RingNews`."""


@attrs.frozen
class SendToPeer:
    """Send a message to a peer immediately, if it is reachable, with `ring` in the frame header.

    Sending immediately ensures that the peer receives a ring decided by this node before any
    request that this node routes by that ring.
    """

    node: NodeId
    ring: RingSpec | None
    message: RingNews | RingQuery | Question | Answer


@attrs.frozen
class SaveVote:
    """Save this `RingConsensus.vote_row`, then call `RingAgreement.on_saved`."""

    row: Sequence[Any]


@attrs.frozen
class PlaceRing:
    """Compute the owners of a large ring in slices, then call `RingMachine.on_placed`."""

    ring: RingSpec


@attrs.frozen
class ReportRing:
    """Log a ring that this node has adopted."""

    view: RingView
    why: Evidence


@attrs.frozen
class PublishRing:
    """Publish this ring to the node's other actors. See `RingChanged` for the fields."""

    view: RingView
    founding: tuple[tuple[NodeId, BootId], ...]
    confirmed: bool
    has_bootstrapped_again: bool


@attrs.frozen
class ReleaseStrayWrites:
    """Tell the replicator to forward its quarantined writes, since the cluster already existed."""

    ring: PublishRing


@attrs.frozen
class ReportConflict:
    """Count a ring that conflicts with this node's ring, and log the conflict if it is new."""

    node: NodeId
    text: str
    is_new: bool


@attrs.frozen
class ReportInvalid:
    """Count and log a malformed message."""

    text: str


@attrs.frozen
class AnswerChange:
    """Answer the pending change request. `refused` is the reason for failure; empty on success."""

    refused: str
    epoch: int


RingEffect: TypeAlias = (
    SendToPeer
    | SaveVote
    | PlaceRing
    | ReportRing
    | PublishRing
    | ReleaseStrayWrites
    | ReportConflict
    | ReportInvalid
    | AnswerChange
)

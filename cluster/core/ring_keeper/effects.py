"""The output of the ring keeper's core. Its caller carries the effects out in their order."""

from collections.abc import Sequence
from typing import Any, TypeAlias

import attrs

from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.ring_keeper.ring_consensus import Answer, Question
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH
from cluster.core.values import BootId, NodeId


@attrs.frozen
class RingNews:
    """The ring of a node, as it tells its peers.

    Attributes:
        ring: the ring.
        founding: the boots of its founders; empty: unknown.
        driver: the node that has proposed the change under way; empty: unknown, or there is none.
        skipped_epoch: the first ring that the sender has skipped as a founder.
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
    """Send this to a peer at once, if it is reachable, in a frame that names `ring`.

    So the peer gets a ring that was decided here ahead of the first request that is routed by it.
    """

    node: NodeId
    ring: RingSpec | None
    message: RingNews | RingQuery | Question | Answer


@attrs.frozen
class SaveVote:
    """Have this `RingConsensus.vote_row` saved, and then call `RingAgreement.on_saved`."""

    row: Sequence[Any]


@attrs.frozen
class PlaceRing:
    """Compute the owners in a large ring in slices, and then call `RingMachine.on_placed`."""

    ring: RingSpec


@attrs.frozen
class ReportRing:
    """Tell the operator of a ring that this node has adopted."""

    view: RingView


@attrs.frozen
class PublishRing:
    """Have all other parts of this node work by this ring; `RingChanged` explains the fields."""

    view: RingView
    founding: tuple[tuple[NodeId, BootId], ...]
    confirmed: bool
    has_bootstrapped_again: bool


@attrs.frozen
class ReleaseStrayWrites:
    """Tell the replicator that this node has founded a cluster that existed already."""

    ring: PublishRing


@attrs.frozen
class ReportConflict:
    """Count a ring that contradicts that of this node, and tell the operator if that is new."""

    node: NodeId
    text: str
    is_new: bool


@attrs.frozen
class ReportInvalid:
    """Count and log a malformed message."""

    text: str


@attrs.frozen
class AnswerChange:
    """Answer the requester of the pending change. An empty `refused` means that it is decided."""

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

"""Messages to and from the ring keeper: ring announcements, votes and ring changes."""

from collections.abc import Sequence
from typing import Any

import attrs

from actors import Request
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring_keeper.change_driver import EndedChange


@attrs.frozen
class FrameObserved:
    """Tells the ring keeper which ring a peer is using, according to a frame header.

    It is sent if that ring differs from the local one. It is also sent when a peer reports the
    current ring after a change, so that the ring keeper stops querying that peer.
    """

    sender: str
    epoch: int
    digest: int


@attrs.frozen
class MemberMet:
    """A member has introduced itself. `epoch` is 0 if it has no ring.

    Attributes:
        entry: the member's description of itself.
        epoch: epoch of its ring.
        digest: digest of its ring.
        known_there: ids of all nodes known to that member.
        known_here: ids of all nodes known to this node.
    """

    entry: MemberEntry
    epoch: int
    digest: int
    known_there: frozenset[str] = frozenset()
    known_here: frozenset[str] = frozenset()


@attrs.frozen
class RingHeard:
    """A peer has sent its ring (not yet validated) and the boot ids of the cluster's founders."""

    sender: str
    view: list[Any]
    founding: list[tuple[str, int]] = attrs.field(factory=list)
    driver: str = ""
    """Id of the node that proposed the ring change in progress, as far as the peer knows."""
    skipped_epoch: int = 0
    """The first epoch that the peer skipped as a bootstrap node, or 0."""


@attrs.frozen
class RingAsked:
    """A peer asks for the ring."""

    sender: str


@attrs.frozen
class VoteHeard:
    """A peer asks for a vote on the next ring, or has voted."""

    sender: str
    boot: int
    message: RingPrepare | RingPromise | RingAccept | RingAccepted


@attrs.frozen
class RingChanged:
    """Announces the current ring, which is immutable, to every actor that routes by it."""

    view: RingView
    founding: tuple[tuple[str, int], ...] = attrs.field(default=(), eq=False)
    """The boots of the members at bootstrap, where known."""
    confirmed: bool = True
    """Whether this node has confirmed that none of its earlier boots used a later ring. While this
    is False, the node coordinates requests and accepts writes, but does not pull, and its replicas
    do not vote. The message is sent again when this changes."""
    has_bootstrapped_again: bool = False
    """Whether there is proof that this node bootstrapped a cluster that already existed. If so, the
    records that it stored meanwhile are forwarded to their owners (see `stray_writes`). The
    replicator is notified again when this changes."""


@attrs.frozen
class VoteCast:
    """Gives the replicator a `RingConsensus.vote_row`, to be saved with its ring and records.

    It is sent before the matching `RingChanged`, so no flush saves a ring with an outdated vote.
    """

    row: Sequence[Any]


@attrs.frozen
class TargetProgress:
    """A target member reports how many partitions it still lacks in this boot; 0 means synced."""

    epoch: int
    node_id: str
    boot: int
    unsynced: int
    waits_for_disk: bool = False
    """Whether the member has pulled all its partitions but not yet saved them to disk."""
    recovering: int = 0
    """How many of its current replicas cannot vote."""
    awaits_rows: bool = False
    """Whether the member waits for the rows of an ordered database."""


@attrs.frozen
class RingStatus:
    """The state of the ring keeper; `view` is None until the cluster is bootstrapped or joined."""

    view: RingView | None
    expected: int
    known: int
    conflict: str
    yields: bool = True
    """If there is a conflict, whether this node must give up its ring."""
    confirmed: bool = True
    """Whether no earlier boot can have used a later ring; see `RingChanged`."""
    unsynced: dict[str, int] = attrs.field(factory=dict)
    """During a ring change, how many partitions each target member lacks; -1 until it reports."""
    driver: str = ""
    """Id of the change driver; empty if no change is under way or the driver is unknown."""
    waits_for: tuple[str, ...] = ()
    """Ids of unreachable nodes that must come back before the change can end."""
    obstacle: str = ""
    """Why there is no ring yet, and what to do. Empty if a ring exists or the cause is unknown."""
    waits_for_disks: tuple[str, ...] = ()
    """Ids of target members that must save their replicas to disk before the change can end."""
    stalled_s: float = 0.0
    """During a ring change, the time since any member last reported progress."""
    waits_for_rows: tuple[str, ...] = ()
    """Ids of target members that wait for the rows of an ordered database."""
    ended: EndedChange | None = None


@attrs.frozen
class GetRing(Request[RingStatus]):
    """Asks `ring_keeper` for its status."""


@attrs.frozen
class ChangeAnswer:
    """The answer to a request for a ring change."""

    refused: str
    """Why the request was refused or timed out; empty if the change was decided."""

    epoch: int
    """Epoch of the answering node's current ring, or 0 if it has none."""


@attrs.frozen
class ChangeRing(Request[ChangeAnswer]):
    """Asks `ring_keeper` to start a ring change to the `target` members."""

    epoch: int
    """Epoch of the stable ring on which the plan is based. Any other ring causes a refusal."""
    target: tuple[RingMember, ...]
    """All ring members after the change."""
    removed: tuple[str, ...] = ()
    """Members to treat as dead. The change does not wait for their replicas."""
    loss: bool = False
    """Whether to accept the loss of records that only the removed members hold."""


@attrs.frozen
class CancelChange(Request[ChangeAnswer]):
    """Asks `ring_keeper` to cancel the ring change under way and keep the previous members."""

    epoch: int = 0
    """Epoch of the change to cancel, or 0 for any change. A different epoch causes a refusal."""
    reason: str = ""


@attrs.frozen
class ReturnToRing(Request[ChangeAnswer]):
    """Asks `ring_keeper` to let this void node replace its placeholder in the ring."""


@attrs.frozen
class WaitRingHeard(Request[None]):
    """Asks `ring_keeper` to answer once this node can exit without losing a ring decision.

    It answers immediately unless this node has left the ring. In that case it waits until a
    majority of the ring members have the new ring, because this node may hold the only copy.
    """

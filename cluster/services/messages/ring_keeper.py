"""Messages to and from the ring keeper: the ring, votes on it and changes of it."""

from collections.abc import Sequence
from typing import Any

import attrs

from actors import Request
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.ring.messages import RingAccept, RingAccepted, RingPrepare, RingPromise
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember


@attrs.frozen
class FrameObserved:
    """Tells the ring keeper which ring a frame named: another one, or one that was decided."""

    sender: str
    epoch: int
    digest: int


@attrs.frozen
class MemberMet:
    """A member introduced itself, with the ring that it knows (epoch 0: none).

    Attributes:
        entry: the member's description of itself.
        epoch: epoch of its ring.
        digest: digest of its ring.
        known_there: ids of all nodes that it knows.
        known_here: ids of all nodes that this one knows.
    """

    entry: MemberEntry
    epoch: int
    digest: int
    known_there: frozenset[str] = frozenset()
    known_here: frozenset[str] = frozenset()


@attrs.frozen
class RingHeard:
    """A peer sent its ring, not yet checked, and the boots of its members at bootstrap."""

    sender: str
    view: list[Any]
    founding: list[tuple[str, int]] = attrs.field(factory=list)
    driver: str = ""
    """Id of the node that has proposed the ring change under way, as far as the peer knows."""
    skipped_epoch: int = 0
    """The first ring that the peer has skipped as a founder; 0: none."""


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
    """A new ring is current. It is immutable, and published to every actor that routes by it."""

    view: RingView
    founding: tuple[tuple[str, int], ...] = attrs.field(default=(), eq=False)
    """The boots of its members at bootstrap, as far as they are known."""
    confirmed: bool = True
    """Whether it is certain that this node did not work by a later ring in an earlier boot. Until
    it is, the node coordinates and takes writes, but pulls nothing, and its replicas do not vote.
    The message is sent again when this changes."""
    has_bootstrapped_again: bool = False
    """Whether it is proven that this node has bootstrapped a cluster that already existed, so that
    the records of that time are stray writes. The replicator is told again when this changes."""


@attrs.frozen
class VoteCast:
    """Gives the replicator a `RingConsensus.vote_row`, to be saved with its ring and records.

    It precedes the `RingChanged` of its ring, so no flush has a ring with the vote of an older one.
    """

    row: Sequence[Any]


@attrs.frozen
class TargetProgress:
    """A target member reports how many partitions it lacks, in this boot; 0: it is synced."""

    epoch: int
    node_id: str
    boot: int
    unsynced: int
    waits_for_disk: bool = False
    """Whether it has all of them, but not on its disk."""


@attrs.frozen
class RingStatus:
    """The state of the ring keeper; `view` is None until the cluster is bootstrapped or joined."""

    view: RingView | None
    expected: int
    known: int
    conflict: str
    yields: bool = True
    """Whether this node has to give up its ring in the conflict, if there is one."""
    confirmed: bool = True
    """Whether it is certain that no earlier boot worked by a later ring; see `RingChanged`."""
    unsynced: dict[str, int] = attrs.field(factory=dict)
    """During a ring change: partitions that each target member still lacks; -1 if it has not
    reported."""
    driver: str = ""
    """Id of the change driver; empty if no change is under way or the driver is unknown."""
    waits_for: tuple[str, ...] = ()
    """Ids of unreachable nodes that must come back before the change can end."""
    obstacle: str = ""
    """Why there will be no ring without an operator's help, and what to do. Empty if there is a
    ring, or if this node knows no such reason."""
    waits_for_disks: tuple[str, ...] = ()
    """Ids of target members whose disks have to take their replicas before the change can end."""


@attrs.frozen
class GetRing(Request[RingStatus]):
    """Asks `ring_keeper` for its status."""


@attrs.frozen
class ChangeAnswer:
    """The answer to a request for a ring change."""

    refused: str
    """Why nothing has changed; empty: the change is decided."""

    epoch: int
    """Epoch of the current ring at the node that answered; 0: it has none."""


@attrs.frozen
class ChangeRing(Request[ChangeAnswer]):
    """Asks `ring_keeper` to make these members the ring members."""

    epoch: int
    """Epoch of the stable ring for which this was planned; with any other ring, it is refused."""
    target: tuple[RingMember, ...]
    """All ring members after the change."""
    removed: tuple[str, ...] = ()
    """Members that count as dead; the change does not wait for their replicas."""
    loss: bool = False
    """Whether to accept the loss of records that only the removed members hold."""


@attrs.frozen
class CancelChange(Request[ChangeAnswer]):
    """Asks `ring_keeper` to cancel the ring change under way and keep the previous members."""

    epoch: int = 0
    """Epoch of the change that is meant; with any other ring, it is refused. 0: any change."""


@attrs.frozen
class ReturnToRing(Request[ChangeAnswer]):
    """Asks `ring_keeper` to give this node, which is void, the place of its placeholder."""


@attrs.frozen
class WaitRingHeard(Request[None]):
    """Asks `ring_keeper` whether this node may exit: no ring decision may be lost with it.

    It answers at once unless this node has left the ring. Then it answers once a majority of the
    ring members know that, since this node may be the only one that does.
    """

"""Messages between the rebalancer and the replicator while replicas are pulled."""

import attrs

from actors import Ref
from cluster.core.messages.transfer import TransferReply
from cluster.core.rebalancer.wanted import Pulled
from cluster.core.ring.ring import RingView


@attrs.frozen
class SubscribeToPulls:
    """Asks the replicator which partitions to pull; it sends `PullPartitions`, now and later."""

    to: "Ref[PullPartitions]"


@attrs.frozen
class PullPartitions:
    """Lists the local replicas that are recovering or not synced; all others are complete.

    Attributes:
        view: the current ring.
        partitions: partitions to recover.
        moves: partitions to pull for the target ring.
        held: those of `moves` whose records are mostly here already.
        attempt: rises when replicas were discarded, so that earlier pulls no longer count.
        is_returning: whether this node was void, so that one voting owner may be enough.
    """

    view: RingView
    partitions: tuple[int, ...]
    moves: tuple[int, ...] = ()
    held: tuple[int, ...] = ()
    attempt: int = 0
    is_returning: bool = False


@attrs.frozen
class TransferHeard:
    """A peer answered with a page of records."""

    sender: str
    reply: TransferReply


@attrs.frozen
class MergePage:
    """Asks the replicator to merge a page of another owner; `PageMerged` answers.

    Attributes:
        reply_to: the actor that gets the answer.
        token: identifies the request; chosen by the sender.
        node_id: the other owner.
        page: its answer.
        partitions: partitions whose digests are wanted after the merge.
        epoch: epoch of the ring in which the page was requested.
    """

    reply_to: "Ref[PageMerged]"
    token: int
    node_id: str
    page: TransferReply
    partitions: list[int]
    epoch: int


@attrs.frozen
class LookUpRoots:
    """Asks for digests of local replicas; `RootsFound` answers, maybe not for all."""

    reply_to: "Ref[RootsFound]"
    partitions: tuple[int, ...]


@attrs.frozen
class RootsFound:
    """Digests of the local replicas of some partitions, at this epoch."""

    epoch: int
    roots: tuple[tuple[int, int], ...]
    sums: tuple[tuple[int, bytes], ...]


@attrs.frozen
class PageMerged:
    """Reports whether a page was merged.

    Attributes:
        token: the token of `MergePage`.
        reason: why the page was not merged; empty: it was.
        roots: partitions with the digests of their local replicas.
        sums: partitions with the digests of the sixteenths of their local replicas.
        client_load: the `ClientLoad.level` of this node.
    """

    token: int
    reason: str
    roots: tuple[tuple[int, int], ...] = ()
    sums: tuple[tuple[int, bytes], ...] = ()
    client_load: int = 0


@attrs.frozen
class PartitionsPulled:
    """Reports completely pulled partitions to the replicator; it answers `PartitionsJudged`."""

    reply_to: "Ref[PartitionsJudged]"
    pulled: tuple[Pulled, ...]
    epoch: int
    attempt: int = 0


@attrs.frozen
class PartitionsJudged:
    """The verdict on partitions that were pulled; see `PullVerdict`."""

    whole: tuple[int, ...]
    lost: tuple[int, ...]
    boots: tuple[tuple[str, int], ...]
    put_off: tuple[int, ...] = ()

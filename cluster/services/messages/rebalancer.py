"""Messages that the rebalancer and the replicator exchange to pull replicas."""

import attrs

from actors import Ref
from cluster.core.messages.transfer import TransferReply
from cluster.core.rebalancer.wanted import Pulled
from cluster.core.ring.ring import RingView


@attrs.frozen
class SubscribeToPulls:
    """Asks the replicator to send `PullPartitions` now and whenever there is an update."""

    to: "Ref[PullPartitions]"


@attrs.frozen
class PullPartitions:
    """Lists the local replicas that are recovering or not synced; all others are complete.

    Attributes:
        view: the current ring.
        partitions: partitions to recover.
        moves: partitions to pull for the target ring.
        held: the partitions in either list for which this node already has most of the records.
        attempt: incremented when replicas are discarded, which invalidates earlier pulls.
        is_returning: whether this node was void. If so, pulling from one voting owner may suffice.
    """

    view: RingView
    partitions: tuple[int, ...]
    moves: tuple[int, ...] = ()
    held: tuple[int, ...] = ()
    attempt: int = 0
    is_returning: bool = False

    @property
    def kept(self) -> frozenset[int]:
        """The moves for which this node already has a replica, which it only has to check."""
        return frozenset(self.moves).intersection(self.held)


@attrs.frozen
class TransferHeard:
    """A peer answered with a page of records."""

    sender: str
    reply: TransferReply


@attrs.frozen
class MergePage:
    """Asks the replicator to merge a page from another owner. It replies with `PageMerged`.

    Attributes:
        reply_to: the actor that gets the answer.
        token: identifies the request; chosen by the sender.
        node_id: the other owner.
        page: that owner's reply.
        partitions: partitions whose digests to return after the merge.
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
    """Asks the replicator for local digests. The `RootsFound` reply may omit some partitions."""

    reply_to: "Ref[RootsFound]"
    partitions: tuple[int, ...]


@attrs.frozen
class RootsFound:
    """Digests of local replicas at this epoch. `PageMerged` describes the fields."""

    epoch: int
    roots: tuple[tuple[int, int], ...]
    sums: tuple[tuple[int, bytes], ...]


@attrs.frozen
class PageMerged:
    """Reports whether a page was merged.

    Attributes:
        token: the token of `MergePage`.
        reason: why the page was not merged; empty on success.
        roots: pairs of a partition and the root digest of its local replica.
        sums: pairs of a partition and the digests of its 16 subranges.
        client_load: the `ClientLoad.level` of this node.
    """

    token: int
    reason: str
    roots: tuple[tuple[int, int], ...] = ()
    sums: tuple[tuple[int, bytes], ...] = ()
    client_load: int = 0


@attrs.frozen
class PartitionsPulled:
    """Reports fully pulled partitions to the replicator. It replies with `PartitionsJudged`."""

    reply_to: "Ref[PartitionsJudged]"
    pulled: tuple[Pulled, ...]
    epoch: int
    attempt: int = 0


@attrs.frozen
class PartitionsJudged:
    """The replicator's verdict on pulled partitions. `PullVerdict` describes the fields."""

    whole: tuple[int, ...]
    lost: tuple[int, ...]
    boots: tuple[tuple[str, int], ...]
    put_off: tuple[int, ...] = ()

"""Sends records to peers on behalf of other actors, and reports writes that need repair.

`Deliver` requests a delivery, and `Delivered` reports its outcome. The hint queue and anti-entropy
are told which owners missed writes. Anti-entropy is also told about writes with unknown outcomes.
"""

from collections.abc import Sequence
from typing import Final, Never

from actors import Context, Ref, TraceLog
from actors.tracing import Kind
from cluster.core.evidence import Reason
from cluster.core.messages.operations import NOT_REFUSED
from cluster.core.replicator.common.output import Effects
from cluster.core.replicator.common.request import PendingRequest
from cluster.core.replicator.requests.push import Pusher
from cluster.core.types import NodeId, partition_of, partition_shift
from cluster.services.decisions import decision_outcome
from cluster.services.hops import begin_delivery, name_of, write_ids
from cluster.services.messages.replicator import Deliver, Delivered, Missed, UncertainWrites
from cluster.services.node_context import NodeContext
from cluster.services.subscriptions import FollowedPeers
from cluster.services.vocabulary import Decision


def record_missed(
    node: NodeContext, ctx: Context[Never], output: Effects, peers: FollowedPeers
) -> None:
    """Add the owners that missed a write to that write's trace."""
    has_hints = node.refs.hint_queue is not None
    what = Decision.HINT_REQUESTED if has_hints else Decision.WRITE_ABANDONED
    for owner, missed in output.missed.items():
        reason = Reason.UNACKNOWLEDGED if owner in peers.up else Reason.UNREACHABLE
        outcome = decision_outcome([owner], why=reason.given())
        for chain in missed.chains:
            node.trace.add(
                Kind.DECISION.value, ctx.path, what.code, chain=chain, cause=chain, outcome=outcome
            )


class Pushes:
    """Tracks deliveries in progress, and reports to the hint queue and anti-entropy."""

    def __init__(
        self,
        pusher: Pusher,
        trace: TraceLog,
        *,
        partitions: int,
        hint_queue: Ref[Missed] | None,
        anti_entropy: Ref[Missed | UncertainWrites] | None,
    ) -> None:
        """Initialize with no deliveries in progress.

        Args:
            pusher: sends the records.
            trace: the node's trace, which also generates delivery ids.
            partitions: number of partitions in the ring.
            hint_queue: receives `Missed`; None if hints are disabled.
            anti_entropy: receives `Missed` and `UncertainWrites`; None if it is disabled.
        """
        self._pusher: Final = pusher
        self._trace: Final = trace
        self._shift: Final = partition_shift(partitions)
        self._hint_queue: Final = hint_queue
        self._anti_entropy: Final = anti_entropy
        self._under_way: dict[int, Deliver] = {}
        self.unreported: dict[str, dict[NodeId, dict[int, None]]] = {}
        """Partitions with missed writes that could not be reported because a mailbox was full. They
        are keyed by the receiving actor's path, and then by the node that missed the writes."""

    def deliver(self, ctx: Context[Never], delivery: Deliver) -> None:
        """Start sending the requested records to a peer."""
        delivery_id = self._trace.new_id()
        if self._trace.hops:
            begin_delivery(self._trace.hops, ctx.path, delivery_id, delivery)
        self._under_way[delivery_id] = delivery
        self._pusher.deliver(
            delivery_id,
            delivery.node_id,
            delivery.keys,
            delivery.records,
            delivery.origin,
            ctx.now() + delivery.timeout_s,
            delivery.ring,
        )

    def tell(self, output: Effects) -> None:
        """Report finished deliveries, missed writes, and writes with unknown outcomes."""
        for done in output.delivered:
            self._tell_end(done)
        if self._hint_queue is not None:
            self._tell_missed(self._hint_queue, output)
        if self._anti_entropy is not None:
            self._tell_missed(self._anti_entropy, output)
            if output.doubtful:
                partitions = dict.fromkeys(self._partitions(output.doubtful))
                self._anti_entropy.tell_control(UncertainWrites(tuple(partitions)))

    def _tell_end(self, done: PendingRequest) -> None:
        """Send a delivery's outcome to its requester. Only the first failure is included."""
        delivery = self._under_way.pop(done.request_id)
        failure = next(iter(done.failures.values())) if done.failures else None
        if self._trace.hops:
            self._trace.hops.carry(done.request_id, name_of(delivery), delivery.node_id)
        delivery.reply_to.tell(
            Delivered(
                token=delivery.token,
                ok=failure is None,
                took_s=done.took_s,
                keys=len(done.keys),
                bytes=done.size_bytes,
                reason="" if failure is None else failure.message,
                code=NOT_REFUSED if failure is None else failure.code,
            )
        )

    def _tell_missed(self, actor: Ref[Missed], output: Effects) -> None:
        """Report missed writes to `actor`. If its mailbox is full, keep the partitions to retry."""
        unreported = self.unreported.pop(actor.path, {})
        for node, missed in output.missed.items():
            partitions = unreported.pop(node, {})  # left over from earlier reports
            report = Missed(node, missed.keys, missed.records, tuple(partitions))
            if hops := self._trace.hops:
                for subject in (*missed.chains, *write_ids(missed.records)):
                    hops.carry(subject, f"{node} lacks the write")
            if not actor.tell(report):
                partitions.update(dict.fromkeys(self._partitions(missed.keys)))
                unreported[node] = partitions
        # Retry the earlier reports for nodes that have no new missed writes.
        for node in [each for each in unreported if each not in output.missed]:
            report = Missed(node, keys=[], records=[], partitions=tuple(unreported[node]))
            if actor.tell(report):
                del unreported[node]
        if unreported:
            self.unreported[actor.path] = unreported

    def _partitions(self, keys: Sequence[bytes]) -> list[int]:
        return [partition_of(key, self._shift) for key in keys]

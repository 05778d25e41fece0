"""The pusher, which sends existing records to one peer in the background.

Hint replay and anti-entropy use it for records that a peer lacks. A delivery is a write round to
that peer alone, which is resent until the peer acknowledges it or the deadline passes. If the peer
has a newer record, it keeps that record, and the delivery still succeeds.

`write_to_majority` sends records to all their owners instead, for `recovery.stray_writes`.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.owners.routes import Routes
from cluster.core.progress import transfer_time_s
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.common.request import (
    DELIVER,
    UPKEEP,
    PendingRequest,
    RequestPart,
    RequestStage,
)
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.common.sizes import pieces, size_of
from cluster.core.replicator.own_replicas import OwnReplicas
from cluster.core.replicator.replication.follow_ups import PushRecords
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.types import Level, NodeId


class Pusher:
    """Runs the background deliveries of one node."""

    def __init__(
        self,
        settings: Settings,
        time: BatchTime,
        routes: Routes,
        replicas: OwnReplicas,
        output: Output,
        writes: WriteCoordinator,
    ) -> None:
        self._settings: Final = settings
        self._time: Final = time
        self._routes: Final = routes
        self._replicas: Final = replicas
        self._output: Final = output
        self._writes: Final = writes

    def deliver(
        self,
        delivery_id: int,
        node: NodeId,
        keys: Sequence[bytes],
        records: Sequence[bytes] | None,
        origin: Origin,
        deadline: float,
        ring: int | None = None,
    ) -> None:
        """Start a delivery. Its result appears in `Effects.delivered`, under the same id.

        It succeeds once the peer has acknowledged every record. It fails if the deadline passes, or
        if the peer is unreachable, stays full, rejects the records, or may no longer own the keys.

        Args:
            delivery_id: an id that is unique among the deliveries in progress.
            node: the receiver.
            keys: at most about as many keys as a client request may contain.
            records: one record per key, or None to send the local records and skip absent keys.
            origin: the reason for sending the records.
            deadline: seconds on the node's clock. The transfer time of large records is added.
            ring: the digest of the ring in which the receiver owns the keys, or None for any ring.
        """
        request = PendingRequest(
            op=DELIVER,
            session_id=0,  # an internal request
            request_id=delivery_id,
            level=Level.ONE,
            deadline=deadline,
            started=self._time.now,
            keys=list(keys),
            stage=RequestStage.DELIVERING,
        )
        view = self._routes.view
        if ring is not None and (view is None or view.digest != ring):
            self._fail(request, f"the ring has changed: compute again what {node} owns")
            return
        replicas = self._replicas.table.peek_many(keys) if records is None else records
        held = [
            (key, replica)
            for key, replica in zip(keys, replicas, strict=True)
            if replica is not None
        ]
        request.keys = [key for key, _ in held]
        if not held:
            self.report(request)
        elif self._routes.is_reachable(node):
            self._start(request, node, [record for _, record in held], origin)
        else:
            self._fail(request, f"{node} cannot be reached: deliver again later")

    def write_to_majority(
        self, keys: list[bytes], records: Sequence[bytes], deadline: float
    ) -> PendingRequest:
        """Queue existing records for their owners. The next `flush` sends them.

        The reachable owners get the records even if they are not a majority.

        Returns:
            The request. Once it is `DONE`, a majority has each key that is not in its `failures`.
        """
        request = PendingRequest(
            op=UPKEEP,
            session_id=0,  # an internal request
            request_id=0,
            level=Level.QUORUM,
            deadline=deadline,
            started=self._time.now,
            keys=keys,
            stage=RequestStage.MAINTAINING,
        )
        by_index = dict(enumerate(records))
        self._writes.submit_some(request, by_index, WriteKind.COPY, Origin.REPAIR, may_mix=False)
        assert request.open_parts > 0, "existing records are sent, however few owners are reached"
        return request

    def report(self, request: PendingRequest) -> None:
        """Report a delivery that has ended."""
        request.stage = RequestStage.DONE
        request.took_s = self._time.now - request.started
        self._output.effects.delivered.append(request)

    def _fail(self, request: PendingRequest, text: str) -> None:
        """Fail a delivery that cannot start."""
        request.fail(range(len(request.keys)), FailureCode.UNAVAILABLE, text)
        self.report(request)

    def _start(
        self, request: PendingRequest, node: NodeId, records: Sequence[bytes], origin: Origin
    ) -> None:
        """Send a delivery's records, split into pieces that each fit into one round."""
        keys = request.keys
        request.size_bytes = size_of(keys, records)
        # Purging relies on `timeout_max_s` being the maximum lifetime of a message.
        request.deadline = min(
            request.deadline + transfer_time_s(request.size_bytes),
            self._time.now + self._settings.timeout_max_s,
        )
        runs = pieces(range(len(keys)), keys, records, self._settings.round_bytes_max)
        request.open_parts = len(runs)
        for some, _ in runs:
            push = PushRecords(
                (node,),
                [keys[index] for index in some],
                [records[index] for index in some],
                request.deadline,
                need=1,
                origin=origin,
                parts=[RequestPart(request, start=0, indices=some)],
            )
            self._writes.push(push)

"""The pusher: sends existing records to one peer in the background.

Hints, comparisons of replicas and reads find that a peer lacks records, and leave the delivery to
this module. It uses a write round to that peer alone, which is resent until the peer has
acked or the deadline has passed. If the peer holds a newer record, that one stays, and the delivery
counts as acked.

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
    """Background deliveries of one node."""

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
        """Begin a delivery; it ends as one of `Effects.delivered`, with its id as `request_id`.

        It succeeds once the peer has acked all of it. It fails if the deadline passes, if the peer
        cannot be reached, or if the peer may no longer own the keys.

        Args:
            delivery_id: unique among the deliveries under way.
            node: the receiver.
            keys: about as many as a request of a client may name.
            records: one for each key; None: the records in the local table, without keys that it
                does not hold.
            origin: why the records are sent.
            deadline: seconds on the node's clock; the time to transfer large records is added.
            ring: digest of the ring by which the receiver owns the keys; None: any ring will do.
        """
        request = PendingRequest(
            op=DELIVER,
            session_id=0,  # no client has sent it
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
        """Begin to write existing records to their owners; the next `flush` sends them.

        The owners within reach get them even if these are no majority.

        Returns:
            The request. Once it is `DONE`, a majority has each key that is not in its `failures`.
        """
        request = PendingRequest(
            op=UPKEEP,
            session_id=0,  # no client has sent it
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
        """End a delivery that cannot begin."""
        request.fail(range(len(request.keys)), FailureCode.UNAVAILABLE, text)
        self.report(request)

    def _start(
        self, request: PendingRequest, node: NodeId, records: Sequence[bytes], origin: Origin
    ) -> None:
        """Write the records of a request in pieces that fit into one round each."""
        keys = request.keys
        request.size_bytes = size_of(keys, records)
        # Purging relies on `timeout_max_s` as the longest life of a message.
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

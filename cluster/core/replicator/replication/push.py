"""The pusher: sends existing records to one peer in the background.

Hints, comparisons of copies and reads find that a peer lacks records, and leave the delivery to
this module. It uses a write round to that peer alone, which is resent until the peer has
acked or the deadline has passed. If the peer holds a newer record, that one stays, and the delivery
counts as acked.
"""

from collections.abc import Sequence
from typing import Final

from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.replicator.replication.context import CoordinatorContext, pieces, size_of
from cluster.core.replicator.replication.request import DELIVER, PendingRequest, RequestPart
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.values import Level, NodeId


class Pusher:
    """Background deliveries of one node."""

    def __init__(self, context: CoordinatorContext, writes: WriteCoordinator) -> None:
        self._context: Final = context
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
            deadline: seconds on the node's clock.
            ring: digest of the ring by which the receiver owns the keys; None: any ring will do.
        """
        context = self._context
        if ring is not None and (context.routes.view is None or context.routes.view.digest != ring):
            request = PendingRequest(
                DELIVER, 0, delivery_id, Level.ONE, deadline, context.now, list(keys)
            )
            text = f"the ring has changed: compute again what {node} owns"
            request.fail(range(len(keys)), FailureCode.UNAVAILABLE, text)
            context.delivered(request)
            return
        copies = context.table.get_many(keys) if records is None else records
        held = [(key, copy) for key, copy in zip(keys, copies, strict=True) if copy is not None]
        request = PendingRequest(
            DELIVER, 0, delivery_id, Level.ONE, deadline, context.now, [k for k, _ in held]
        )
        if held and not context.routes.is_reachable(node):
            text = f"{node} cannot be reached: deliver again later"
            request.fail(range(len(held)), FailureCode.UNAVAILABLE, text)
        elif held:
            self._start(request, node, [record for _, record in held], origin)
        if not request.open_parts:
            context.delivered(request)

    def _start(
        self, request: PendingRequest, node: NodeId, records: Sequence[bytes], origin: Origin
    ) -> None:
        """Write the records of a request in pieces that fit into one round each."""
        keys = request.keys
        request.size_bytes = size_of(keys, records)
        runs = pieces(range(len(keys)), keys, records, self._context.settings.round_bytes_max)
        request.open_parts = len(runs)
        for some, _ in runs:
            self._writes.push(
                (node,),
                [keys[index] for index in some],
                [records[index] for index in some],
                request.deadline,
                need=1,
                origin=origin,
                parts=[RequestPart(request, 0, some)],
            )

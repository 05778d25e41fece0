"""Handles client frames, either as the coordinator or as an owner on the direct path."""

from collections.abc import Callable
from typing import Final, Never

from actors import Context, TraceLog
from cluster.core.messages.operations import (
    AboutRequests,
    ClientRequest,
    DirectMissed,
    DirectRead,
    DirectWrite,
    Poll,
    ReplicaReadReply,
    chain_of,
)
from cluster.core.replicator.dispatch import Dispatcher
from cluster.services.hops import work_on_missed
from cluster.services.key_events import trace_direct
from cluster.services.messages.replicator import (
    ClientBatch,
    ClientGone,
)
from cluster.services.replicator.destinations import PeerLinks, ReplyRoutes
from cluster.services.replicator.held_replies import HeldReplies
from cluster.services.replicator.messaging.outbox import outcome_of
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.request_spans import RequestSpans


class ClientFrames:
    """Passes client requests to the core, and records where to send the replies."""

    def __init__(
        self,
        dispatcher: Dispatcher,
        links: PeerLinks,
        reply_routes: ReplyRoutes,
        metrics: ReplicatorMetrics,
        spans: RequestSpans | None,
        held: HeldReplies | None,
        trace: TraceLog,
    ) -> None:
        self._dispatcher: Final = dispatcher
        self._direct: Final = dispatcher.direct
        self._coordinator: Final = dispatcher.coordinator
        self._time: Final = dispatcher.coordinator.time
        self._output: Final = dispatcher.coordinator.output
        self._links: Final = links
        self._reply_routes: Final = reply_routes
        self._metrics: Final = metrics
        self._spans: Final = spans
        self._held: Final = held
        self._trace: Final = trace

    def serve(
        self, ctx: Context[Never], batch: ClientBatch, before_change: Callable[[], None]
    ) -> None:
        """Serve a frame's direct requests immediately, and then submit the others together.

        A direct request involves only this node's replica, because the client collects the quorum
        itself. `before_change` is called before the first request that is not a direct read.
        """
        session_id = batch.session_id
        if not self._reply_routes.heard(session_id, batch.connection, batch.reply_to):
            return  # the connection is closed or replaced, so no reply could be delivered
        is_clock_sure = self._dispatcher.hear_client(batch.header.clock)
        # Without a trusted clock, direct requests are refused as if they were for another ring.
        same_ring = is_clock_sure and batch.header.digest == self._links.ring.header.digest
        to_coordinate: list[ClientRequest | AboutRequests] = []
        unanswered = 0
        has_only_read = True
        for request in batch.requests:
            if type(request) is not DirectRead and has_only_read:
                has_only_read = False
                before_change()
            if isinstance(request, (DirectRead, DirectWrite)):
                if not self._serve_direct(ctx, session_id, request, same_ring=same_ring):
                    unanswered += 1
            elif isinstance(request, DirectMissed):
                records = self._direct.report_missed(request, same_ring=same_ring)
                work_on_missed(self._trace.hops, ctx.path, records)
            elif isinstance(request, Poll):
                self._output.answer(session_id, self._direct.poll(request, same_ring=same_ring))
            else:
                to_coordinate.append(request)
        if self._spans is not None:
            self._spans.received(session_id, to_coordinate, self._time.now)
        if to_coordinate:
            unanswered += self._submit(ctx, batch, to_coordinate)
        if unanswered:
            batch.on_unanswered(unanswered)  # tell the session how many replies will not come

    def _serve_direct(
        self,
        ctx: Context[Never],
        session_id: int,
        request: DirectRead | DirectWrite,
        *,
        same_ring: bool,
    ) -> bool:
        """Answer a direct request. Return False, without answering, if its deadline has passed."""
        reply = self._direct.serve(session_id, request, same_ring=same_ring)
        chain = chain_of(session_id, request.request_id)
        name = type(request).__name__
        # For requests, the trace field `bytes` holds the number of keys.
        ctx.note(name, chain=chain, cause=chain, outcome=outcome_of(reply), bytes=len(request.keys))
        if self._trace.keys:
            trace_direct(self._trace.keys, chain, request, reply, self._time.wall_ms)
        if reply is None:
            return False
        if isinstance(reply, ReplicaReadReply):
            self._metrics.read(reply.records, self._time.wall_ms)
        if self._held is None or not self._held.hold_direct(session_id, request, reply):
            self._output.answer(session_id, reply)
        return True

    def _submit(
        self, ctx: Context[Never], batch: ClientBatch, requests: list[ClientRequest | AboutRequests]
    ) -> int:
        """Submit requests to the coordinator. Return how many will get no reply of their own."""
        session_id = batch.session_id
        # Each request's trace starts here, with its chain as the trace id.
        chains = [
            chain_of(session_id, request.request_id)
            for request in requests
            if not isinstance(request, AboutRequests)
        ]
        ctx.notes("ClientRequest", chains, message_id=None, cause=ctx.message_id)
        return self._coordinator.submit(
            session_id, requests, wants_early=batch.wants_early, is_ordered=batch.is_ordered
        )

    def on_gone(self, message: ClientGone) -> None:
        """Handle a closed connection, unless its client has already reconnected."""
        if self._reply_routes.gone(message.session_id, message.connection):
            self._coordinator.client_gone(message.session_id)
            if self._spans is not None:
                self._spans.client_gone(message.session_id, self._time.now)

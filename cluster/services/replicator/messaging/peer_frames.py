"""Handles frames from peers, and notifications that peers are up or down."""

from typing import Final

from actors import Context
from cluster.core.messages.operations import (
    DirectMissed,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
)
from cluster.core.messages.paxos import (
    RegisterAccepted,
    RegisterPromise,
)
from cluster.core.messages.popularity import PopularKeys
from cluster.core.messages.transfer import RelayedRead, RelayedReply, TransferReply
from cluster.core.replicator.common.output import NodeRequest
from cluster.core.replicator.dispatch import Dispatcher
from cluster.services.hops import work_on_missed
from cluster.services.key_events import trace_delivery
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.rebalancer import TransferHeard
from cluster.services.messages.replicator import (
    PeerBatch,
    RecoveryMessage,
    RelayedMessage,
    RepairMessage,
)
from cluster.services.messages.ring_keeper import FrameObserved
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.digest_answers import DigestAnswers, DigestTimer
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox, outcome_of
from cluster.services.replicator.messaging.popularity_reports import PopularityReports
from cluster.services.replicator.messaging.readiness import Readiness
from cluster.services.replicator.replica_recovery import RecoveryTimer, ReplicaRecovery
from cluster.services.replicator.request_spans import RequestSpans
from cluster.wire.client_messages import FrameHeader

_REPLIES: Final = (ReplicaWriteReply, ReplicaReadReply, RegisterPromise, RegisterAccepted)


class PeerFrames:
    """Dispatches each message from a peer, and queues the answer."""

    def __init__(
        self,
        node: NodeContext,
        dispatcher: Dispatcher,
        *,
        links: PeerLinks,
        outbox: ReplicatorOutbox,
        digests: DigestAnswers,
        recovering: ReplicaRecovery,
        readiness: Readiness,
        popular: PopularityReports,
        spans: RequestSpans | None,
    ) -> None:
        self._node: Final = node
        self._dispatcher: Final = dispatcher
        self._coordinator: Final = dispatcher.coordinator
        self._load: Final = dispatcher.coordinator.time.load
        self._links: Final = links
        self._outbox: Final = outbox
        self._digests: Final = digests
        self._recovering: Final = recovering
        self._readiness: Final = readiness
        self._popular: Final = popular
        self._spans: Final = spans

    def serve(self, ctx: Context[DigestTimer | RecoveryTimer], batch: PeerBatch) -> None:
        """Process the boot, clock reading and ring in a frame's header, and then its messages."""
        dispatcher = self._dispatcher
        sender = batch.sender
        header = batch.header
        own_digest = self._links.ring.header.digest
        same_ring = header.digest == own_digest
        does_count = dispatcher.hear(sender, batch.boot, header.clock, same_ring)
        if not same_ring and dispatcher.note_other_ring(sender, header.digest, own_digest):
            # The ring keeper finds out which of the two nodes is behind.
            observed = FrameObserved(sender, header.epoch, header.digest)
            self._node.refs.ring_keeper.tell(observed)
        if not does_count:
            return  # the sender is fenced, and may have writes that the other owners lack
        for message in batch.messages:
            if isinstance(message, _REPLIES):
                ctx.note(type(message).__name__, cause=message.round_id, outcome=sender)
                self._coordinator.on_reply(sender, message)
            elif isinstance(message, NodeRequest):
                self._serve_round(ctx, sender, message, same_ring=same_ring)
            elif isinstance(message, RepairMessage):
                self._serve_repair(ctx, batch, message, same_ring=same_ring)
            elif isinstance(message, RecoveryMessage):
                for answer in self._recovering.on_peer(ctx, batch, message, same_ring=same_ring):
                    self._links.answer(sender, answer)
            elif isinstance(message, PopularKeys):
                self._popular.take(message)
            else:
                self._take_relayed(ctx, sender, message)

    def _serve_round(
        self,
        ctx: Context[DigestTimer | RecoveryTimer],
        sender: str,
        request: NodeRequest,
        *,
        same_ring: bool,
    ) -> None:
        """Serve and trace a read, write, prepare or accept from another coordinator."""
        began = ctx.now() if self._load.is_measured else None
        answer = self._dispatcher.serve(sender, request, same_ring=same_ring)
        if answer is not None:
            self._outbox.answer_peer(sender, request, answer)
        outcome = outcome_of(answer)
        name = type(request).__name__
        keys = len(request.keys)  # traced in the field `bytes`
        ctx.notes(name, request.chains, cause=request.round_id, outcome=outcome, bytes=keys)
        if self._node.trace.keys and isinstance(request, ReplicaWrite):
            trace_delivery(self._node.trace.keys, sender, request, answer)
        if self._spans is not None and request.traces:
            self._spans.served(request, sender, self._coordinator.time.now, ctx.now(), outcome)
        if began is not None:
            self._load.add(began, ctx.now())

    def _serve_repair(
        self,
        ctx: Context[DigestTimer | RecoveryTimer],
        batch: PeerBatch,
        message: RepairMessage,
        *,
        same_ring: bool,
    ) -> None:
        """Handle a peer's report of missed writes, or its anti-entropy query."""
        if isinstance(message, DirectMissed):
            records = self._dispatcher.direct.report_missed(message, same_ring=same_ring)
            work_on_missed(self._node.trace.hops, ctx.path, records)
        else:
            self._digests.ask(ctx, batch.sender, message, batch.header.digest)

    def _take_relayed(
        self, ctx: Context[DigestTimer | RecoveryTimer], sender: str, message: RelayedMessage
    ) -> None:
        """Forward or handle a pull message that is being relayed around a broken link."""
        receiver = message.source if isinstance(message, RelayedRead) else message.puller
        if receiver != self._node.node_id:
            self._relay(receiver, message)
        elif isinstance(message, RelayedRead):
            self._serve_relayed_read(ctx, sender, message)
        elif self._dispatcher.hear_relayed_reply(message):
            self._node.refs.rebalancer.tell(TransferHeard(message.source, message.reply))

    def _relay(self, receiver: str, message: RelayedMessage) -> None:
        """Forward a message if its receiver is up.

        Otherwise the message is dropped, and the pulling node retries.
        """
        if receiver in self._links.peers.up:
            self._dispatcher.recovery.counters.transfer_relayed += 1
            self._links.answer(receiver, message)

    def _serve_relayed_read(
        self, ctx: Context[DigestTimer | RecoveryTimer], relay: str, read: RelayedRead
    ) -> None:
        """Serve a request as if it had come from the puller itself, and answer through `relay`."""
        header = FrameHeader(clock=0, epoch=read.epoch, digest=read.digest)
        same_ring = header.digest == self._links.ring.header.digest
        if not self._dispatcher.hear_relayed_read(read, same_ring=same_ring):
            return
        batch = PeerBatch(read.puller, read.boot, header, [read.request], size_bytes=0)
        journal = list(self._node.journal_ends), list(self._node.journal_position)
        for reply in self._recovering.on_peer(ctx, batch, read.request, same_ring=same_ring):
            assert isinstance(reply, TransferReply), "that is the answer to a request for a page"
            self._links.answer(relay, RelayedReply(read.puller, read.source, reply, *journal))

    def peer_up(self, peer: PeerUp) -> None:
        """Add a peer that has become reachable, which may make this node ready."""
        self._links.peers.add(peer)
        self._dispatcher.peer_up(peer.node_id, peer.boot)
        self._readiness.check()

    def peers_down(self, news: PeerDown | PeersReset) -> None:
        """Stop sending to peers that are no longer reachable."""
        for node in self._links.peers.remove(news):
            self._dispatcher.peer_down(node)

"""Takes the frames of peers, and the notices of which peers are reachable."""

from collections.abc import Callable, Mapping
from typing import Any, Final

from actors import Context
from cluster.core.messages.operations import (
    DirectMissed,
    ReplicaReadReply,
    ReplicaWriteReply,
)
from cluster.core.messages.paxos import (
    RegisterAccepted,
    RegisterPromise,
)
from cluster.core.messages.popularity import PopularKeys
from cluster.core.replicator.dispatch import Dispatcher
from cluster.core.replicator.replication.context import NodeRequest
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import (
    PeerBatch,
    RecoveryMessage,
    RepairMessage,
)
from cluster.services.messages.ring_keeper import FrameObserved
from cluster.services.node_context import NodeContext
from cluster.services.replicator.copy_recovery import CopyRecovery
from cluster.services.replicator.digest_answers import DigestAnswers
from cluster.services.replicator.mail import PeerMail
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox, outcome_of
from cluster.services.replicator.messaging.popularity_reports import PopularityReports
from cluster.services.replicator.messaging.readiness import Readiness
from cluster.services.replicator.request_spans import RequestSpans

_REPLIES: Final = (ReplicaWriteReply, ReplicaReadReply, RegisterPromise, RegisterAccepted)


class PeerFrames:
    """Passes each message of a peer to the part that serves it, and queues the answer."""

    def __init__(
        self,
        node: NodeContext,
        dispatcher: Dispatcher,
        *,
        mail: PeerMail,
        outbox: ReplicatorOutbox,
        digests: DigestAnswers,
        recovering: CopyRecovery,
        readiness: Readiness,
        popular: PopularityReports,
        spans: RequestSpans | None,
    ) -> None:
        self._node: Final = node
        self._dispatcher: Final = dispatcher
        self._coordinator: Final = dispatcher.coordinator
        self._mail: Final = mail
        self._outbox: Final = outbox
        self._digests: Final = digests
        self._recovering: Final = recovering
        self._readiness: Final = readiness
        self._popular: Final = popular
        self._spans: Final = spans
        self.handlers: Final[Mapping[type, Callable[[Context[Any], Any], None]]] = {
            PeerBatch: self._on_frame,
            PeerUp: self._on_peer_up,
            PeerDown: self._on_peer_down,
            PeersReset: self._on_peers_reset,
        }

    def _on_frame(self, ctx: Context[Any], batch: PeerBatch) -> None:
        """Take boot, clock and ring from the header of a frame, and then serve its messages."""
        dispatcher = self._dispatcher
        sender = batch.sender
        header = batch.header
        own_digest = self._mail.ring_digest
        same_ring = header.digest == own_digest
        does_count = dispatcher.hear(sender, batch.boot, header.clock, same_ring)
        if not same_ring and dispatcher.note_other_ring(sender, header.digest, own_digest):
            observed = FrameObserved(sender, header.epoch, header.digest)
            ctx.tell(self._node.actor("ring_keeper"), observed)
        if not does_count:
            return
        for message in batch.messages:
            if isinstance(message, _REPLIES):
                ctx.note(type(message).__name__, cause=message.round_id, outcome=sender)
                self._coordinator.on_reply(sender, message)
            elif isinstance(message, RepairMessage):
                self._serve_repair(ctx, batch, message, same_ring=same_ring)
            elif isinstance(message, RecoveryMessage):
                for answer in self._recovering.on_peer(ctx, batch, message, same_ring=same_ring):
                    self._mail.answer(sender, answer)
            elif isinstance(message, PopularKeys):
                self._popular.take(message)
            else:
                self._serve_round(ctx, sender, message, same_ring=same_ring)

    def _serve_round(
        self, ctx: Context[Any], sender: str, request: NodeRequest, *, same_ring: bool
    ) -> None:
        """Serve the read, write, prepare or accept of another coordinator, and trace it."""
        answer = self._dispatcher.serve(sender, request, same_ring=same_ring)
        if answer is not None:
            self._outbox.answer_peer(sender, request, answer)
        outcome = outcome_of(answer)
        name = type(request).__name__
        keys = len(request.keys)
        ctx.notes(name, request.chains, cause=request.round_id, outcome=outcome, bytes=keys)
        if self._spans is not None and request.traces:
            self._spans.served(request, sender, self._coordinator.context.now, ctx.now(), outcome)

    def _serve_repair(
        self, ctx: Context[Any], batch: PeerBatch, message: RepairMessage, *, same_ring: bool
    ) -> None:
        """Serve an actor of a peer that repairs copies."""
        if isinstance(message, DirectMissed):
            self._dispatcher.direct.report_missed(message, same_ring=same_ring)
        else:
            self._digests.ask(ctx, batch.sender, message, batch.header.digest)

    def _on_peer_up(self, _ctx: Context[Any], message: PeerUp) -> None:
        """Use the link to a peer that has become reachable; it may complete a quorum."""
        self._mail.links[message.node_id] = message.link
        self._popular.peer_up(message)
        self._dispatcher.peer_up(message.node_id, message.boot)
        self._readiness.check()

    def _on_peer_down(self, _ctx: Context[Any], message: PeerDown) -> None:
        """Stop sending to a peer that is no longer reachable."""
        self._mail.links.pop(message.node_id, None)
        self._popular.peer_down(message.node_id)
        self._dispatcher.peer_down(message.node_id)

    def _on_peers_reset(self, _ctx: Context[Any], _: PeersReset) -> None:
        """Count all peers as unreachable, until each is announced again."""
        nodes = list(self._mail.links)
        self._mail.links.clear()
        for node in nodes:
            self._dispatcher.peer_down(node)

"""Sends the output of the replicator's core: one `Outgoing` per peer, one `Replies` per session.

Requests go to peers, answers to the peers that asked, and replies to clients. Answers and replies
may have to wait for the disk (`held_replies`); requests never do.
"""

from collections.abc import Callable
from typing import Final, Never

from actors import Context
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.output import Effects, NodeReply, NodeRequest, Output
from cluster.core.replicator.requests.reply_cache import without_values
from cluster.core.reserved_keys import PREFIX as RESERVED_PREFIX
from cluster.services.hops import carry_to_client, lead_to_writes
from cluster.services.key_events import trace_effects
from cluster.services.messages.front_door import CloseSlowClient, Replies
from cluster.services.messages.link import Outgoing
from cluster.services.node_context import NodeContext
from cluster.services.replicator.destinations import (
    AnswersByNode,
    PeerLinks,
    RepliesBySession,
    ReplyRoutes,
)
from cluster.services.replicator.held_replies import HeldReplies, ReplyBatch
from cluster.services.replicator.metrics import ReplicatorMetrics
from cluster.services.replicator.pushes import Pushes, record_missed
from cluster.services.replicator.request_spans import RequestSpans
from cluster.services.vocabulary import OWN_REQUEST
from cluster.wire.client_messages import FrameHeader


def outcome_of(answer: NodeReply | None) -> str:
    """Return an answer's outcome for the trace. `answer` is None if the request had expired."""
    if answer is None:
        return "expired"
    if answer.refused:
        return "refused"
    # In the answer to a write, `higher` lists the keys for which the owner has a newer stamp.
    return "newer" if getattr(answer, "higher", None) else "ok"


class ReplicatorOutbox:
    """Sends and traces the output of each batch of messages."""

    def __init__(
        self,
        node: NodeContext,
        time: BatchTime,
        output: Output,
        *,
        links: PeerLinks,
        reply_routes: ReplyRoutes,
        pushes: Pushes,
        metrics: ReplicatorMetrics,
        spans: RequestSpans | None,
        held: HeldReplies | None,
        own_saved: Callable[[int], None],
    ) -> None:
        """Send the output that accumulates in `output` and `links`.

        On a node with a disk, answers wait in `held` until their keys are saved. `own_saved` is
        then called for each round whose local answer has waited.
        """
        self._node: Final = node
        self._trace: Final = node.trace
        self._time: Final = time
        self._output: Final = output
        self._links: Final = links
        self._reply_routes: Final = reply_routes
        self._pushes: Final = pushes
        self._metrics: Final = metrics
        self._spans: Final = spans
        self._held: Final = held
        self._own_saved: Final = own_saved

    @property
    def waits_for_disk(self) -> bool:
        """Whether any answer or reply is waiting for a journal flush."""
        return bool(self._held)

    def answer_peer(self, node: str, request: NodeRequest, answer: NodeReply) -> None:
        """Queue an answer to a peer for `flush`, or hold it until its keys are saved."""
        if self._held is None or not self._held.hold_answer(node, request, answer):
            self._links.answer(node, answer)

    def flush(self, ctx: Context[Never]) -> None:
        """Send all accumulated output."""
        links = self._links
        output = self._output.take_effects()
        answers = links.answers
        replies = self._output.replies
        if output is None and not answers and not replies:
            return
        links.answers = {}
        self._output.replies = {}
        if output is None and self._pushes.unreported:
            output = Effects()  # retry the reports that a full mailbox refused
        header = links.header()
        # Send requests and replies before `_report`, because no client is waiting for reports.
        if output is not None:
            self._send_requests(ctx, output, answers, header)
        if replies:
            self._send_replies(header, replies)
        if output is not None:
            self._report(ctx, output)
        for node, remaining in answers.items():  # answers that shared no frame with requests
            links.peers.send(node, Outgoing(header, remaining))

    def send_released(self, ctx: Context[Never], batch: ReplyBatch, disk_s: float) -> None:
        """Send answers and replies that have waited for the disk, and trace that wait.

        The replies leave in `flush`, which writes them to the sockets without an event loop pass.
        """
        queued = self._output.replies
        self._output.replies = batch.replies  # collects the replies that the local answers complete
        for round_id in batch.rounds:
            self._own_saved(round_id)
        self._output.replies = queued
        for listing in batch.listings:
            listing.send(None)
        header = self._links.header()
        batch.trace_wait(self._trace, ctx.path, self._time.now - batch.at, disk_s)
        for node, answers in batch.answers.items():
            self._links.peers.send(node, Outgoing(header, answers))
        for session_id, replies in batch.replies.items():
            queued.setdefault(session_id, []).extend(replies)

    def _send_requests(
        self,
        ctx: Context[Never],
        output: Effects,
        answers: AnswersByNode,
        header: FrameHeader,
    ) -> None:
        """Send each peer its requests and its queued answers in one frame.

        The answers that are sent are removed from `answers`.
        """
        # Trace how long each request waited for other requests on the same register.
        for chain, took_s in output.contention.items():
            self._trace.add("wait", ctx.path, "contention", chain=chain, cause=chain, took=took_s)
        if self._spans is not None:
            self._spans.sent(output.sends, self._time.now)
        for node, requests in output.sends.items():
            for sent in requests:
                name = type(sent).__name__
                keys = len(sent.keys)  # traced in the field `bytes`
                ctx.notes(name, sent.chains, message_id=sent.round_id, outcome=node, bytes=keys)
            self._links.peers.send(node, Outgoing(header, [*answers.pop(node, ()), *requests]))

    def _send_replies(self, header: FrameHeader, by_session: RepliesBySession) -> None:
        """Pass replies to each connected session."""
        for session_id, replies in by_session.items():
            session = self._reply_routes.get(session_id)
            if self._trace.hops and session is not None:
                carry_to_client(self._trace.hops, session_id, replies)
            if session is not None and not session.hand_over(Replies(header, replies)):
                # The session's mailbox is full. Replies without their values may still fit.
                refusals = [without_values(reply) for reply in replies]
                if not session.hand_over(Replies(header, refusals)):
                    session.tell_control(CloseSlowClient())
            if self._spans is not None:
                self._spans.answered(session_id, replies, self._time.now)

    def _report(self, ctx: Context[Never], output: Effects) -> None:
        """Report deliveries and writes that need repair, and count and trace finished requests."""
        if output.delivered or output.missed or output.doubtful or self._pushes.unreported:
            self._pushes.tell(output)
            record_missed(self._node, ctx, output, self._links.peers)
        if self._trace.keys:
            has_hints = self._node.refs.hint_queue is not None
            trace_effects(self._trace.keys, output, self._time, has_hints=has_hints)
        for done in output.finished:
            if self._trace.hops:
                lead_to_writes(self._trace.hops, done)
            chain = done.chain
            outcome = done.outcome
            keys = len(done.keys)  # traced in the field `bytes`
            self._metrics.finished(done, outcome, self._time.wall_ms)
            name = OWN_REQUEST if done.keys[0].startswith(RESERVED_PREFIX) else done.op
            ctx.note(name, chain=chain, cause=chain, outcome=outcome, took=done.took_s, bytes=keys)

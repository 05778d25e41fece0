"""The replicator's side of the journal protocol, used only on nodes with a disk.

The journal requests changes, and reports when they are saved (`core.journal.flushes`). The ring,
vote and cluster ids belong to other actors, but pass through here to be saved with the records.
"""

from collections.abc import Callable
from typing import Final, Never

import attrs

from actors import Context, Ref, TraceLog
from cluster.core.journal.disk_space import DiskUse
from cluster.core.journal.flushes import (
    BeginTurn,
    ChangesSaved,
    JournalQuestion,
)
from cluster.core.journal.ledger import FlushAnswers
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.ring.ring import RingView
from cluster.services.hops import flush_id
from cluster.services.inboxes import ToJournal
from cluster.services.messages.front_door import RootsChanged
from cluster.services.messages.ring_keeper import RingChanged, VoteCast
from cluster.services.replicator.held_replies import OVERDUE_S, HeldReplies, ReplyBatch
from cluster.services.replicator.internal_messages import JournalAnswerDue
from cluster.services.timer import Timer


@attrs.frozen
class _OpenQuestion:
    """An unanswered request from the journal, and its message id."""

    question: JournalQuestion
    message_id: int


class JournalExchange:
    """Answers the journal's requests, and releases held replies once their changes are saved."""

    def __init__(
        self,
        answers: FlushAnswers,
        journal: Ref[ToJournal],
        held: HeldReplies,
        time: BatchTime,
        trace: TraceLog,
        *,
        on_saved: Callable[[], None],
        on_disk: Callable[[DiskUse], None],
        send_released: Callable[[Context[Never], ReplyBatch, float], None],
    ) -> None:
        """Start without a pending request.

        Args:
            answers: builds the answers from the ledger.
            journal: the actor that writes to the disk.
            held: the replies that are waiting for the disk.
            time: the time of the current batch.
            trace: the node's trace.
            on_saved: called once the ledger has recorded a save, before any reply is sent.
            on_disk: called with the last measurement of the disk, before each flush.
            send_released: sends released replies. Its last argument is `ChangesSaved.disk_s`.
        """
        self._answers: Final = answers
        self._ledger: Final = answers.ledger
        self._journal: Final = journal
        self._held: Final = held
        self._time: Final = time
        self._trace: Final = trace
        self._flush = 0
        """The number of the most recently started flush."""
        self._timer: Final = Timer(JournalAnswerDue())
        self._overdue_at = 0.0
        """When to look for held replies that are overdue."""
        self._on_saved: Final = on_saved
        self._on_disk: Final = on_disk
        self._send_released: Final = send_released
        self._open_question: _OpenQuestion | None = None

    # ------------------------------------------------------------------ startup

    def last_ring(self) -> RingChanged | None:
        """Return the ring that an earlier boot saved, or None."""
        ring = self._ledger.found.ring
        if ring is None:
            return None
        return RingChanged(RingView.of(ring), self._ledger.found.founding, confirmed=False)

    @property
    def was_found_whole(self) -> bool:
        """Whether an undamaged journal from an earlier boot was found."""
        return self._ledger.found.is_whole

    def allow_flushes(self) -> None:
        """Allow flushes, once the replicator has restored all saved state."""
        self._answers.open()

    # ------------------------------------------------------------------ flushes

    def keep_question(self, ctx: Context[Never], question: JournalQuestion) -> None:
        """Defer a request until the batch ends, so that the journal never sees a partial batch."""
        self._open_question = _OpenQuestion(question, ctx.message_id)
        if isinstance(question, BeginTurn):
            self._on_disk(question.disk)
            if question.saved is not None:
                self.on_saved(ctx, question.saved)

    def answer_question(self, ctx: Context[JournalAnswerDue]) -> None:
        """Answer the journal's pending request, if any. If the answer is not due, set a timer."""
        if self._held:
            if self._time.now >= self._overdue_at:
                self._held.trace_overdue(self._trace, ctx.path)
                self._overdue_at = self._time.now + OVERDUE_S
            self._timer.set_by(ctx, self._overdue_at)
        asked = self._open_question
        if asked is None:
            return
        answer_at = self._ledger.answer_at(asked.question)
        if self._time.now < answer_at:
            self._timer.set_by(ctx, answer_at)
            return
        self._open_question = None
        answer = self._answers.answer(asked.question, self._time.now, self._time.wall_ms)
        if answer.start is not None:
            self._flush = answer.start.flush
        if self._trace.hops and answer.portions:
            self._trace.hops.carry(flush_id(self._trace, self._flush), "records to save")
        # Handing over saves an event loop pass. A full mailbox must not lose the answer.
        self._journal.hand_over(answer, cause=asked.message_id, is_control=True)

    def on_timer(self) -> None:
        """Only mark the timer as fired, because `answer_question` runs when the batch ends."""
        self._timer.fired()

    def on_saved(self, ctx: Context[Never], report: ChangesSaved) -> None:
        """Record a completed save, and send the replies that waited for it."""
        self._ledger.note_saved(report)
        self._on_saved()
        for batch in self._held.release(report.flush):
            self._send_released(ctx, batch, report.disk_s)

    # ------------------------------------------------------------------ the state of other actors

    def note_ring(self, message: RingChanged) -> None:
        """Save a ring and its founders' boots with the next flush."""
        self._ledger.note_ring(message.view, message.founding)

    def note_cluster_ids(self, message: RootsChanged) -> None:
        """Save this node's cluster ids with the next flush."""
        self._ledger.note_cluster_ids(message.address, message.cluster_ids)

    def save_vote(self, vote: VoteCast) -> None:
        """Save a vote on the next ring immediately, because the ring keeper waits for the save."""
        self._ledger.note_vote(vote.row)

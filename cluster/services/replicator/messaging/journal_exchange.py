"""The replicator's side of its exchange with the journal; a node without a disk has none.

The journal asks for changes, and reports when they are saved (`core.journal.flushes`). Ring, vote
and cluster ids belong to other actors, and pass through here to be saved together with the records.
"""

from collections.abc import Callable
from typing import Final, Never

import attrs

from actors import Context, Ref, TraceLog
from cluster.core.journal.flushes import (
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
from cluster.services.replicator.held_replies import HeldReplies, ReplyBatch
from cluster.services.timer import Timer


@attrs.frozen
class _OpenQuestion:
    """A question of the journal, and the id of its message."""

    question: JournalQuestion
    message_id: int


@attrs.frozen
class _AnswerDue:
    """The journal's question may have been kept for long enough."""


class JournalExchange:
    """Answers the journal's questions, and releases what has waited for its reports."""

    def __init__(
        self,
        answers: FlushAnswers,
        journal: Ref[ToJournal],
        held: HeldReplies,
        time: BatchTime,
        trace: TraceLog,
        *,
        on_saved: Callable[[], None],
        send_released: Callable[[Context[Never], ReplyBatch, float], None],
    ) -> None:
        """Start without a question.

        Args:
            answers: has the ledger, and answers from it.
            journal: the actor that writes to the disk.
            held: the replies that wait for the disk.
            time: the clocks of the current batch of mail.
            trace: the node's trace.
            on_saved: called when the ledger has taken a report, before any reply leaves.
            send_released: sends replies whose wait is over; it also gets `ChangesSaved.disk_s`.
        """
        self._answers: Final = answers
        self._ledger: Final = answers.ledger
        self._journal: Final = journal
        self._held: Final = held
        self._time: Final = time
        self._trace: Final = trace
        self._flush = 0
        """The flush that has begun last."""
        self._timer: Final = Timer(_AnswerDue())
        self._on_saved: Final = on_saved
        self._send_released: Final = send_released
        self._open_question: _OpenQuestion | None = None

    # ------------------------------------------------------------------ the start

    def last_ring(self) -> RingChanged | None:
        """Return the ring that the disk has from an earlier boot; None if it has none."""
        ring = self._ledger.found.ring
        if ring is None:
            return None
        return RingChanged(RingView.of(ring), self._ledger.found.founding, confirmed=False)

    @property
    def was_found_whole(self) -> bool:
        """Whether the disk had a journal of an earlier boot, and that was undamaged."""
        return self._ledger.found.is_whole

    def allow_flushes(self) -> None:
        """Note that the replicator has taken over all that was found, so that it may be saved."""
        self._answers.open()

    # ------------------------------------------------------------------ flushes

    def keep_question(self, ctx: Context[Never], question: JournalQuestion) -> None:
        """Keep a question until the batch of mail ends, so the journal never sees half of one."""
        self._open_question = _OpenQuestion(question, ctx.message_id)

    def answer_question(self, ctx: Context[_AnswerDue]) -> None:
        """Answer the journal at the end of a batch of mail, or set the timer if that can wait."""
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
        self._journal.tell_control(answer, cause=asked.message_id)

    def on_timer(self) -> None:
        """Note that the timer has fired; `answer_question` follows."""
        self._timer.fired()

    def on_saved(self, ctx: Context[Never], report: ChangesSaved) -> None:
        """Note what the journal has saved, and send the replies that waited for it."""
        self._ledger.note_saved(report)
        self._on_saved()
        if self._ledger.is_strict:
            # The disk can work on the next changes while these replies leave.
            self._ledger.await_flush(self._ledger.next_saved)
        for batch in self._held.release(report.flush):
            self._send_released(ctx, batch, report.disk_s)

    # ------------------------------------------------------------------ the state of other actors

    def note_ring(self, message: RingChanged) -> None:
        """Have a ring and its founding saved with the next flush."""
        self._ledger.note_ring(message.view, message.founding)

    def note_cluster_ids(self, message: RootsChanged) -> None:
        """Have the cluster ids of this node saved with the next flush."""
        self._ledger.note_cluster_ids(message.address, message.cluster_ids)

    def save_vote(self, vote: VoteCast) -> None:
        """Have a vote on the next ring saved at once, since the ring keeper waits for that."""
        self._ledger.note_vote(vote.row)

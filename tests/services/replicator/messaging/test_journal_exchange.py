"""The replicator defers the journal's `BeginTurn` until a flush or an answer is due."""

from types import SimpleNamespace

from actors import TraceLog
from cluster.core.journal.flushes import BeginTurn, ChangesSaved, VoidJournal
from cluster.core.journal.ledger import FlushAnswers, JournalLedger
from cluster.core.journal.saved_state import SavedReplicas
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.messages.ring_keeper import VoteCast
from cluster.services.replicator.held_replies import HeldReplies
from cluster.services.replicator.messaging.journal_exchange import JournalExchange

CEILING = 77
VOTE = (7,)
"""Placeholders that the exchange only forwards."""


class Journal:
    """Acts as the journal, and records everything that the exchange does."""

    def __init__(self):
        self.ledger = JournalLedger(FoundJournal(), RecordTable(256), HybridClock(), is_strict=True)
        replicas = SimpleNamespace(
            saved_replicas=SavedReplicas,
            void_journal=lambda: VoidJournal.KEEP,
            next_ceiling=lambda _: CEILING,
        )
        self.time = BatchTime()
        self.held = HeldReplies(self.ledger, self.time, Registry())
        self.received = []
        self.events = []
        self.exchange = JournalExchange(
            FlushAnswers(self.ledger, replicas),
            self,
            self.held,
            self.time,
            TraceLog("n1", prefix=0),
            on_disk=lambda _: None,
            on_saved=lambda: self.events.append("saved"),
            send_released=lambda _ctx, batch, _disk_s: self.events.append(batch.rounds),
        )

    def hand_over(self, message, cause=None, *, is_control):
        assert is_control, "a full mailbox must not lose it"
        self.received.append((message, cause))

    def end_batch(self, now):
        """End a batch of messages at this time, and return the time for which the timer is set."""
        self.time.now, self.time.wall_ms = now, int(1000 * now)
        delays = []
        ctx = SimpleNamespace(path="", now=lambda: now, set_timer=lambda _, s, __: delays.append(s))
        self.exchange.answer_question(ctx)
        return now + delays[0] if delays else None


def context(message_id=0):
    return SimpleNamespace(message_id=message_id)


def test_a_question_is_answered_once_with_all_of_its_batch():
    journal = Journal()
    journal.exchange.keep_question(context(message_id=1), BeginTurn())
    journal.exchange.save_vote(VoteCast(VOTE))
    assert journal.received == []
    journal.end_batch(now=0.0)
    journal.end_batch(now=0.0)
    ((answer, cause),) = journal.received
    assert cause == 1
    assert answer.start.state.vote == VOTE


def test_a_question_is_kept_until_its_flush_is_due():
    journal = Journal()
    journal.exchange.keep_question(context(), BeginTurn(due_at=2.0, answer_by=2.0))
    assert journal.end_batch(now=1.0) == 2.0
    assert journal.received == []
    journal.end_batch(now=2.5)
    ((answer, _),) = journal.received
    assert (answer.start.flush, answer.start.at, answer.start.wall_ms) == (1, 2.5, 2500)


def test_between_two_flushes_that_are_far_apart_the_answer_has_only_the_ceiling():
    journal = Journal()
    journal.exchange.keep_question(context(), BeginTurn(due_at=9.0, answer_by=2.0))
    assert journal.end_batch(now=1.0) == 2.0
    journal.end_batch(now=2.0)
    ((answer, _),) = journal.received
    assert (answer.start, answer.ceiling, journal.ledger.flush) == (None, CEILING, 0)


def test_a_vote_that_is_cast_during_a_flush_begins_one_more_at_once():
    journal = Journal()
    journal.exchange.save_vote(VoteCast(VOTE))
    for _ in range(2):
        journal.exchange.keep_question(context(), BeginTurn(due_at=9.0, answer_by=9.0))
        journal.end_batch(now=1.0)
    assert [answer.start.state.vote for answer, _ in journal.received] == [VOTE]


def test_a_report_releases_only_the_replies_of_its_flush():
    journal = Journal()
    journal.ledger.unsaved.note([b"a"])
    journal.held.hold_own(1, [b"a"])
    journal.exchange.keep_question(context(), BeginTurn())
    journal.end_batch(now=0.0)
    journal.ledger.unsaved.note([b"a"])
    journal.held.hold_own(2, [b"a"])
    journal.exchange.on_saved(context(), ChangesSaved(flush=1))
    assert journal.events == ["saved", [1]]

from types import SimpleNamespace

from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.turns import BeginTurn, ChangesSaved
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Unsaved
from cluster.services.messages.journal import SaveNow
from cluster.services.messages.ring_keeper import VoteCast
from cluster.services.replicator.held_replies import HeldReplies
from cluster.services.replicator.messaging.journal_exchange import JournalExchange


class Journal:
    """Plays the journal for an exchange, and notes all that the exchange does."""

    def __init__(self):
        self.ledger = JournalLedger(Unsaved(256))
        self.ledger.attach(RecordTable(256), HybridClock(500))
        self.held = HeldReplies(self.ledger, self)
        self.mail = []
        self.events = []
        self.exchange = JournalExchange(
            self.ledger,
            self,
            self.held,
            on_saved=lambda: self.events.append("saved"),
            send_released=lambda _ctx, batch, _disk_s: self.events.append(batch.replies),
        )

    def tell_control(self, message, cause=None):
        self.mail.append((message, cause))


def context(message_id=0):
    return SimpleNamespace(message_id=message_id)


def test_a_question_is_answered_once_with_all_of_its_batch():
    journal = Journal()
    journal.exchange.keep_question(context(1), BeginTurn())
    journal.exchange.save_vote(context(2), VoteCast((7,)))
    assert journal.mail == [(SaveNow(), 2)]
    journal.exchange.answer_question()
    journal.exchange.answer_question()
    ((answer, cause),) = journal.mail[1:]
    assert cause == 1
    assert answer.start.state.vote == (7,)


def test_a_report_releases_only_the_replies_of_its_turn():
    journal = Journal()
    journal.held.hold(1, {}, {1: ["first"]}, 0.0)
    journal.held.hold(2, {}, {1: ["second"]}, 0.0)
    journal.exchange.keep_question(context(), BeginTurn())
    journal.exchange.answer_question()
    journal.exchange.on_saved(context(), ChangesSaved(turn=1))
    assert journal.events == ["saved", {1: ["first"]}]

"""Replies are held until the journal has saved the changes that they reveal."""

from actors import TraceLog
from cluster.core.journal.flushes import BeginTurn, ChangesSaved
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.messages.operations import ReplicaWriteReply
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.services.replicator.held_replies import HELD_MAX_S, HeldReplies


class Journal:
    """A fake journal whose flushes are driven by the test."""

    def __init__(self):
        self.ledger = JournalLedger(FoundJournal(), RecordTable(256), HybridClock())

    @property
    def is_answered_now(self):
        """Whether a flush has been requested, so that `BeginTurn` is answered immediately."""
        return not self.ledger.answer_at(BeginTurn(due_at=9.0, answer_by=9.0))

    def begin(self):
        self.ledger.unsaved.begin()
        self.ledger.flush += 1

    def end(self):
        self.ledger.note_saved(ChangesSaved(flush=self.ledger.flush))
        return self.ledger.flush


def released(held, flush):
    return [batch.replies for batch in held.release(flush)]


def test_replies_wait_for_the_flush_that_saves_what_they_tell():
    journal = Journal()
    held, unsaved = HeldReplies(journal.ledger), journal.ledger.unsaved
    assert not held.hold_all(answers={}, replies={1: ["read"]}, now=0.0), "everything is saved"
    unsaved.note([b"a"])
    assert held.hold_all(answers={}, replies={1: ["first"]}, now=0.0)
    journal.begin()
    assert held.hold_all(answers={}, replies={1: ["read of a"]}, now=0.0)
    unsaved.note([b"b"])
    assert held.hold_all(answers={}, replies={1: ["second"]}, now=0.0)
    assert released(held, journal.end()) == [{1: ["first"]}, {1: ["read of a"]}]
    journal.begin()
    assert released(held, journal.end()) == [{1: ["second"]}]
    assert not held


def test_a_flush_is_wanted_until_it_has_begun():
    journal = Journal()
    held, unsaved = HeldReplies(journal.ledger), journal.ledger.unsaved
    held.hold_all(answers={}, replies={}, now=0.0)
    assert not journal.is_answered_now
    unsaved.note([b"a"])
    held.hold_all(answers={}, replies={}, now=0.0)
    assert journal.is_answered_now
    journal.begin()
    held.hold_all(answers={}, replies={1: ["read of a"]}, now=0.0)
    assert not journal.is_answered_now
    unsaved.note([b"c"])
    held.hold_all(answers={}, replies={}, now=0.0)
    assert journal.is_answered_now


def test_replies_that_nobody_waits_for_any_more_are_dropped():
    journal = Journal()
    held = HeldReplies(journal.ledger)
    journal.ledger.unsaved.note([b"a"])
    for at in (0.0, 1.0, HELD_MAX_S + 0.5):
        held.hold_all(answers={}, replies={1: [at]}, now=at)
    journal.begin()
    assert released(held, journal.end()) == [{1: [1.0]}, {1: [HELD_MAX_S + 0.5]}]


def test_only_the_time_that_the_disk_took_is_traced_as_the_disk():
    """During a wait of 1 s, the disk's total working time grows from 7 s to 7.25 s."""
    journal = Journal()
    journal.ledger.note_saved(ChangesSaved(disk_s=7.0))
    held = HeldReplies(journal.ledger)
    held.hold(flush=1, answers={"n2": [ReplicaWriteReply(5, 1, [])]}, replies={}, now=0.0)
    trace = TraceLog("n1", prefix=1, clock=lambda: 1.0)
    held.release(1)[0].trace_wait(trace, "/n1/replicator", took_s=1.0, disk_s=7.25)
    assert [(it.type, it.took) for it in trace.records()] == [("journal", 0.75), ("disk", 0.25)]

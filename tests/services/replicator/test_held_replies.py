"""Replies are held until the journal has saved the changes that they reveal."""

import tracemalloc
from types import SimpleNamespace

import pytest

from actors import TraceLog
from cluster.core.journal.flushes import BeginTurn, ChangesSaved
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.messages.operations import ReplicaReadReply, ReplicaWriteReply
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.replicator.held_replies import HELD_BYTES_MAX, HELD_MAX_S, HeldReplies


class Journal:
    """A fake journal whose flushes are driven by the test."""

    def __init__(self):
        self.ledger = JournalLedger(FoundJournal(), RecordTable(256), HybridClock(), is_strict=True)
        self.time = BatchTime()
        self.registry = Registry()
        self.held = HeldReplies(self.ledger, self.time, self.registry)

    def metric(self, name):
        return self.registry.find(f"hypercache_dist_journal_{name}").labels().value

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
    return [batch.rounds for batch in held.release(flush)]


def test_answers_wait_for_the_flush_that_saves_their_keys():
    journal = Journal()
    held, unsaved = journal.held, journal.ledger.unsaved
    unsaved.note([b"a"])
    assert not held.hold_own(0, [b"b"]), "only other keys are unsaved"
    assert held.hold_own(1, [b"a"])
    journal.begin()
    unsaved.note([b"b"])
    assert held.hold_own(2, [b"a", b"b"])
    assert held.hold_own(3, [b"a"])
    assert released(held, journal.end()) == [[1, 3]]
    assert not held.hold_own(4, [b"a"])
    journal.begin()
    assert released(held, journal.end()) == [[2]]
    assert not held


def test_a_flush_is_wanted_until_it_has_begun():
    journal = Journal()
    held, unsaved = journal.held, journal.ledger.unsaved
    unsaved.note([b"a"])
    assert not journal.is_answered_now
    held.hold_own(1, [b"a"])
    assert journal.is_answered_now
    journal.begin()
    held.hold_own(2, [b"a"])
    assert not journal.is_answered_now
    unsaved.note([b"c"])
    held.hold_own(3, [b"c"])
    assert journal.is_answered_now


def test_answers_that_nobody_waits_for_any_more_are_dropped():
    journal = Journal()
    journal.ledger.unsaved.note([b"a"])
    for round_id, at in enumerate((0.0, 1.0, HELD_MAX_S + 0.5)):
        journal.time.now = at
        journal.held.hold_own(round_id, [b"a"])
    journal.begin()
    assert released(journal.held, journal.end()) == [[1], [2]]


def hold_read(journal, at, size_bytes):
    journal.time.now = at
    reply = ReplicaReadReply(int(at * 1000), 1, 1, [0], [bytes(size_bytes)])
    assert journal.held.hold_answer("n2", SimpleNamespace(keys=[b"a"]), reply)


def test_a_burst_of_large_answers_waits_for_a_disk_that_works():
    journal = Journal()
    journal.ledger.unsaved.note([b"a"])
    for at in (0.0, 0.1, 0.2):
        hold_read(journal, at, HELD_BYTES_MAX)
    assert journal.metric("held_reply_bytes") > 3 * HELD_BYTES_MAX
    journal.begin()
    assert len(journal.held.release(journal.end())) == 3
    assert (journal.metric("held_reply_bytes"), journal.metric("dropped_replies_total")) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize(("size_bytes", "count"), [(100, 50_000), (100_000, 1_000)])
def test_a_disk_that_hangs_holds_a_bounded_number_of_bytes(size_bytes, count):
    journal = Journal()
    journal.ledger.unsaved.note([b"a"])
    tracemalloc.start()
    for number in range(count):
        hold_read(journal, 10 * number / count, size_bytes)
    used_bytes, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert 0.9 * HELD_BYTES_MAX < journal.metric("held_reply_bytes") <= HELD_BYTES_MAX
    assert used_bytes < 1.25 * HELD_BYTES_MAX
    assert journal.metric("dropped_replies_total") == count - len(journal.held) > 0


def test_only_the_time_that_the_disk_took_is_traced_as_the_disk():
    """During a wait of 1 s, the disk's total working time grows from 7 s to 7.25 s."""
    journal = Journal()
    journal.ledger.note_saved(ChangesSaved(disk_s=7.0))
    journal.ledger.unsaved.note([b"a"])
    held = journal.held
    held.hold_answer("n2", SimpleNamespace(keys=[b"a"]), ReplicaWriteReply(5, 1, []))
    trace = TraceLog("n1", prefix=1, clock=lambda: 1.0)
    held.release(1)[0].trace_wait(trace, "/n1/replicator", took_s=1.0, disk_s=7.25)
    assert [(it.type, it.took) for it in trace.records()] == [("journal", 0.75), ("disk", 0.25)]

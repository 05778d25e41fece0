"""Known bugs of ordered databases, planted one at a time; see `planted.bugs`."""

from contextlib import contextmanager
from unittest.mock import patch

import attrs

from chaos.world import ordered
from cluster.core.replicator.eviction import victims
from cluster.redis.core.ordered.answers.ahead import HeldAnswers
from cluster.redis.core.ordered.commands import combinations
from cluster.redis.core.ordered.confirmations import PopConfirmations
from cluster.redis.core.ordered.head import Head
from cluster.redis.core.ordered.leading import backups, expected_records, leader, redelivery, space
from cluster.redis.core.ordered.leading.checkpoints import Checkpoints
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.redis.core.ordered.leading.waiters import Waiters
from cluster.redis.core.ordered.rows import Rows
from cluster.redis.core.ordered.sending import relays
from cluster.redis.core.ordered.sending.pending import PendingTransaction
from cluster.redis.core.ordered.snapshots import Snapshot
from cluster.redis.core.ordered.storing import DatabaseStore
from cluster.redis.port.ordered import OrderedCommands
from cluster.redis.port.records.repeats import RepeatGuard
from cluster.redis.port.records.store import problem_of
from tests.chaos.planted import disk_bugs


def commits_have_no_condition():
    change = DatabaseStore._change
    return patch.object(DatabaseStore, "_change", lambda self, *given: change(self, *given[:2]))


def reads_need_no_commit():
    commit = leader._Term.commit
    return patch.object(leader._Term, "commit", lambda self, **_: commit(self, has_answers=False))


def batches_run_twice():
    return patch.object(Head, "note", lambda *_: [])


def first_answers_ahead_count():
    """A node takes them for those of whichever leader commits the batch."""

    def hold(self, answers):
        self._by_receipt.setdefault(b"", answers.outcomes)
        return True

    def true_outcome(self, position, outcome):
        return self._by_receipt[b""].get(position, outcome)

    return patch.multiple(HeldAnswers, hold=hold, _true_outcome=true_outcome)


def one_replica_tells_that_a_page_is_lost():
    return patch.object(DatabaseStore, "_has_all_values", lambda *_: True)


def transactions_are_not_undone():
    """One that misses a page runs again on top of its first half."""
    return patch.object(Rows, "undo", lambda self, _: self.keep())


def watch_sees_no_change():
    return patch.object(Executor, "_is_unchanged", lambda *_: True)


@contextmanager
def pages_are_removed_before_the_commit():
    def forget(self, pages):
        self._space.add_pages(pages)

    with patch.object(Checkpoints, "_forget", forget), patch.object(space, "REMOVE_AFTER_S", 0.01):
        yield


@contextmanager
def nobody_sweeps():
    with (
        patch.object(space.DatabaseSpace, "sweep_soon", lambda *_: None),
        patch.object(ordered, "SWEPT_S", 3.0),
    ):
        yield


@contextmanager
def answers_wait_for_no_disk():
    with disk_bugs.owners_answer_unsaved(), disk_bugs.own_replicas_count_unsaved():
        yield


def pages_are_evicted():
    return patch.object(victims, "PREFIX", b"no key begins so")


def nobody_is_woken():
    """Pops get their elements only when they ask again by themselves."""
    wake = Waiters.wake
    return patch.object(Waiters, "wake", lambda *arguments: wake(*arguments).clear() or {})


def no_relay_is_tried():
    return patch.object(relays, "RELAYS_MAX", 0)


@contextmanager
def clients_never_leave():
    def always_delivered(self, ticket, on_receipt=PopConfirmations.on_receipt, **_):
        on_receipt(self, ticket, is_delivered=True)

    with (
        patch.object(PendingTransaction, "note_absence", lambda *_: None),
        patch.object(PopConfirmations, "on_receipt", always_delivered),
    ):
        yield


def stores_leave_out_a_member():
    store = combinations._store
    return patch.object(combinations, "_store", lambda *given: store(*given[:3], given[3][1:]))


def loading_hides_a_write():
    """A write whose outcome is unknown gets LOADING."""
    return patch.object(
        OrderedCommands, "_failure_of", lambda self, _, why: self._repeats.refuse(problem_of(why))
    )


def loading_follows_a_write():
    """A command gets LOADING although an earlier one of its pipeline has written."""
    return patch.object(RepeatGuard, "note_write", lambda *_: None)


def nothing_is_put_back():
    return patch.object(redelivery, "hold", lambda *_: None)


def records_are_not_checked():
    return patch.object(PopConfirmations, "_unheard", lambda *_: [])


def workers_are_not_remembered():
    return patch.object(expected_records, "_set_state", lambda *_: None)


def confirmations_are_ignored():
    return patch.object(redelivery, "confirm", lambda *_: None)


def records_confirm_nothing():
    return patch.object(redelivery, "note_record", lambda *_: None)


def backups_lack_the_tail():
    """They show the last checkpoint."""
    begin = Snapshot.__init__
    return patch.object(
        Snapshot,
        "__init__",
        lambda self, cache, head, ms: begin(self, cache, attrs.evolve(head, tail=b""), ms),
    )


def backups_keep_no_pages():
    return patch.object(backups, "KEEP_MS_MAX", 0)

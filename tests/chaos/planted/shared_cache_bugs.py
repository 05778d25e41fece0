"""Known bugs of the shared near cache, planted like those of `bugs`."""

from unittest.mock import patch

import attrs
import trio

from cluster.client.near.shared_store import SharedStore, _Cursors
from cluster.client.near.shared_table import SharedTable
from cluster.core.storage.change_log import ChangeLog


def logs_that_record_nothing():
    return patch.object(ChangeLog, "note", lambda *_: None)


def one_confirmation_is_enough():
    original = _Cursors._polled_at
    return patch.object(_Cursors, "_polled_at", lambda self, nodes, _: original(self, nodes, 1))


def polls_that_count_from_their_reply():
    original = SharedStore.apply

    def apply(self, plan, replies):
        return original(self, attrs.evolve(plan, sent_at=trio.current_time()), replies)

    return patch.object(SharedStore, "apply", apply)


def gaps_that_are_ignored():
    original = ChangeLog.since

    def since(self, position):
        return original(self, position) or [b"unknown"] * (self.end - position)

    return patch.object(ChangeLog, "since", since)


def writers_that_skip_a_locked_entry():
    return patch.object(SharedTable, "invalidate", lambda *_: None)

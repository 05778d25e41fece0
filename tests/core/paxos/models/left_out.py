"""Rules that operations of different levels on one key depend on, each left out by a patch.

Each function returns a context manager that disables the rule of its name. Without the rule, some
history of `mix` has no order that explains it, which shows that the rule is needed.
"""

from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from cluster.core.messages.operations import Origin
from cluster.core.paxos import proposal
from cluster.core.paxos.atomic import Act
from cluster.core.paxos.proposer import Proposer
from cluster.core.requests import coordinator
from cluster.core.storage import record
from cluster.core.storage.clock import READING_BYTES, stamp
from cluster.core.storage.promises import Promises


def _promises_are_passed_by(passing: Origin) -> AbstractContextManager[Any]:
    original = Promises.apply

    def apply(self, keys, records, origin):
        if origin == passing:
            return self._table.apply_many(keys, records)
        return original(self, keys, records, origin)

    return patch.object(Promises, "apply", apply)


def who_has_promised_takes_no_write() -> AbstractContextManager[Any]:
    """Let owners store clients' ordinary writes even if they have promised a ballot."""
    return _promises_are_passed_by(Origin.CLIENT)


def who_has_promised_takes_no_write_with_a_kept_stamp() -> AbstractContextManager[Any]:
    """Let owners store records of write-backs and expires even if they have promised a ballot."""
    return _promises_are_passed_by(Origin.WRITE_BACK)


def the_ordinary_attempt_counts() -> AbstractContextManager[Any]:
    """Let a write that continues as a register operation forget its first, ordinary attempt.

    It then does not check whether that attempt took effect, and may write a second time.
    """
    return patch.object(proposal, "_done_before", lambda *_: [])


def a_promise_voids_the_vote() -> AbstractContextManager[Any]:
    """Let ordinary reads count copies of owners that have promised a higher ballot."""
    return patch.object(Promises, "with_open_promise", lambda *_: [])


def an_expire_has_the_least_stamp_above() -> AbstractContextManager[Any]:
    """Give the record of an expire a new stamp, as if it were a write."""
    original = coordinator.write_expiries

    def write_ends(x, writes, request):
        now = stamp(x.clock.tick(x.wall_ms), x.settings.boot)
        with patch.object(record, "above", lambda _: now):
            return original(x, writes, request)

    return patch.object(coordinator, "write_expiries", write_ends)


def late_writes_are_adopted() -> AbstractContextManager[Any]:
    """Lose a write at ONE that meets a register only after it was answered."""
    return patch.object(Proposer, "propose_late_write", lambda *_: None)


def owners_adopt_late_writes() -> AbstractContextManager[Any]:
    """Let a register replace a write at ONE that has reached no other owner."""
    return patch.object(Proposer, "keep_replaced", lambda *_: None)


def late_writes_yield_to_what_may_be_as_new() -> AbstractContextManager[Any]:
    """Let a write at ONE replace a register whose stamp is only a little lower."""
    original = Proposer.run_internal

    def maintain(self, key, act, body=b"", condition=b"", expiry_ms=0, tried=()):
        if act is Act.ADOPT:
            condition = tried[0][:READING_BYTES]
        return original(self, key, act, body, condition, expiry_ms, tried)

    return patch.object(Proposer, "run_internal", maintain)

"""Bugs of expiry, locks and rate limits, planted one at a time; see `bugs`."""

from contextlib import contextmanager
from unittest.mock import AsyncMock, patch

import attrs

from cluster.client.entry import Stamp
from cluster.client.limiting import RateLimit
from cluster.client.methods.lease import Lease
from cluster.client.methods.lock_line import LockLine
from cluster.core.replicator.paxos import atomic, proposal
from cluster.core.replicator.paxos.atomic import Act
from cluster.core.storage import record as rec
from cluster.core.storage import sealing


def _with_steps(act, /, **changes):
    """Execute the steps of one kind with other fields."""
    after = atomic._after

    def changed(step, *rest):
        return after(attrs.evolve(step, **changes) if step.act is act else step, *rest)

    return patch.object(atomic, "_after", changed)


def counters_never_expire():
    """The increment that begins a counter gives it no expiry."""
    return _with_steps(Act.INCREMENT, expiry_ms=0)


def increments_prolong_the_window():
    """Every increment gives its own expiry."""
    sum_ = atomic._sum

    def sliding(step, before, held, stamp, _expiry_ms):
        return sum_(step, before, held, stamp, step.expiry_ms)

    return patch.object(atomic, "_sum", sliding)


def keep_ttl_is_ignored():
    """An update gives its own expiry."""
    return _with_steps(Act.UPDATE, act=Act.REPLACE)


def renewals_keep_the_expiry():
    """A replace keeps the old expiry, so a lock ends under its holder."""
    return _with_steps(Act.REPLACE, act=Act.UPDATE)


def conditional_deletes_keep_the_value():
    """A conditional delete succeeds, but writes the value again, so `pop` returns it twice."""
    after = atomic._after

    def kept(step, held, stamp, wall_ms):
        record, problem = after(step, held, stamp, wall_ms)
        if step.act is Act.REMOVE and record is not held:
            record = rec.make(stamp, rec.body_of(held), rec.expiry_of(held))
        return record, problem

    return patch.object(atomic, "_after", kept)


def expire_changes_nothing():
    """An expire of a register is answered, but not written."""
    return patch.object(atomic, "_with_end", lambda _step, held, _stamp: held)


def expired_values_block_add():
    """An add takes an expired value for a present one."""
    after = atomic._after

    def blocked(step, held, *rest):
        is_blocked = step.act is Act.ADD and held and rec.expiry_of(held) > 1
        return (held, "") if is_blocked else after(step, held, *rest)

    return patch.object(atomic, "_after", blocked)


@contextmanager
def expiry_is_not_sealed():
    """Steps that find a value expired write nothing, as in release 0.3.0."""
    with (
        patch.object(sealing, "is_unsealed", lambda *_: False),
        patch.object(proposal, "is_unsealed", lambda *_: False),
    ):
        yield


def added_values_never_expire():
    """An add gives no expiry, so a lock outlives its holder."""
    return _with_steps(Act.ADD, expiry_ms=0)


def holders_outstay_their_lease():
    """A holder believes that its lease lasts twice as long."""
    return patch.object(Lease, "_end_of", lambda lease, asked_at: asked_at + 2 * lease._ttl_s)


def holders_ignore_waiters():
    """A holder frees its lock for all, and takes it again before a waiter looks, as in 0.3.0."""
    return patch.object(LockLine, "has_waiter", AsyncMock(return_value=False))


def tokens_are_random():
    """The token of a lock is made of its holder's random number."""
    try_take = Lease.try_take

    async def taking(lease, **how):
        if is_taken := await try_take(lease, **how):
            lease.token = Stamp((2 * lease._body)[-len(lease.token) :])
        return is_taken

    return patch.object(Lease, "try_take", taking)


def limits_allow_one_more():
    """A rate limit is off by one."""
    init = RateLimit.__init__

    def generous(self, cache, name, limit, *rest, **options):
        init(self, cache, name, limit + 1, *rest, **options)

    return patch.object(RateLimit, "__init__", generous)

"""Bugs of Django locks, planted one at a time; see `bugs`."""

import math
from contextlib import contextmanager
from unittest.mock import AsyncMock, patch

from cluster.client.machine.links import ClientLink
from cluster.client.methods import lease
from cluster.client.methods.fixed_lease import FixedLease
from cluster.core.storage.record import stamp_of
from cluster.gateway.websocket.lease_keeper import LeaseKeeper, LeaseNews


@contextmanager
def late_requests_take_locks():
    """One request takes a lock for good, whenever it arrives, as in release 0.8.0."""
    with (
        patch.object(lease, "UNCONFIRMED_S_MAX", math.inf),
        patch.object(ClientLink, "wall_ms_at", lambda *_: 0),
    ):
        yield


def failed_releases_are_not_retried():
    """No task of the client continues a release that has failed."""
    return patch.object(FixedLease, "_release_later", lambda _: None)


def locks_stay_provisional():
    """A holder takes its lock for confirmed without asking the nodes."""

    async def renew(lease, _limit_s=None):
        lease._ends_at = math.inf
        return True

    return patch.object(FixedLease, "_renew", renew)


def any_holder_counts_as_oneself():
    """All acquisitions have the same value."""
    return patch.object(
        FixedLease, "new", lambda calls, key, _, ttl_s: FixedLease(calls, key, ttl_s, b"\1same")
    )


def blocks_hold_locks_without_an_expiry():
    """A lock without a timeout outlives its process, as in release 0.9.0."""
    acquire = FixedLease.acquire

    def acquire_for_good(lease, wait_s, sleep_s, *, is_renewed=False):
        if is_renewed:
            lease._ttl_s = math.inf
        return acquire(lease, wait_s, sleep_s)

    return patch.object(FixedLease, "acquire", acquire_for_good)


def locks_are_not_renewed():
    """Neither the holder nor the nodes renew a lock."""
    return patch.multiple(FixedLease, _keep_renewed=AsyncMock(), _tell_nodes=AsyncMock())


def nodes_keep_locks_of_closed_connections():
    """A node ignores that the connection of a lock's holder has ended."""
    receive = LeaseKeeper.receive

    def ignore_ends(keeper, ctx, message):
        if not isinstance(message, LeaseNews) or message.lease is not None:
            receive(keeper, ctx, message)

    return patch.object(LeaseKeeper, "receive", ignore_ends)


def renewals_shorten_extensions():
    """A renewal always writes the lease's own TTL."""

    def decide(lease, key, kind, **options):
        return lease.calls._decide(key, kind, **options)

    return patch.object(FixedLease, "_keep_extension", decide)


def any_extension_counts_as_ones_own():
    """After an unanswered attempt, a newer record counts as its result, as in release 0.9.0."""
    try_extend = FixedLease._try_extend

    async def guess(lease, body, end):
        stamp, record = await try_extend(lease, body, end)
        return (stamp_of(record) if record and lease._in_doubt else stamp), record

    return patch.object(FixedLease, "_try_extend", guess)

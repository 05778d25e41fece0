"""Bugs of Django locks, planted one at a time; see `bugs`."""

import math
from contextlib import contextmanager
from unittest.mock import patch

from cluster.client.machine.links import ClientLink
from cluster.client.methods import lease
from cluster.client.methods.fixed_lease import FixedLease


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

    async def renew(lease):
        lease._ends_at = math.inf
        return True

    return patch.object(FixedLease, "_renew", renew)


def any_holder_counts_as_oneself():
    """All acquisitions have the same value."""
    return patch.object(
        FixedLease, "new", lambda calls, key, _, ttl_s: FixedLease(calls, key, ttl_s, b"\1same")
    )

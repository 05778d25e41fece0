"""Leases are recognised by the records that clients write for them; nothing else is taken for
one.
"""

import pytest

from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.record import LEASE_OWNER_BITS, is_lease, lease_body
from cluster.core.types import COUNTER_BITS

BALLOT = ballot(5 << COUNTER_BITS, 1)
END_MS = 1_700_000_000_000


@pytest.mark.parametrize("owner", [0, 1, 0xDEADBEEF, (1 << LEASE_OWNER_BITS) - 1])
def test_a_lease_is_known_also_once_it_was_written_anew(owner):
    lease = rec.make(BALLOT, lease_body(owner), END_MS)
    assert is_lease(lease)
    assert is_lease(rec.rewritten_as(lease, ballot(6 << COUNTER_BITS, 2)))


def test_leases_of_clients_of_the_first_release_are_known():
    assert lease_body(0xAB) == b"\x02" + b"00000000000000ab"


@pytest.mark.parametrize(
    "other",
    [
        rec.make(BALLOT, lease_body(1)),
        rec.make(stamp(5 << COUNTER_BITS, 1), lease_body(1), END_MS),
        rec.make(BALLOT, b"\x01" + lease_body(1)[1:], END_MS),
        rec.make(BALLOT, lease_body(1)[:-1], END_MS),
        rec.make(BALLOT, lease_body(1) + b"0", END_MS),
        rec.make(BALLOT, b"\x02" + b"00000000000000AB", END_MS),
        rec.make(BALLOT, b"\x02" + b"0000000g00000000", END_MS),
        rec.expiry_marker(rec.make(BALLOT, lease_body(1), END_MS)),
        rec.tombstone(BALLOT),
    ],
    ids=[
        "no end", "ordinary", "bytes", "short", "long", "capitals", "a letter inside", "gone",
        "deleted",
    ],
)  # fmt: skip
def test_nothing_else_is_taken_for_one(other):
    assert not is_lease(other)

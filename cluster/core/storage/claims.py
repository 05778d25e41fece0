"""Claims let a client store a loaded value only if the absent key has not changed in the meantime.

Invariant: the value is stored only while the key still holds the client's claim. Every write or
delete ends the claim, and so does losing the record for any reason.

Example: client A misses `price:7`, claims the key and reads 10 from its database. Client B changes
the price to 12 and deletes the key, which ends the claim. A's conditional replace now fails, so the
stale 10 is not cached. An `add` would have succeeded, because the key was absent throughout.

The claim is needed because an absent key has no stamp to compare: deleting it may write nothing,
and the record of an intervening write may be evicted or purged.

A claim is a register's expiry marker with an expiry in the future. The key therefore stays absent
for all readers, and an abandoned claim is purged like any other marker.

**The expiry identifies a claim.** Its stamp cannot, since any reader may rewrite a register under a
new ballot. The expiry is a fixed time after the first stamp, and no two claims of a key are stamped
in the same millisecond.
"""

from typing import Final, TypeGuard

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, is_ballot, wall_ms_of
from cluster.core.types import COUNTER_BITS, Stamp

CLAIM_MS: Final = 3_600_000
"""Milliseconds until a claim expires. The result of a longer load is not stored."""

MARGIN_MS: Final = 60_000
"""No value is stored this close to a claim's expiry. A node with a fast clock may already consider
the claim expired, so its deletes would write nothing.
"""


def is_claim(record: bytes | None, wall_ms: int) -> TypeGuard[bytes]:
    """Whether a record is an unexpired claim, which a delete must overwrite."""
    if record is None or record[rec.FLAGS_AT] != rec.EXPIRES:
        return False
    # If clocks were set back, a seal's expiry is also in the future, but not after its ballot.
    return is_ballot(record) and rec.expiry_of(record) > max(wall_ms, _ms_of(record))


def is_open(record: bytes | None, wall_ms: int) -> TypeGuard[bytes]:
    """Whether a record is a claim that may still be replaced by a loaded value."""
    return is_claim(record, wall_ms + MARGIN_MS)


def token_of(claim: bytes) -> Stamp:
    """Return the stamp that identifies a claim in a condition. No value shares its zero reading."""
    return rec.expiry_of(claim).to_bytes(STAMP_BYTES, "big")


def claimed(held: bytes | None, ballot: Stamp, wall_ms: int) -> bytes | None:
    """Return the record to store for an absent key when a client asks for a claim.

    Clients share an open claim, so the first to finish loading stores its value. A register last
    written in or after the ballot's millisecond is left unchanged, and the client asks again.
    """
    if is_open(held, wall_ms):
        return held
    if held is not None and is_ballot(held) and _ms_of(ballot) <= _ms_of(held):
        return held
    return rec.absent(ballot, _ms_of(ballot) + CLAIM_MS)


def next_reading(ballot: Stamp) -> int:
    """Return the first clock reading at which a register with this ballot can be claimed.

    A hybrid clock that is ahead of its wall clock would take a long time to reach it unaided.
    """
    return (_ms_of(ballot) + 1) << COUNTER_BITS


def _ms_of(stamp: bytes) -> int:
    return wall_ms_of(stamp)

"""Seals: records through which a register's owners agree that its value has expired.

Invariant: above level ONE, a register is reported as expired only after a seal or another write has
been chosen. From then on, no clock and no unfinished renewal can bring the value back.

Example: a lease expires at second 10. At second 9, a renewal reaches only n3. At second 11, a read
finds the lease expired at n1 and n2. If it simply answered "absent", the next prepare that included
n3 would revive the lease, as could a node whose clock is behind. So the read first has n1 and n2
accept a seal, whose ballot is higher than the renewal's.

A seal is an expiry marker whose expiry is not after its ballot. In contrast, the marker that an
owner creates locally to free an expired value keeps that value's earlier ballot.
"""

from typing import TypeGuard

from cluster.core.storage import record as rec
from cluster.core.storage.claims import is_open
from cluster.core.storage.clock import is_ballot, wall_ms_of
from cluster.core.types import SUCCESSOR_MAX_MS, Stamp


def seal(ballot: Stamp, expiry_ms: int) -> bytes:
    """Create the record for a register whose value has permanently expired at `expiry_ms`."""
    return rec.absent(ballot, min(expiry_ms, wall_ms_of(ballot)))


def is_seal(record: bytes) -> bool:
    """Whether a record is a seal."""
    return rec.flags_of(record) == rec.EXPIRES and rec.ends_by_its_ballot(record)


def aging_from_ms(record: bytes) -> int:
    """Return the time from which an expiring record ages towards its purge.

    For a seal, this is the latest time at which it can have been written. Judged by its expiry, it
    would be old on arrival, and would invalidate the comparisons of its whole partition.
    """
    if is_seal(record):
        return (wall_ms_of(record)) + SUCCESSOR_MAX_MS
    return rec.expiry_of(record)


def is_unsealed(record: bytes, wall_ms: int) -> bool:
    """Whether a record has expired only according to some node's clock, and has no seal yet."""
    if rec.flags_of(record) & rec.ENCODING_MASK:
        return rec.is_expired(record, wall_ms)
    if not is_ballot(record):
        return bool(rec.expiry_of(record))
    # An owner with a fast clock drops a value early, so the marker's expiry may be in the future.
    return not rec.ends_by_its_ballot(record) and not is_open(record, wall_ms)


def is_unsealed_register(record: bytes | None, wall_ms: int) -> TypeGuard[bytes]:
    """Whether a read has to seal this record. Reads leave ordinary keys as they are."""
    return record is not None and is_ballot(record) and is_unsealed(record, wall_ms)

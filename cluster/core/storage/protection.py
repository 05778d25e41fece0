"""Records in a value's stamp what its writer declared it to be, which decides about its eviction.

Invariant: **a protected value is never evicted.** A value is protected if it was incremented, or if
its writer declared it to be a lock. It stays so until it expires, is deleted, or gets a long value.

Example: `incr("visits")` and `add("job", "worker 1")` write protected records, and so does a later
`expire` or `set("visits", 0)`. A session or a loaded value is declared as cached data.

Redis clients cannot declare anything, and send `SET NX` for locks, sessions and cached results
alike. Such a value is protected only if it is short and expires within a minute. Otherwise it is
*undeclared*: never refused for lack of protected memory, but the evictor takes it last.

The mark is part of the value's own stamp (`clock.protected_stamp`, `clock.cached_stamp`), which the
record carries in addition to its ballot (`record.KEPT`). All nodes therefore store it, forward it,
and preserve it when they rewrite the register.
"""

import enum
import re
from typing import Final

from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import (
    STAMP_BYTES,
    cached_stamp,
    is_ballot,
    is_cached_stamp,
    is_lock_stamp,
    is_protected_stamp,
    protected_stamp,
)
from cluster.core.storage.integers import integer_of_body
from cluster.core.storage.members import member_count
from cluster.core.storage.record import SHORT_BYTES_MAX

LOCK_MS: Final = 60_000
"""An undeclared conditional write is a lock if its TTL is below this."""

DIGITS_MAX: Final = 64
"""The number of bytes by which increments may lengthen a value without adding data."""

_DECIMAL: Final = re.compile(rb"-?[0-9]+(\.[0-9]+)?\s*")


class Purpose(enum.Enum):
    """What a value is for, as far as its writer has said."""

    CACHED = enum.auto()
    UNDECLARED = enum.auto()
    PROTECTED = enum.auto()


def is_short(record: bytes) -> bool:
    """Whether a record has a value that is short enough for a lock."""
    flags = record[rec.FLAGS_AT]
    return bool(flags & rec.ENCODING_MASK) and len(record) - rec.VALUE_AT[flags] <= SHORT_BYTES_MAX


def is_number(record: bytes) -> bool:
    """Whether a record's value is a number that some client can increment."""
    flags = record[rec.FLAGS_AT]
    if flags & rec.ENCODING_MASK == rec.MSGPACK:
        return is_short(record) and integer_of_body(rec.body_of(record)) is not None
    return is_short(record) and _DECIMAL.fullmatch(record, rec.VALUE_AT[flags]) is not None


def purpose_of(record: bytes) -> Purpose:
    """Return the purpose of a record's value. Its expiry is not checked."""
    stamp = rec.value_stamp_of(record)
    if not is_ballot(stamp) or is_cached_stamp(stamp):
        return Purpose.CACHED
    if is_protected_stamp(stamp) or _is_protected_by_value(record, stamp):
        return Purpose.PROTECTED
    return Purpose.UNDECLARED if is_short(record) else Purpose.CACHED


def _is_protected_by_value(record: bytes, stamp: bytes) -> bool:
    """Whether a register that an earlier release has stored is a counter or a lock.

    Releases up to 0.9.0 marked no counters. Release 0.10.0 gave counters the same mark as short
    `bytes` from `add` or `SET NX`, many of which are sessions.
    """
    if rec.is_lease(record):
        return True
    encoding = record[rec.FLAGS_AT] & rec.ENCODING_MASK
    if is_lock_stamp(stamp):
        return encoding != rec.BYTES or not is_short(record) or is_number(record)
    return encoding == rec.MSGPACK and is_number(record)


def is_protected(record: bytes) -> bool:
    """Whether a record is a counter or a lock. Its expiry is not checked."""
    return purpose_of(record) is Purpose.PROTECTED


def must_keep(key: bytes, record: bytes) -> bool:
    """Whether a client's key is a counter or lock that eviction must keep."""
    return purpose_of(record) is Purpose.PROTECTED and not key.startswith(PREFIX)


def purpose_of_conditional(after: bytes, wall_ms: int) -> Purpose:
    """Return the purpose of an undeclared value that was written because its key was absent."""
    is_lock = is_short(after) and 0 < rec.expiry_of(after) < wall_ms + LOCK_MS
    return Purpose.PROTECTED if is_lock else Purpose.UNDECLARED


def inherited_purpose(held: bytes, after: bytes) -> Purpose:
    """Return the purpose of a value that replaces the unexpired value `held`."""
    inherits = is_short(after) or rec.body_of(held) == rec.body_of(after)
    return purpose_of(held) if inherits else Purpose.CACHED


def marked(record: bytes, purpose: Purpose) -> bytes:
    """Return a step's new record, which must have a value, with the mark that it needs, if any."""
    if purpose is Purpose.PROTECTED:
        return protected_stamp(record) + record[STAMP_BYTES:]
    if purpose is Purpose.CACHED and is_short(record):  # a long value is not mistaken for a lock
        return cached_stamp(record) + record[STAMP_BYTES:]
    return record


def adds_data(held: bytes | None, after: bytes) -> bool:
    """Whether a record with a value stores more than `held` did, apart from a counter's digits."""
    if not rec.has_value(held):
        return True
    growth = len(rec.value_of(after)) - len(rec.value_of(held))
    if 0 < growth <= DIGITS_MAX and is_protected(after):
        return member_count(rec.body_of(after)) != member_count(rec.body_of(held))
    return growth > 0

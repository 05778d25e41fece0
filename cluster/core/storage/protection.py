"""Records whether a value is cache or state, which decides whether it may be evicted.

Invariant: **state is never evicted.** The call that writes a key decides, and the value never does.
A conditional or modifying call writes state. A plain write or a new expiry keeps the purpose that
the key has, and a new key is cache. The caller can override this by declaring a `Purpose`.

Example: `SET job processing NX` writes state, and the key is still state after `SET job RESULT`.
Once it is deleted or has expired, `SET job RESULT` writes cache.

Redis clients cannot declare a purpose, so the operator can declare their databases to be caches
(`--resp-evict`). That is not stored with the values, and so also applies to existing keys.

The purpose is part of the value's own stamp (`clock.marked_stamp`), which the record carries in
addition to its ballot (`record.KEPT`). All nodes therefore store it, forward it, and preserve it
when they rewrite the register. A value that is not in a register is always cache.
"""

import re
from collections.abc import Collection
from typing import Final

from cluster.core.messages.operations import Purpose
from cluster.core.reserved_keys import PREFIX, database_of
from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, Mark, is_ballot, mark_of, marked_stamp
from cluster.core.storage.integers import integer_of_body
from cluster.core.storage.members import is_redis_collection, member_count

DIGITS_MAX: Final = 64
"""The number of bytes by which increments may lengthen a value without adding data."""

_SHORT_BYTES_MAX: Final = 128
_DECIMAL: Final = re.compile(rb"-?[0-9]+(\.[0-9]+)?\s*")


_MARKS: Final = {
    Purpose.CACHE: Mark.CACHE,
    Purpose.REDIS_STATE: Mark.REDIS_STATE,
    Purpose.STATE: Mark.STATE,
}
_PURPOSES: Final = {mark: purpose for purpose, mark in _MARKS.items()}


def purpose_of(record: bytes) -> Purpose:
    """Return the purpose of a record's value. Its expiry is not checked."""
    stamp = rec.value_stamp_of(record)
    if not is_ballot(stamp):
        return Purpose.CACHE
    mark = mark_of(stamp)
    return _PURPOSES.get(mark) or _purpose_in_earlier_release(record, mark)


def _purpose_in_earlier_release(record: bytes, mark: Mark) -> Purpose:
    """Return the purpose of a stored register whose writer has not recorded one.

    Releases up to 0.9.0 marked nothing. Release 0.10.0 gave counters the same mark as the short
    `bytes` of `SET NX`. Release 0.11.0 marked neither what Redis clients wrote nor long cache.
    """
    flags = record[rec.FLAGS_AT]
    encoding = flags & rec.ENCODING_MASK
    if not encoding:
        return Purpose.CACHE
    is_short = len(record) - rec.VALUE_AT[flags] <= _SHORT_BYTES_MAX
    if mark is Mark.EARLIER_LOCK:
        is_native = encoding != rec.BYTES or not is_short or _is_number(record)
    else:
        is_native = encoding == rec.MSGPACK and _is_number(record)
    if is_native or rec.is_lease(record):
        return Purpose.STATE
    return Purpose.REDIS_STATE if is_short or is_redis_collection(record) else Purpose.CACHE


def inherited_purpose(held: bytes | None, wall_ms: int) -> Purpose:
    """Return the purpose that a plain write gets if the key has this record."""
    return purpose_of(held) if held is not None and rec.is_visible(held, wall_ms) else Purpose.CACHE


def is_state(record: bytes) -> bool:
    """Whether a record's value was written as state. Its expiry is not checked."""
    return purpose_of(record) is not Purpose.CACHE


def must_keep(cache_databases: Collection[int], key: bytes, record: bytes) -> bool:
    """Whether a client's key is state that a node with this `--resp-evict` must not evict."""
    purpose = purpose_of(record)
    if purpose is Purpose.CACHE or key.startswith(PREFIX):
        return False
    if not cache_databases:
        return True
    database = database_of(key)
    is_shared = database == 0 and purpose is Purpose.STATE  # other clients use database 0 too
    return is_shared or database not in cache_databases


def marked(record: bytes, purpose: Purpose) -> bytes:
    """Return a step's new record, which must have a value, with its purpose in the stamp."""
    return marked_stamp(record, _MARKS[purpose]) + record[STAMP_BYTES:]


def adds_data(held: bytes | None, after: bytes) -> bool:
    """Whether a record with a value stores more than `held` did, apart from a counter's digits."""
    if not rec.has_value(held):
        return True
    growth = len(rec.value_of(after)) - len(rec.value_of(held))
    if 0 < growth <= DIGITS_MAX and is_state(after):
        members = member_count(rec.body_of(after))
        if members is None:
            return not _is_number(after)
        return members != member_count(rec.body_of(held))
    return growth > 0


def _is_number(record: bytes) -> bool:
    """Whether a record's value is a number that some client can increment."""
    flags = record[rec.FLAGS_AT]
    if len(record) - rec.VALUE_AT[flags] > _SHORT_BYTES_MAX:
        return False
    if flags & rec.ENCODING_MASK == rec.MSGPACK:
        return integer_of_body(rec.body_of(record)) is not None
    return _DECIMAL.fullmatch(record, rec.VALUE_AT[flags]) is not None

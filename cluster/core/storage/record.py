"""Records: one `bytes` object per key, the same in memory and on the wire.

    hlc (8, big-endian) | boot id (8) | flags (1) | [expiry, wall ms (8), only if EXPIRES]
        | [stamp of the value (16), only if KEPT] | value

The first 16 bytes are the stamp. From the top bit, the flags are TOMBSTONE, EXPIRES, KEPT, two bits
that must be zero, and three encoding bits. KEPT is for LINEARIZABLE records (`acceptor`), which may
have to be rewritten under a higher stamp while their value stays the same. Such a record also
carries the value's original stamp, which is the one that clients see. A register's value has a
separate stamp from the start, which records its purpose (`protection`).

A tombstone is 17 bytes long, and has no encoding, expiry or value. An expired record may drop its
value and become an expiry marker (encoding GONE, 25 bytes). It keeps its stamp and expiry, and
therefore its version.

**Why merge is max.** Replicas keep the record with the higher stamp. Ties go to a tombstone, then
to an expiring record, then to the higher (KEPT, encoding), the later expiry and the greater value.
Bytes compare at the first position where they differ, and the fields are laid out in exactly this
order. The stamp is big-endian and has a fixed width, and the flag bits are ordered by rank. If the
flags are equal, both records have the same layout, so expiry is compared with expiry and value with
value. The order of records therefore *is* the total order of `bytes`. Since `max` is commutative,
associative and idempotent, replicas that have seen the same records converge, regardless of order
and duplicates.

Dropping a value deliberately moves a record down in this order, as GONE ranks below every encoding.
A touch that reaches a replica after it dropped the value thus restores it, with the later expiry.

This module reads no clock and does not decode values. Clients encode and decode them.
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeGuard

from cluster.core.storage.clock import (
    STAMP_BYTES,
    Mark,
    above,
    hlc_of,
    is_ballot,
    mark_of,
    wall_ms_of,
)
from cluster.core.types import (
    COUNTER_BITS,
    NO_STAMP,
    VALUE_BYTES_MAX,
    WALL_MS_MAX,
    CoreError,
    Stamp,
)

TOMBSTONE: Final = 0x80
EXPIRES: Final = 0x40
KEPT: Final = 0x20
_RESERVED: Final = 0x18
ENCODING_MASK: Final = 0x07

GONE: Final = 0
BYTES: Final = 1
STR: Final = 2
MSGPACK: Final = 3
CUSTOM: Final = 4

FLAGS_AT: Final = STAMP_BYTES
HEADER_BYTES: Final = STAMP_BYTES + 1
EXPIRY_BYTES: Final = 8
_EXPIRY_END: Final = HEADER_BYTES + EXPIRY_BYTES
_VERSION_FLAGS: Final = TOMBSTONE | EXPIRES

VALUE_AT: Final = tuple(
    HEADER_BYTES + (EXPIRY_BYTES if flags & EXPIRES else 0) + (STAMP_BYTES if flags & KEPT else 0)
    for flags in range(256)
)
"""The offset of a record's value, indexed by its flags byte."""

ENCODING_BYTES: Final = 1
"""The size of the encoding prefix that precedes the value in a body."""

NO_EXPIRY: Final = 0
"""The expiry of a record that never expires."""

NO_VERSION: Final = b""
"""The `version` of a key without a record."""

LONG_AGO_MS: Final = 1
"""The earliest expiry."""

FIXED_EXPIRY: Final = 1 << 52
"""To set an absolute expiry, pass this plus that time as `ttl_ms`."""

LOCK_SUFFIX: Final = b":lock"
LOADING_SUFFIX: Final = b":load"
LEASE_SUFFIXES: Final = (LOCK_SUFFIX, LOADING_SUFFIX)
"""The key suffixes that all client releases use for lock leases and load leases."""

FIXED_LEASE_PREFIX: Final = b"\0hypercache-lock:"
"""The prefix of the `bytes` value of a Django lock, which can have any key and need not expire."""

LEASE_OWNER_BITS: Final = 64
_LEASE_DIGITS: Final = LEASE_OWNER_BITS // 4
_HEXADECIMAL: Final = b"0123456789abcdef"

_BYTE: Final = tuple(bytes((flags,)) for flags in range(256))
_ZERO_STAMP: Final = bytes(STAMP_BYTES)
_ZERO_STAMP_END: Final = _ZERO_STAMP + b"\xff"
"""An upper bound on records with an all-zero stamp, since valid flags are below 0xff."""
_PLAIN: Final = frozenset((BYTES, STR, MSGPACK, CUSTOM))
_EXPIRING: Final = frozenset(each | EXPIRES for each in _PLAIN)
_DELETED: Final = {TOMBSTONE}
_ONLY_BYTES: Final = {bytes}
flags_of: Final[Callable[[bytes], int]] = operator.itemgetter(FLAGS_AT)
"""Returns a record's flags byte: TOMBSTONE, EXPIRES, KEPT and the encoding."""


class InvalidRecordError(CoreError):
    """Raised for a record from another node that is malformed or exceeds a limit."""


def make(stamp: Stamp, body: bytes, expiry_ms: int = NO_EXPIRY) -> bytes:
    """Create a record from a stamp and a validated client body (`encoding byte | value`).

    Args:
        stamp: the 16-byte stamp.
        body: a body that `replicator.replication.admission` has accepted.
        expiry_ms: the absolute wall clock expiry time, or `NO_EXPIRY`.
    """
    if not expiry_ms:
        return stamp + body
    encoding = body[0]
    expiry = expiry_ms.to_bytes(EXPIRY_BYTES, "big")
    return stamp + _BYTE[encoding | EXPIRES] + expiry + body[ENCODING_BYTES:]


def expiry_after(wall_ms: int, ttl_ms: int) -> int:
    """Return the expiry of a value written at `wall_ms` with a non-zero `ttl_ms`."""
    if ttl_ms < FIXED_EXPIRY:
        return wall_ms + ttl_ms
    fixed_expiry_ms = ttl_ms - FIXED_EXPIRY
    return max(wall_ms + 1, fixed_expiry_ms)


def tombstone(stamp: Stamp) -> bytes:
    """Create the record for a key that was deleted at this stamp."""
    return stamp + _BYTE[TOMBSTONE]


def stamp_of(record: bytes) -> Stamp:
    """Return a record's stamp, which is its first 16 bytes."""
    return record[:STAMP_BYTES]


def expiry_of(record: bytes) -> int:
    """Return the record's expiry in wall clock milliseconds, or `NO_EXPIRY`."""
    if record[FLAGS_AT] & EXPIRES:
        return int.from_bytes(record[HEADER_BYTES:_EXPIRY_END], "big")
    return NO_EXPIRY


def value_of(record: bytes) -> bytes:
    """Return the encoded value, which is empty for tombstones and expiry markers."""
    return record[VALUE_AT[record[FLAGS_AT]] :]


def head_of(record: bytes) -> bytes:
    """Return the part of a record that precedes its value."""
    return record[: VALUE_AT[record[FLAGS_AT]]]


def body_of(record: bytes) -> bytes:
    """Return `encoding byte | value`, as a client sends and receives it."""
    flags = record[FLAGS_AT]
    if flags > ENCODING_MASK:
        return _BYTE[flags & ENCODING_MASK] + record[VALUE_AT[flags] :]
    return record[FLAGS_AT:]


def has_value(record: bytes | None) -> TypeGuard[bytes]:
    """Whether the record exists and is not a tombstone or marker. Its expiry is not checked."""
    return record is not None and record[FLAGS_AT] & ENCODING_MASK != GONE


def is_tombstone(record: bytes) -> bool:
    """Whether the record is a tombstone."""
    return record[FLAGS_AT] >= TOMBSTONE


def is_expired(record: bytes, wall_ms: int) -> bool:
    """Whether the record has expired; its last valid millisecond is the one before the expiry."""
    if record[FLAGS_AT] & EXPIRES:
        return int.from_bytes(record[HEADER_BYTES:_EXPIRY_END], "big") <= wall_ms
    return False


def is_visible(record: bytes, wall_ms: int) -> bool:
    """Whether a reader at this time gets a value: the record is neither deleted nor expired."""
    flags = record[FLAGS_AT]
    if not flags & ENCODING_MASK:
        return False
    if flags & EXPIRES:
        return int.from_bytes(record[HEADER_BYTES:_EXPIRY_END], "big") > wall_ms
    return True


def expiry_marker(record: bytes) -> bytes:
    """Return an expiring record's marker, which has the same stamp and expiry but no value."""
    flags = record[FLAGS_AT]
    assert flags & EXPIRES, "only a record that expires can be gone"
    return stamp_of(record) + _BYTE[EXPIRES] + record[HEADER_BYTES:_EXPIRY_END]


def value_stamp_of(record: bytes) -> Stamp:
    """Return the value's original stamp, which is the record's stamp unless it is KEPT."""
    flags = record[FLAGS_AT]
    if not flags & KEPT:
        return record[:STAMP_BYTES]
    end = VALUE_AT[flags]
    return record[end - STAMP_BYTES : end]


def reading_since(record: bytes) -> int:
    """Return the clock reading since which the key has had its value, or has had none.

    For an expiry marker this is its expiry or its stamp, whichever is earlier.
    """
    reading = hlc_of(value_stamp_of(record))
    if record[FLAGS_AT] & (EXPIRES | ENCODING_MASK) == EXPIRES:
        return min(reading, expiry_of(record) << COUNTER_BITS)
    return reading


def absent(stamp: Stamp, since_ms: int = LONG_AGO_MS) -> bytes:
    """Create the record for a key that has had no value since `since_ms`."""
    return stamp + _BYTE[EXPIRES] + since_ms.to_bytes(EXPIRY_BYTES, "big")


def rewritten_as(record: bytes, stamp: Stamp, expiry_ms: int = NO_EXPIRY) -> bytes:
    """Return the record under a higher stamp, preserving its value's original stamp.

    A record without a value becomes `absent` since its expiry or deletion, because a tombstone has
    no room for a second stamp.

    Args:
        record: any record.
        stamp: a LINEARIZABLE stamp.
        expiry_ms: the new expiry, or 0 to keep the current one.
    """
    flags = record[FLAGS_AT]
    if not flags & ENCODING_MASK:
        return absent(stamp, expiry_of(record) or wall_ms_of(record) or LONG_AGO_MS)
    expiry_ms = expiry_ms or expiry_of(record)
    expiry = expiry_ms.to_bytes(EXPIRY_BYTES, "big") if expiry_ms else b""
    flags = flags & ENCODING_MASK | KEPT | (EXPIRES if expiry_ms else 0)
    return stamp + _BYTE[flags] + expiry + value_stamp_of(record) + value_of(record)


def as_seen(record: bytes, wall_ms: int) -> bytes:
    """Return the record as a client sees it.

    A KEPT record gets its value's original stamp. An expired record becomes an expiry marker, even
    if the replica still holds the value.
    """
    flags = record[FLAGS_AT]
    if flags & EXPIRES and is_expired(record, wall_ms):
        return expiry_marker(record)
    if not flags & KEPT:
        return record
    expiry = record[HEADER_BYTES:_EXPIRY_END] if flags & EXPIRES else b""
    return value_stamp_of(record) + _BYTE[flags & ~KEPT] + expiry + value_of(record)


def lease_body(owner: int) -> bytes:
    """Create the body that a client writes to lease a key. Only that client knows `owner`."""
    return _BYTE[STR] + b"%0*x" % (_LEASE_DIGITS, owner)


def is_lease(record: bytes) -> bool:
    """Whether a record may be a lease, such as a lock, judging by its value."""
    flags = record[FLAGS_AT]
    if not (flags & EXPIRES and flags & ENCODING_MASK == STR and is_ballot(record)):
        return record.startswith(FIXED_LEASE_PREFIX, VALUE_AT[flags])
    value = value_of(record)
    has_owner = len(value) == _LEASE_DIGITS and not value.strip(_HEXADECIMAL)
    return has_owner and mark_of(value_stamp_of(record)) is not Mark.CACHE


def is_client_lease(key: bytes, record: bytes) -> bool:
    """Whether a record is a lease of the Python client, which is neither evicted nor exported."""
    if record.startswith(FIXED_LEASE_PREFIX, VALUE_AT[record[FLAGS_AT]]):
        return True
    return key.endswith(LEASE_SUFFIXES) and is_lease(record)


def ends_by_its_ballot(record: bytes) -> bool:
    """Whether a record is a register that has no expiry later than its ballot.

    This can be true of a value whose TTL is shorter than the clock skew. Owners keep such a value
    until it is sealed or purged, since its marker would be mistaken for a seal.
    """
    return is_ballot(record) and expiry_of(record) <= wall_ms_of(record)


def prolonged(record: bytes, expiry_ms: int) -> bytes:
    """Return the touched record, with the same stamp and an expiry no earlier than `expiry_ms`.

    The stamp is unchanged, so a concurrent newer write always wins over a touch. A touch never
    shortens a record's life, and leaves a record without an expiry unchanged.

    The record must have a value: a touch cannot restore a deleted key or an expiry marker.
    """
    flags = record[FLAGS_AT]
    assert flags & ENCODING_MASK, "only a record with a value can be touched"
    assert 0 < expiry_ms <= WALL_MS_MAX
    if not flags & EXPIRES or expiry_of(record) >= expiry_ms:
        return record
    assert not flags & KEPT, "what is kept is touched by writing it"
    expiry = expiry_ms.to_bytes(EXPIRY_BYTES, "big")
    return record[:HEADER_BYTES] + expiry + record[_EXPIRY_END:]


def expiring_at(record: bytes, expiry_ms: int) -> bytes:
    """Return the record with exactly this expiry, earlier or later, or with none if it is 0.

    The stamp is incremented by one, so that the result wins over the original even with an earlier
    or no expiry, but loses to any newer write. If the expiry is unchanged, the same object is
    returned.
    """
    if expiry_ms == expiry_of(record):
        return record
    return make(above(record), body_of(record), expiry_ms)


def version(record: bytes) -> bytes:
    """Return the version that owners compare: the record's stamp, deletion flag and expiry.

    It is at most 25 bytes long. It omits the value and encoding, so that an owner that has dropped
    an expired value agrees with one that still has it. Apart from that, versions sort like their
    records. The version of a value without an expiry is just its stamp.
    """
    flags = record[FLAGS_AT]
    if flags < EXPIRES:
        return record[:STAMP_BYTES]
    return record[:STAMP_BYTES] + _BYTE[flags & _VERSION_FLAGS] + record[HEADER_BYTES:_EXPIRY_END]


def merge(a: bytes, b: bytes) -> bytes:
    """Return the record that wins a merge. The module docstring explains why this is `max`."""
    return max(a, b)


def are_plain(records: Iterable[bytes | None]) -> bool:
    """Whether each record is None or a plain value without expiry, which `as_seen` leaves alone."""
    return {record[FLAGS_AT] for record in records if record is not None} <= _PLAIN


def unusual_among(records: Sequence[bytes | None], wall_ms: int) -> list[int]:
    """Return the positions of the records that have no value, have expired or are KEPT.

    Clients see all other records unchanged.
    """
    now = wall_ms.to_bytes(EXPIRY_BYTES, "big")
    return [
        at
        for at, record in enumerate(records)
        if record is not None
        and (flags := record[FLAGS_AT]) not in _PLAIN
        and (flags not in _EXPIRING or record[HEADER_BYTES:_EXPIRY_END] <= now)
    ]


def without_known(records: Sequence[bytes | None], known: Sequence[Stamp]) -> list[bytes | None]:
    """Strip the values that the reader already has, given its `known` value stamp for each record.

    Stamps, flags and expiries remain, so the reader can evaluate these records like complete ones.
    """
    return [
        head_of(record) if record is not None and value_stamp_of(record) == stamp else record
        for record, stamp in zip(records, known, strict=False)
    ]


def with_known(record: bytes | None, known: bytes) -> bytes | None:
    """Undo `without_known`, given the reader's `known` record. Both must come from `as_seen`."""
    if record is None or stamp_of(record) != stamp_of(known):
        return record
    if record[FLAGS_AT] & ENCODING_MASK == GONE:
        return record
    head = head_of(record)
    return known if known.startswith(head) else head + value_of(known)


def check_many(
    records: Sequence[bytes], value_bytes_max: int = VALUE_BYTES_MAX
) -> tuple[bytes, bytes]:
    """Validate records from another node, with a fast path for common batches.

    A batch of only tombstones, or only values without an expiry, needs no Python-level loop.

    Args:
        records: the records to validate.
        value_bytes_max: the maximum value size. Pass `--value-max` only for new client values.

    Returns:
        The lowest and the highest record, which bound all the stamps. Both are empty if there are
        no records.

    Raises:
        InvalidRecordError: a record is malformed or exceeds the limit.
    """
    if not records:
        return NO_STAMP, NO_STAMP
    if len(records) == 1:
        only = check(records[0], value_bytes_max)
        return only, only
    if set(map(type, records)) == _ONLY_BYTES and min(map(len, records)) >= HEADER_BYTES:
        flags = set(map(flags_of, records))
        longest = max(map(len, records)) - HEADER_BYTES
        is_deletes = flags == _DELETED and not longest
        if is_deletes or (flags <= _PLAIN and longest <= value_bytes_max):
            lowest = min(records)
            # Otherwise a record has an all-zero stamp, which `check` reports below.
            if lowest > _ZERO_STAMP_END:
                return lowest, max(records)
    for record in records:
        check(record, value_bytes_max)
    return min(records), max(records)


def check(record: bytes, value_bytes_max: int) -> bytes:
    """Validate a record from another node, and return it.

    Raises:
        InvalidRecordError: it is malformed or exceeds the limit; the message says how.
    """
    if type(record) is not bytes or len(record) < HEADER_BYTES:
        raise InvalidRecordError(f"a record is at least {HEADER_BYTES} bytes")
    flags = record[FLAGS_AT]
    if record[:STAMP_BYTES] == _ZERO_STAMP:
        raise InvalidRecordError("a record without a stamp")
    if flags & _RESERVED or flags & ENCODING_MASK > CUSTOM:
        raise InvalidRecordError(f"unknown flags {flags:#04x} of a record")
    if flags & TOMBSTONE:
        if flags != TOMBSTONE or len(record) > HEADER_BYTES:
            raise InvalidRecordError("a tombstone carries neither expiry nor value")
        return record
    start = HEADER_BYTES
    if flags & EXPIRES:
        start = _EXPIRY_END
        if len(record) < start or not 0 < expiry_of(record) <= WALL_MS_MAX:
            raise InvalidRecordError("an expiring record without a sane expiry")
    if flags & KEPT:
        start += STAMP_BYTES
        if (
            len(record) < start
            or not is_ballot(record)
            or value_stamp_of(record) >= stamp_of(record)
        ):
            raise InvalidRecordError("a kept value without a sane stamp of its own")
    if not flags & ENCODING_MASK and (flags != EXPIRES or len(record) > start):
        raise InvalidRecordError("a record without encoding is an expired one without value")
    if len(record) - start > value_bytes_max:
        size = len(record) - start
        raise InvalidRecordError(f"a value of {size} bytes: the limit is {value_bytes_max}")
    return record

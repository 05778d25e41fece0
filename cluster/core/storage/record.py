"""Records: one `bytes` object per key, the same in memory and on the wire.

    hlc (8, big-endian) | boot id (8) | flags (1) | [expiry, wall ms (8), only if EXPIRES]
        | [stamp of the value (16), only if KEPT] | value

The first 16 bytes are the stamp. The flags are, from the top: TOMBSTONE, EXPIRES, KEPT, two bits
that must be zero, and three bits of encoding. KEPT is for records of level LINEARIZABLE
(`acceptor`). Such a record may have to be written again under a higher stamp without a change of
its value. Then it also carries the stamp that the value was written with, which is the one that
clients see. A lock has such a stamp from the start (`replicator.paxos.locks`).

A tombstone is 17 bytes long: no encoding, no expiry, no value. An expired record may drop its value
and become an expiry marker (encoding GONE, 25 bytes). It keeps its stamp and expiry, and with them
its version.

**Why merge is max.** Two replicas keep the record with the higher stamp. At equal stamps they keep
a tombstone over a value, an expiring record over one that does not expire, the one with the higher
(kept, encoding), the later expiry, the greater value. Bytes compare at the first position where
they differ, and the fields are in just this order: the stamp has a fixed width and is big-endian;
the flags are one byte whose bits are in order of rank; if the flags are equal then both records
have an expiry or neither has, so expiry is compared with expiry and value with value. Hence the
order of records *is* the order of `bytes`, which is total, and `max` of a total order is
commutative, associative and idempotent: a semilattice, in which replicas that have seen the same
records in any order, any number of times, hold the same.

Dropping a value goes against this order on purpose: GONE ranks below every encoding. So if a touch
reaches a replica that has already dropped the value, it restores the value with the later expiry.

This module does not read clocks and does not look into values; the SDK encodes and decodes them.
"""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeGuard

from cluster.core.storage.clock import (
    STAMP_BYTES,
    above,
    hlc_of,
    is_ballot,
    is_lock_stamp,
    is_no_lock_stamp,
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
"""By the flags of a record, the offset at which its value begins."""

ENCODING_BYTES: Final = 1
"""Length of the encoding with which a body begins; the value follows it."""

NO_EXPIRY: Final = 0
"""The expiry of a record that never expires."""

NO_VERSION: Final = b""
"""The `version` of a key without a record."""

LONG_AGO_MS: Final = 1
"""The earliest expiry."""

FIXED_EXPIRY: Final = 1 << 52
"""This plus a time, as the `ttl_ms` of a write, is that very expiry. Nodes of 0.2.0 refuse it."""

TOKEN_BYTES_MAX: Final = 128
"""Longest value of a lock. Longer ones that are added to a cache are evicted like others."""

LOCK_SUFFIX: Final = b":lock"
LOADING_SUFFIX: Final = b":load"
LEASE_SUFFIXES: Final = (LOCK_SUFFIX, LOADING_SUFFIX)
"""The endings of the keys that the client of every release leases: for locks, and for loads."""

FIXED_LEASE_PREFIX: Final = b"\0hypercache-lock:"
"""Begins the `bytes` value of a lease that is not renewed, such as a Django lock. Its key can be
any key, and it need not expire."""

LEASE_OWNER_BITS: Final = 64
_LEASE_DIGITS: Final = LEASE_OWNER_BITS // 4
_HEXADECIMAL: Final = b"0123456789abcdef"

_BYTE: Final = tuple(bytes((flags,)) for flags in range(256))
_ZERO_STAMP: Final = bytes(STAMP_BYTES)
_ZERO_STAMP_END: Final = _ZERO_STAMP + b"\xff"
"""A value above every record without a stamp that `check` would look at: their flags are below
0xff."""
_PLAIN: Final = frozenset((BYTES, STR, MSGPACK, CUSTOM))
_EXPIRING: Final = frozenset(each | EXPIRES for each in _PLAIN)
_DELETED: Final = {TOMBSTONE}
_ONLY_BYTES: Final = {bytes}
flags_of: Final[Callable[[bytes], int]] = operator.itemgetter(FLAGS_AT)
"""The flags byte of a record: TOMBSTONE, EXPIRES, KEPT and the encoding."""


class InvalidRecordError(CoreError):
    """Raised for a record from another node that breaks the format or exceeds a limit."""


def make(stamp: Stamp, body: bytes, expiry_ms: int = NO_EXPIRY) -> bytes:
    """Makes a record from a stamp and a checked client body (`encoding byte | value`).

    Args:
        stamp: 16 bytes.
        body: a body that `replicator.replication.admission` has accepted.
        expiry_ms: absolute wall clock time of expiry, or `NO_EXPIRY`.
    """
    if not expiry_ms:
        return stamp + body
    encoding = body[0]
    expiry = expiry_ms.to_bytes(EXPIRY_BYTES, "big")
    return stamp + _BYTE[encoding | EXPIRES] + expiry + body[ENCODING_BYTES:]


def expiry_after(wall_ms: int, ttl_ms: int) -> int:
    """The expiry of a value that is written at this time, with a `ttl_ms` other than 0."""
    if ttl_ms < FIXED_EXPIRY:
        return wall_ms + ttl_ms
    fixed_expiry_ms = ttl_ms - FIXED_EXPIRY
    return max(wall_ms + 1, fixed_expiry_ms)


def tombstone(stamp: Stamp) -> bytes:
    """Makes the record of a key that was deleted at this stamp."""
    return stamp + _BYTE[TOMBSTONE]


def stamp_of(record: bytes) -> Stamp:
    """The stamp of a record: its first 16 bytes."""
    return record[:STAMP_BYTES]


def expiry_of(record: bytes) -> int:
    """Absolute wall clock milliseconds at which the record expires, or `NO_EXPIRY`."""
    if record[FLAGS_AT] & EXPIRES:
        return int.from_bytes(record[HEADER_BYTES:_EXPIRY_END], "big")
    return NO_EXPIRY


def value_of(record: bytes) -> bytes:
    """The encoded value; empty for tombstones and expiry markers."""
    return record[VALUE_AT[record[FLAGS_AT]] :]


def head_of(record: bytes) -> bytes:
    """All of a record that stands before its value."""
    return record[: VALUE_AT[record[FLAGS_AT]]]


def body_of(record: bytes) -> bytes:
    """`encoding byte | value`, as a client sends and receives it."""
    flags = record[FLAGS_AT]
    if flags > ENCODING_MASK:
        return _BYTE[flags & ENCODING_MASK] + record[VALUE_AT[flags] :]
    return record[FLAGS_AT:]


def has_value(record: bytes | None) -> TypeGuard[bytes]:
    """Whether there is a record that is no tombstone or marker. This does not check its expiry."""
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
    """Makes the expiry marker of an expiring record: same stamp, same expiry, no value."""
    flags = record[FLAGS_AT]
    assert flags & EXPIRES, "only a record that expires can be gone"
    return stamp_of(record) + _BYTE[EXPIRES] + record[HEADER_BYTES:_EXPIRY_END]


def value_stamp_of(record: bytes) -> Stamp:
    """The stamp that the value was written with: that of the record, unless it is KEPT."""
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
    """Makes the record of a key that has had no value since this time, in milliseconds."""
    return stamp + _BYTE[EXPIRES] + since_ms.to_bytes(EXPIRY_BYTES, "big")


def rewritten_as(record: bytes, stamp: Stamp, expiry_ms: int = NO_EXPIRY) -> bytes:
    """The record under a higher stamp, together with the stamp that its value was written with.

    A record without a value becomes `absent` since its expiry or delete: a tombstone has no room
    for a second stamp.

    Args:
        record: any record.
        stamp: a stamp of level LINEARIZABLE.
        expiry_ms: the new expiry; 0 keeps the present one.
    """
    flags = record[FLAGS_AT]
    if not flags & ENCODING_MASK:
        return absent(stamp, expiry_of(record) or wall_ms_of(record) or LONG_AGO_MS)
    expiry_ms = expiry_ms or expiry_of(record)
    expiry = expiry_ms.to_bytes(EXPIRY_BYTES, "big") if expiry_ms else b""
    flags = flags & ENCODING_MASK | KEPT | (EXPIRES if expiry_ms else 0)
    return stamp + _BYTE[flags] + expiry + value_stamp_of(record) + value_of(record)


def as_seen(record: bytes, wall_ms: int) -> bytes:
    """The record as a client sees it.

    It has the stamp that its value was written with. An expired one has no value, though a replica
    may still hold it.
    """
    flags = record[FLAGS_AT]
    if flags & EXPIRES and is_expired(record, wall_ms):
        return expiry_marker(record)
    if not flags & KEPT:
        return record
    expiry = record[HEADER_BYTES:_EXPIRY_END] if flags & EXPIRES else b""
    return value_stamp_of(record) + _BYTE[flags & ~KEPT] + expiry + value_of(record)


def lease_body(owner: int) -> bytes:
    """Makes the value that a client writes to lease a key: a number that only this client knows."""
    return _BYTE[STR] + b"%0*x" % (_LEASE_DIGITS, owner)


def is_lease(record: bytes) -> bool:
    """Whether a record may be a lease, such as a lock, judging by its value."""
    flags = record[FLAGS_AT]
    if not (flags & EXPIRES and flags & ENCODING_MASK == STR and is_ballot(record)):
        return record.startswith(FIXED_LEASE_PREFIX, VALUE_AT[flags])
    value = value_of(record)
    has_owner = len(value) == _LEASE_DIGITS and not value.strip(_HEXADECIMAL)
    return has_owner and not is_no_lock_stamp(value_stamp_of(record))


def is_client_lease(key: bytes, record: bytes) -> bool:
    """Whether a record is a lease of the Python client, which is neither evicted nor exported."""
    if record.startswith(FIXED_LEASE_PREFIX, VALUE_AT[record[FLAGS_AT]]):
        return True
    return key.endswith(LEASE_SUFFIXES) and is_lease(record)


def ends_by_its_ballot(record: bytes) -> bool:
    """Whether a record is a register's, and has no expiry after its ballot.

    A value can be such a record if its life is shorter than clocks differ. Owners keep it until it
    is sealed or purged, since its marker would pass for a seal.
    """
    return is_ballot(record) and expiry_of(record) <= wall_ms_of(record)


def is_token(record: bytes) -> bool:
    """Whether a record has a value that is short enough for a lock."""
    flags = record[FLAGS_AT]
    return bool(flags & ENCODING_MASK) and len(record) - VALUE_AT[flags] <= TOKEN_BYTES_MAX


def is_lock(record: bytes) -> bool:
    """Whether a value was written as a lock (`replicator.paxos.locks`).

    It may still lack its expiry.
    """
    stamp = value_stamp_of(record)
    if not is_ballot(stamp) or is_no_lock_stamp(stamp):
        return False
    return is_lock_stamp(stamp) or is_lock_of_release_0_4(record)


def is_lock_of_release_0_4(record: bytes) -> bool:
    """Whether a register looks like a lock from a node that notes none: up to release 0.4.0.

    That is a lease, or the token of a Redis client: a few bytes that expire.
    """
    is_bytes = record[FLAGS_AT] & ~KEPT == EXPIRES | BYTES
    return is_token(record) if is_bytes else is_lease(record)


def prolonged(record: bytes, expiry_ms: int) -> bytes:
    """The touched record: same stamp, expiry not before `expiry_ms`.

    Since the stamp stays, a newer write that happens at the same time always wins over a touch. A
    touch never shortens: a later expiry stays, and a record that never expires stays so.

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
    """The record with exactly this expiry, earlier or later than its own; 0 for none.

    Its stamp is the next one above the record's. Only so can it win with an earlier expiry or
    without one, while a newer write always wins over it. If the expiry stays the same, the same
    object is returned.
    """
    if expiry_ms == expiry_of(record):
        return record
    return make(above(record), body_of(record), expiry_ms)


def version(record: bytes) -> bytes:
    """The version of a record, which owners compare: stamp, whether deleted, expiry.

    It has at most 25 bytes. It leaves out value and encoding, so that an owner that has dropped an
    expired value agrees with one that still has it. Versions order like their records, apart from
    what is left out. The version of a value without expiry is just its stamp.
    """
    flags = record[FLAGS_AT]
    if flags < EXPIRES:
        return record[:STAMP_BYTES]
    return record[:STAMP_BYTES] + _BYTE[flags & _VERSION_FLAGS] + record[HEADER_BYTES:_EXPIRY_END]


def merge(a: bytes, b: bytes) -> bytes:
    """The record that a replica keeps of two; see the proof in the module's docstring."""
    return max(a, b)


def are_plain(records: Iterable[bytes | None]) -> bool:
    """Whether each record is an ordinary value without expiry, or None: clients see it as it is."""
    return {record[FLAGS_AT] for record in records if record is not None} <= _PLAIN


def unusual_among(records: Sequence[bytes | None], wall_ms: int) -> list[int]:
    """The positions of records that have no value, have expired or are KEPT.

    Clients see all others as they are.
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
    """Cut off the values that a reader has already; `known` has a stamp of a value for each record.

    Stamps, flags and expiry stay, so the reader can judge these records like whole ones.
    """
    return [
        head_of(record) if record is not None and value_stamp_of(record) == stamp else record
        for record, stamp in zip(records, known, strict=False)
    ]


def with_known(record: bytes | None, known: bytes) -> bytes | None:
    """Undo `without_known` for a reader that has the record `known`. Both are `as_seen`."""
    if record is None or stamp_of(record) != stamp_of(known):
        return record
    if record[FLAGS_AT] & ENCODING_MASK == GONE:
        return record
    head = head_of(record)
    return known if known.startswith(head) else head + value_of(known)


def check_many(
    records: Sequence[bytes], value_bytes_max: int = VALUE_BYTES_MAX
) -> tuple[bytes, bytes]:
    """Checks records that came from another node, quickly if they are ordinary ones.

    Values without expiry differ only in length and encoding. Whether all records are such, and well
    formed, is seen without looking at each in Python.

    Args:
        records: to check.
        value_bytes_max: longest value; `--value-max` only for new values of clients.

    Returns:
        The lowest and the highest record, between which all stamps are; both empty if there are no
        records.

    Raises:
        InvalidRecordError: a record is not well formed or exceeds the limit.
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
            # Otherwise a record lacks its stamp, which `check` reports below.
            if lowest > _ZERO_STAMP_END:
                return lowest, max(records)
    for record in records:
        check(record, value_bytes_max)
    return min(records), max(records)


def check(record: bytes, value_bytes_max: int) -> bytes:
    """Returns a record that came from another node if it is well formed and within the limit.

    Raises:
        InvalidRecordError: it is not; the message says what is wrong.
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

"""Scans one replica's records a page at a time, tolerating concurrent changes."""

from collections.abc import Iterable
from heapq import nlargest
from itertools import compress
from operator import itemgetter
from typing import Final

import attrs

from cluster.core.reserved_keys import PREFIX, without_reserved
from cluster.core.storage.claims import is_claim
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.record import (
    ENCODING_MASK,
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    TOMBSTONE,
    is_client_lease,
    is_visible,
)
from cluster.core.storage.table import RecordTable
from cluster.core.types import CoreError

SCAN_LIMIT_DEFAULT: Final = 1000
SCAN_LIMIT_MAX: Final = 10_000
"""The maximum number of records in one page of a scan."""

SCAN_LOOKED_MAX: Final = 5_000
"""A page ends at the next partition boundary after this many records were examined (about 1 ms),
however few matched. A matching record counts three times.
"""

LARGEST_LOOKED_MAX: Final = 3_000
"""`largest` stops at the next partition boundary after examining this many records (about 1 ms)."""

_BEFORE_ALL_KEYS: Final = b""

JUST_EXPIRED_MS: Final = 1_000
"""How long after its expiry a value may still be served or refreshed by another node."""


class InvalidCursorError(CoreError):
    """Raised for a cursor that does not come from a scan of this table."""


@attrs.frozen
class ScanPage:
    """One page of a scan.

    Attributes:
        keys: the keys, in scan order.
        cursor: where the next page begins, or "" after the last page. Any page may be short or
            empty, not just the last.
    """

    keys: list[bytes]
    cursor: str


def scan(
    table: RecordTable,
    cursor: str = "",
    limit: int = SCAN_LIMIT_DEFAULT,
    prefix: bytes = b"",
    part: bytes = b"",
    wall_ms: int | None = None,
    *,
    with_claims: bool = False,
    only_deleted: bool = False,
) -> ScanPage:
    """Return one page of keys, ordered by partition and then by key.

    A key that exists throughout a scan is returned exactly once, whatever is written meanwhile. A
    key that is added meanwhile may or may not be returned.

    Args:
        table: the table to scan.
        cursor: "" for the first page, and then the previous page's cursor.
        limit: the maximum page size, from 1 to `SCAN_LIMIT_MAX`.
        prefix: return only keys with this prefix. Reserved keys are returned only if the prefix is
            itself reserved.
        part: return only keys that contain this substring.
        wall_ms: omit records that are not visible at this wall clock time. If None, return all.
        with_claims: return the keys that a clear deletes. They include those that are claimed or
            have just expired, but no locks.
        only_deleted: return the keys that have a tombstone instead.

    Raises:
        InvalidCursorError: the cursor is not from a scan of this table.
    """
    assert 1 <= limit <= SCAN_LIMIT_MAX
    partition, after = _position(table, cursor)
    found: list[bytes] = []
    looked = 0
    for number in range(partition, table.partitions):
        if looked >= SCAN_LOOKED_MAX:
            return ScanPage(found, f"{number:x}.")
        records = table.partition(number)
        if not (records or after):
            continue
        keys = [key for key in records if key.startswith(prefix)] if prefix else [*records]
        if after or part:
            keys = [key for key in keys if key > after and part in key]
            after = _BEFORE_ALL_KEYS  # the cursor applies only to the first partition
        held = records.values() if len(keys) == len(records) else map(records.__getitem__, keys)
        if only_deleted:
            keys = [*compress(keys, map(TOMBSTONE.__le__, map(itemgetter(FLAGS_AT), held)))]
        elif wall_ms is not None:
            keys = (_deletable if with_claims else visible_keys)(keys, held, wall_ms)
        looked += len(records) + 2 * len(keys)
        keys.sort()
        if keys and keys[-1] >= PREFIX:
            keys = without_reserved(keys, prefix)
        found += keys[: limit - len(found)]
        if len(found) == limit:
            return ScanPage(found, f"{number:x}.{found[-1].hex()}")
    return ScanPage(found, cursor="")


def visible_keys(keys: Iterable[bytes], records: Iterable[bytes], wall_ms: int) -> list[bytes]:
    """Filter keys by an inlined `is_visible`, which is twice as fast as a call per record."""
    wall, expiry = wall_ms.to_bytes(EXPIRY_BYTES), slice(HEADER_BYTES, HEADER_BYTES + EXPIRY_BYTES)
    return [
        key
        for key, record in zip(keys, records, strict=True)
        if (flags := record[FLAGS_AT]) & ENCODING_MASK
        and (flags < EXPIRES or record[expiry] > wall)
    ]


def _deletable(keys: list[bytes], records: Iterable[bytes], wall_ms: int) -> list[bytes]:
    """Select values and claims, including those that may have expired only by this node's clock.

    Locks are left to their holders. So are tombstones and the markers of registers, which may be
    locks again by the time that they would be deleted.
    """
    wall = max(0, wall_ms - JUST_EXPIRED_MS).to_bytes(EXPIRY_BYTES)
    expiry = slice(HEADER_BYTES, HEADER_BYTES + EXPIRY_BYTES)
    return [
        key
        for key, record in zip(keys, records, strict=True)
        if ((flags := record[FLAGS_AT]) < EXPIRES or (flags < TOMBSTONE and record[expiry] > wall))
        and (flags & ENCODING_MASK or not is_ballot(record) or is_claim(record, wall_ms))
        and not is_client_lease(key, record)
    ]


def largest(
    table: RecordTable, partition: int, limit: int, wall_ms: int, over: int = 0
) -> tuple[list[tuple[int, bytes]], int | None]:
    """Find the largest visible records in a run of partitions, excluding reserved keys.

    Args:
        table: the table to search.
        partition: the first partition to search.
        limit: the maximum number of records to return.
        wall_ms: the wall clock time in milliseconds, which determines what has expired.
        over: return only records larger than this, including their keys.

    Returns:
        Pairs of (size of key and record, key), largest first, and the partition at which the next
        call should continue, or None after the last one.
    """
    found: list[tuple[int, bytes]] = []
    looked = 0
    for number in range(partition, table.partitions):
        if looked >= LARGEST_LOOKED_MAX:
            return found, number
        records = table.partition(number)
        looked += len(records)
        more = [
            (len(key) + len(record), key)
            for key, record in records.items()
            if len(key) + len(record) > over
            and is_visible(record, wall_ms)
            and not key.startswith(PREFIX)
        ]
        if more:
            found = nlargest(limit, [*found, *more])
            if len(found) == limit:
                over = min(size for size, _ in found)
    return found, None


def _position(table: RecordTable, cursor: str) -> tuple[int, bytes]:
    """Decode a cursor into the page's first partition and the key after which it starts."""
    if not cursor:
        return 0, _BEFORE_ALL_KEYS
    number, dot, after = cursor.partition(".")
    try:
        partition = int(number, base=16)
        key = bytes.fromhex(after)
    except ValueError as error:
        raise InvalidCursorError(f"invalid scan cursor: {cursor!r:.80}") from error
    if not dot or not 0 <= partition < table.partitions:
        raise InvalidCursorError(f"invalid scan cursor for this table: {cursor!r:.80}")
    return partition, key

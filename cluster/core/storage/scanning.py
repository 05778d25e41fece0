"""Scans the records of one replica, a page at a time, while they change."""

from collections.abc import Iterable
from heapq import nlargest
from typing import Final

import attrs

from cluster.core.reserved_keys import PREFIX, without_reserved
from cluster.core.storage.record import (
    ENCODING_MASK,
    EXPIRES,
    EXPIRY_BYTES,
    FLAGS_AT,
    HEADER_BYTES,
    is_visible,
)
from cluster.core.storage.table import RecordTable
from cluster.core.types import CoreError

SCAN_LIMIT_DEFAULT: Final = 1000
SCAN_LIMIT_MAX: Final = 10_000
"""Most records in one page of a scan."""

SCAN_LOOKED_MAX: Final = 5_000
"""Records looked at after which a page ends at the next partition, however few were found: about
1 ms of work. One that is found counts thrice."""

LARGEST_LOOKED_MAX: Final = 3_000
"""Records that `largest` looks at before it ends with a partition: about 1 ms of work."""

_BEFORE_ALL_KEYS: Final = b""

JUST_EXPIRED_MS: Final = 1_000
"""How long after its expiry another node may still serve a value, or replace it by a refresh."""


class InvalidCursorError(CoreError):
    """Raised for a cursor that does not come from a scan of this table."""


@attrs.frozen
class ScanPage:
    """One page of a scan.

    Attributes:
        keys: in their order.
        cursor: where the next page begins; empty after the last page. Pages before the last one may
            be short or empty, too.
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
) -> ScanPage:
    """Returns one page of the keys, ordered by partition and then by key.

    A key that is held throughout a scan is returned exactly once, whatever is written meanwhile. A
    key that is added meanwhile may or may not be returned.

    Args:
        table: the table to scan.
        cursor: empty for the first page, then the cursor of the page before.
        limit: most records of the page, 1 to `SCAN_LIMIT_MAX`.
        prefix: return only keys that begin with this. Reserved keys are returned only if it is a
            reserved one.
        part: return only keys that have this somewhere in them.
        wall_ms: the wall clock in milliseconds: leave out records that readers cannot see then;
            None returns all.
        with_claims: also return keys that are claimed or have just expired, to delete them.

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
        keys = [key for key in records if key.startswith(prefix)] if prefix else [*records]
        if after or part:
            keys = [key for key in keys if key > after and part in key]
            after = _BEFORE_ALL_KEYS  # the cursor holds only for the first partition
        if wall_ms is not None:
            held = records.values() if len(keys) == len(records) else map(records.__getitem__, keys)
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
    """Apply `is_visible` without a call for each record, which would take twice as long."""
    wall, expiry = wall_ms.to_bytes(EXPIRY_BYTES), slice(HEADER_BYTES, HEADER_BYTES + EXPIRY_BYTES)
    return [
        key
        for key, record in zip(keys, records, strict=True)
        if (flags := record[FLAGS_AT]) & ENCODING_MASK
        and (flags < EXPIRES or record[expiry] > wall)
    ]


def _deletable(keys: list[bytes], records: Iterable[bytes], wall_ms: int) -> list[bytes]:
    """Select values and claims, also those that have expired only by this node's clock."""
    wall = max(0, wall_ms - JUST_EXPIRED_MS).to_bytes(EXPIRY_BYTES)
    expiry = slice(HEADER_BYTES, HEADER_BYTES + EXPIRY_BYTES)
    return [
        key
        for key, record in zip(keys, records, strict=True)
        if record[FLAGS_AT] < EXPIRES or record[expiry] > wall
    ]


def largest(
    table: RecordTable, partition: int, limit: int, wall_ms: int, over: int = 0
) -> tuple[list[tuple[int, bytes]], int | None]:
    """Finds the largest records of some partitions that readers can see; none is reserved.

    Args:
        table: the table to look at.
        partition: the first partition to look at.
        limit: most records that are returned.
        wall_ms: the wall clock in milliseconds, which decides what has expired.
        over: only records with more bytes are returned.

    Returns:
        The records as (bytes of key and record, key), largest first; and the partition with which
        the next call has to continue, None after the last one.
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
    """The partition in which a page begins, and the key after which it does."""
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

"""Scans the records of one replica, a page at a time, while they change."""

from collections.abc import Iterator, Mapping, Sequence
from heapq import nlargest
from itertools import islice
from typing import Final

import attrs

from cluster.core.reserved_keys import PREFIX, without_reserved
from cluster.core.storage.record import EXPIRES, FLAGS_AT, TOMBSTONE, is_visible
from cluster.core.storage.table import RecordTable
from cluster.core.values import CoreError

SCAN_LIMIT_MAX: Final = 10_000
"""Most records in one page of a scan."""

SCAN_LOOKED_MAX: Final = 5_000
"""Records looked at after which a page ends at the next partition, however few were found: about
1 ms of work."""

LARGEST_LOOKED_MAX: Final = 3_000
"""Records that `largest` looks at before it ends with a partition: about 1 ms of work."""


class InvalidCursorError(CoreError):
    """Raised for a cursor that does not come from a scan of this table."""


@attrs.frozen
class ScanPage:
    """One page of a scan.

    Attributes:
        records: (key, record) pairs.
        cursor: where the next page begins; empty after the last page. Pages before the last one may
            be short or empty, too.
    """

    records: list[tuple[bytes, bytes]]
    cursor: str


def scan(
    table: RecordTable,
    cursor: str = "",
    limit: int = 1000,
    prefix: bytes = b"",
    part: bytes = b"",
    wall_ms: int | None = None,
) -> ScanPage:
    """Returns one page of the records, ordered by partition and then by key.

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

    Raises:
        InvalidCursorError: the cursor is not from a scan of this table.
    """
    assert 1 <= limit <= SCAN_LIMIT_MAX
    partition, after = _position(table, cursor)
    found: list[tuple[bytes, bytes]] = []
    looked = 0
    for number in range(partition, table.partitions):
        if looked >= SCAN_LOOKED_MAX:
            return ScanPage(found, f"{number:x}.")
        records = table.partition(number)
        looked += len(records)
        keys = sorted(
            (key for key in records if part in key and key > after and key.startswith(prefix))
            if after or prefix or part
            else records
        )
        after = b""
        keys = without_reserved(keys, prefix)
        if wall_ms is None:
            found += [(key, records[key]) for key in keys[: limit - len(found)]]
        else:
            found += islice(_visible(records, keys, wall_ms), limit - len(found))
        if len(found) == limit:
            return ScanPage(found, f"{number:x}.{found[-1][0].hex()}")
    return ScanPage(found, "")


def _visible(
    records: Mapping[bytes, bytes], keys: Sequence[bytes], wall_ms: int
) -> Iterator[tuple[bytes, bytes]]:
    for key in keys:
        record = records[key]
        flags = record[FLAGS_AT]  # a call for each record would take twice as long
        if flags < EXPIRES or (flags < TOMBSTONE and is_visible(record, wall_ms)):
            yield key, record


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
                over = found[-1][0]
    return found, None


def _position(table: RecordTable, cursor: str) -> tuple[int, bytes]:
    if not cursor:
        return 0, b""
    number, dot, after = cursor.partition(".")
    try:
        position = int(number, 16), bytes.fromhex(after)
    except ValueError as error:
        raise InvalidCursorError(f"no cursor of a scan: {cursor!r:.80}") from error
    if not dot or not 0 <= position[0] < table.partitions:
        raise InvalidCursorError(f"no cursor of a scan of this table: {cursor!r:.80}")
    return position

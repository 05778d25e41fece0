"""Scans of a table in pages, and the search for its largest records."""

import pytest

from cluster.core.storage import record as r
from cluster.core.storage import scanning
from cluster.core.storage.clock import stamp
from cluster.core.storage.scanning import InvalidCursorError, largest, scan
from cluster.core.storage.table import RecordTable

PARTITIONS = 4


def record(hlc):
    return r.make(stamp(hlc, 1), b"\x01v")


def test_a_scan_returns_every_key_once_whatever_is_written_meanwhile():
    table = RecordTable(PARTITIONS)
    keys = [b"user:%d" % number for number in range(300)]
    table.apply_many(keys, [record(1)] * len(keys))
    seen = []
    cursor = ""
    for page_number in range(1000):
        page = scan(table, cursor, limit=7)
        assert len(page.keys) <= 7
        seen += page.keys
        table.apply(b"new %d" % page_number, record(1))
        table.apply(keys[page_number % 300], record(page_number + 2))
        cursor = page.cursor
        if not cursor:
            break
    assert sorted(key for key in seen if key.startswith(b"user:")) == sorted(keys)
    assert len(seen) == len(set(seen))


def test_a_scan_filters_by_prefix_and_shows_tombstones():
    table = RecordTable(PARTITIONS)
    table.apply_many([b"a:1", b"b:1", b"a:2"], [record(1), record(1), r.tombstone(stamp(1, 1))])
    page = scan(table, prefix=b"a:")
    assert sorted(page.keys) == [b"a:1", b"a:2"]
    assert page.cursor == ""
    assert scan(table, prefix=b"\xff").keys == []


def test_a_page_has_room_for_as_many_visible_keys_as_were_asked_for():
    table = RecordTable(PARTITIONS)
    keys = [b"%d" % number for number in range(300)]
    table.apply_many(keys, [record(1)] * len(keys))
    table.apply_many(keys[:200], [r.tombstone(stamp(2, 1))] * 200)
    table.apply(b"brief", r.make(stamp(1, 1), b"\x01v", 1000))
    page = scan(table, limit=101, wall_ms=999)
    assert sorted(page.keys) == sorted([*keys[200:], b"brief"])
    page = scan(table, limit=101, wall_ms=1000)
    assert sorted(page.keys) == sorted(keys[200:])
    assert page.cursor == ""


def test_a_page_ends_early_when_few_keys_match():
    """A page ends once it has looked at `SCAN_LOOKED_MAX` records, so this scan takes two."""
    table = RecordTable(PARTITIONS)
    keys = [b"%d" % number for number in range(15_000)]
    table.apply_many(keys, [record(1)] * len(keys))
    cursors = [scan(table, "", prefix=b"none").cursor]
    while cursors[-1]:
        page = scan(table, cursors[-1], prefix=b"none")
        assert page.keys == []
        cursors.append(page.cursor)
    assert len(cursors) == 2


@pytest.mark.parametrize("cursor", ["x", "0", "4.", "-1.", "0.zz", ".", "ffff.00", "0.0"])
def test_a_cursor_of_no_scan_is_refused(cursor):
    with pytest.raises(InvalidCursorError):
        scan(RecordTable(PARTITIONS), cursor)


@pytest.mark.slow
def test_the_largest_records_are_found_in_slices():
    table = RecordTable(PARTITIONS)
    sizes = {b"%05d" % number: number * 7919 % 10_007 for number in range(10_000)}
    for key, size in sizes.items():
        table.apply(key, r.make(stamp(1, 1), b"\x01" + bytes(size)))
    table.apply(b"deleted", r.tombstone(stamp(1, 1)))
    found, partition, slices = [], 0, 0
    while partition is not None:
        over = min(size for size, _ in found) if len(found) == 20 else 0
        more, partition = largest(table, partition, limit=20, wall_ms=0, over=over)
        assert all(size > over for size, _ in more)
        found = sorted([*found, *more], reverse=True)[:20]
        slices += 1
    header = len(b"00000") + r.HEADER_BYTES
    expected = sorted(((size + header, key) for key, size in sizes.items()), reverse=True)
    assert found == expected[:20]
    assert slices > 1


@pytest.mark.slow
def test_a_scan_filters_by_a_part_of_the_keys():
    table = RecordTable(PARTITIONS)
    keys = [b"%05d" % number for number in range(30_000)]
    table.apply_many(keys, [record(1)] * len(keys))
    found, cursor, pages = [], "", 0
    while cursor or not pages:
        page = scan(table, cursor, limit=100, part=b"777")
        found += page.keys
        cursor, pages = page.cursor, pages + 1
    assert sorted(found) == [key for key in keys if b"777" in key]
    assert pages <= 4, "keys without it do not fill pages"


@pytest.mark.parametrize("partitions", [16, 1024])
def test_a_scan_does_not_filter_empty_partitions(monkeypatch, partitions):
    table, filtered = RecordTable(partitions), []
    table.apply(b"key", record(1))
    monkeypatch.setattr(scanning, "visible_keys", lambda keys, *_: filtered.append(keys) or keys)
    assert scan(table, cursor=f"0.{b'zzz'.hex()}", wall_ms=1).keys == [b"key"]
    assert filtered == [[], [b"key"]], "only the partition of the cursor, and that of the key"

"""The memory of markers, which counts for a limit only above `uncounted_bytes_max`."""

import random

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, is_ballot, stamp
from cluster.core.storage.memory.limit import MemoryLimit
from cluster.core.storage.table import RECORD_OVERHEAD_BYTES, RecordTable

KEYS = [b"key %d" % number**3 for number in range(40)]


def value(hlc, size=100, expiry_ms=0):
    return rec.make(stamp(hlc, 1), b"\x01" + bytes(size), expiry_ms)


def table_of(uncounted_bytes_max):
    table = RecordTable(256)
    table.uncounted_bytes_max = uncounted_bytes_max
    return table


def counted_anew(table):
    """Return the bytes of values and of markers, and the number of deleted registers."""
    held = [(key, record) for key in KEYS if (record := table.get(key))]
    bytes_by_has_value = {True: 0, False: table.retired_registers.bytes}
    for key, record in held:
        has_value = bool(rec.flags_of(record) & rec.ENCODING_MASK)
        bytes_by_has_value[has_value] += RECORD_OVERHEAD_BYTES + len(key) + len(record)
    deleted = sum(is_ballot(record) and rec.is_tombstone(record) for _, record in held)
    return bytes_by_has_value[True], bytes_by_has_value[False], deleted


@pytest.mark.slow
@pytest.mark.parametrize("uncounted_bytes_max", [0, 2_000, 1 << 20])
def test_counts_and_growth_are_exact_after_every_change(uncounted_bytes_max):
    rng = random.Random(1)
    table = table_of(uncounted_bytes_max)
    for hlc in range(1, 300):
        keys = rng.sample(KEYS, rng.choice((1, 3, 20)))
        tombstones = [rec.tombstone(stamp(hlc, 1)), rec.tombstone(ballot(hlc, 1))]
        record = rng.choice([value(hlc), value(hlc, expiry_ms=hlc + 3), *tombstones])
        expected = table.held_bytes + table.growth(keys, [record] * len(keys))
        table.apply_many(keys, [record] * len(keys))
        assert table.held_bytes == expected
        table.expire(hlc, 1_000)
        for key in filter(table.get, rng.sample(KEYS, 10)):
            if is_ballot(table.get(key)) and rng.random() < 0.1:
                table.retire_record(key)
            else:
                table.remove(key)
        values, markers, deleted = counted_anew(table)
        assert (table.marker_bytes, table.deleted_registers) == (markers, deleted)
        assert table.held_bytes == values + max(0, markers - uncounted_bytes_max)


@pytest.mark.slow
def test_a_table_keeps_its_own_setting_when_it_takes_over_a_journal():
    loaded = RecordTable(256)
    loaded.apply(b"key", rec.tombstone(stamp(1, 1)))
    table = table_of(1_000)
    table.take_over(loaded)
    assert (table.marker_bytes, table.held_bytes) == (
        RECORD_OVERHEAD_BYTES + len(b"key") + rec.HEADER_BYTES,
        0,
    )


def test_a_value_over_an_uncounted_tombstone_needs_room_for_the_whole_record():
    table = table_of(1_000)
    table.apply_many([b"large", b"gone"], [value(1, size=750), rec.tombstone(stamp(1, 1))])
    limit = MemoryLimit(table, 1_000, evicts=False)
    assert not limit.has_room_for([b"gone"], [value(2, size=1)], Origin.CLIENT)


@pytest.mark.parametrize("evicts", [False, True])
def test_a_refusal_names_markers_only_if_they_count(evicts):
    table = table_of(3_000)
    limit = MemoryLimit(table, 2_000, evicts=evicts)
    limit.can_make_room = False
    table.apply_many(KEYS[:20], [rec.tombstone(ballot(1, 1))] * 20)
    assert "tombstone" not in limit.why_full()
    assert "ordered" not in limit.why_full()
    table.apply_many(KEYS, [rec.tombstone(ballot(2, 1))] * len(KEYS))
    assert "raise --tombstone-bytes-max" in limit.why_full()

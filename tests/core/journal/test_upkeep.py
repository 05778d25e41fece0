"""The size of a journal whose table is overwritten without a pause."""

import pytest

from cluster.core.journal.flushes import BeginTurn
from cluster.core.journal.upkeep import Upkeep, is_due, next_partitions, saved_at_once

PARTITIONS = 1024
HEADERS_BYTES = 5
"""What the journal needs for each state beside key and record."""


class Table:
    partitions = PARTITIONS

    def __init__(self, records):
        self.records = records

    def size_of(self, _partition):
        return self.records // PARTITIONS


class Sparse(Table):
    """A table with fewer records than partitions."""

    def size_of(self, partition):
        return partition * self.records // PARTITIONS < (partition + 1) * self.records // PARTITIONS


def asked(upkeep):
    return BeginTurn(journal_bytes=upkeep.bytes)


def go_on(upkeep, table, records):
    """Advance the pass that saves the table again by about `records`; return those partitions."""
    if upkeep.again_from is None:
        return ()
    again = next_partitions(table, upkeep.again_from, records)
    upkeep.again_from = again.stop
    return again


@pytest.mark.slow
@pytest.mark.parametrize("changed", [100, 10_000, 40_000])
@pytest.mark.parametrize("size", [133, 10_033])
def test_the_old_and_the_new_segments_take_two_and_a_half_times_the_table(size, changed):
    records = 200 * PARTITIONS
    table, upkeep, last_segment, passes, saved_again = Table(records), Upkeep({1: 0}), 1, 0, 0
    peak_bytes = 0
    for _ in range(20 * records // changed):
        if upkeep.again_from is None and is_due(asked(upkeep), records, records * size, changed):
            last_segment += 1
            passes += 1
            upkeep.sizes[last_segment] = 0
            upkeep.again_from, upkeep.again_in = 0, last_segment
        again = saved_at_once(records, records * size, changed)
        partitions = len(go_on(upkeep, table, again))
        saved_again += partitions
        others = changed * (PARTITIONS - partitions) // PARTITIONS  # the rest is among these
        upkeep.sizes[last_segment] += (partitions * 200 + others) * (size + HEADERS_BYTES)
        peak_bytes = max(peak_bytes, upkeep.bytes)
        for number in upkeep.obsolete(PARTITIONS):
            del upkeep.sizes[number]
    assert passes > 10
    assert saved_again < 6 * 20 * PARTITIONS, "each change costs a limited amount of work"
    assert peak_bytes < 2.5 * records * size


@pytest.mark.slow
@pytest.mark.parametrize(("records", "size"), [(20, 8 << 20), (100, 1 << 20), (500, 1 << 20)])
def test_a_few_large_values_take_no_more(records, size):
    table, upkeep, last_segment, peak_bytes = Sparse(records), Upkeep({1: 0}), 1, 0
    for _ in range(20 * records):
        if upkeep.again_from is None and is_due(asked(upkeep), records, records * size, 1):
            last_segment += 1
            upkeep.sizes[last_segment] = 0
            upkeep.again_from, upkeep.again_in = 0, last_segment
        again = saved_at_once(records, records * size, 1)
        saved = sum(map(table.size_of, go_on(upkeep, table, again)))
        upkeep.sizes[last_segment] += (saved + 1) * size
        peak_bytes = max(peak_bytes, upkeep.bytes)
        for number in upkeep.obsolete(PARTITIONS):
            del upkeep.sizes[number]
    assert last_segment > 10
    assert peak_bytes <= 2.5 * records * size


def test_few_large_records_are_saved_again_at_a_time():
    """At most 20,000 records or 8 MiB, but at least five records for each changed key, and one.

    The arguments are the records of the table, their bytes, and the changed keys.
    """
    assert saved_at_once(1_000_000, 133_000_000, 10) == 20_000
    assert saved_at_once(1_000_000, 10_000_000_000, 10) == 838
    assert saved_at_once(1_000_000, 133_000_000, 10_000) == 50_000
    assert saved_at_once(0, 0, 0) == 1

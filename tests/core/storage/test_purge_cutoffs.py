"""Records that were purged on proof are not accepted again."""

import pytest

from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, hash_of, partition_of, partition_shift

KEY = b"key"
PARTITION = partition_of(KEY, partition_shift(256))
NOW_MS = 1_700_000_000_000


def proven(but=frozenset()):
    """Return a table that has purged deletes up to the reading 100, and expiries up to `NOW_MS`.

    The leaves in `but` were left out.
    """
    table = RecordTable(256)
    reading, expiry = (100).to_bytes(8, "big"), NOW_MS.to_bytes(8, "big")
    table.purge_cutoffs.note(PARTITION, reading, expiry, but)
    return table


@pytest.mark.parametrize("make", [stamp, ballot])
def test_records_below_the_purge_cutoff_are_dropped_and_others_are_merged(make):
    """Neither kind is refused: `apply` returns None."""
    value = b"\x01v"
    below_cutoff = [
        r.tombstone(make(100, 1)),
        r.make(make(NOW_MS << COUNTER_BITS, 1), value, NOW_MS),
    ]
    below_cutoff.append(r.expiry_marker(below_cutoff[-1]))
    above_cutoff = [
        r.tombstone(make(101, 1)),
        r.make(make(1, 1), value, NOW_MS + 1),
        # This one is written by a clock that was set back since.
        r.make(make(NOW_MS + 1 << COUNTER_BITS, 1), value, NOW_MS - 1),
        r.make(make(1, 1), value),
    ]
    for record in below_cutoff:
        table = proven()
        assert table.apply(KEY, record) is None
        assert (table.get(KEY), table.held_bytes, len(table)) == (None, 0, 0)
        assert table.statistics().tombstones == table.gone == table.expiring == 0
    for record in above_cutoff:
        table = proven()
        assert table.apply(KEY, record) is None
        assert table.get(KEY) == record


def test_it_says_nothing_of_what_is_held_of_other_leaves_and_of_other_rings():
    """A tombstone below the cutoff is stored in three cases.

    Its key has an older record, or its leaf was left out of the purge, or the cutoffs were cleared.
    """
    over = r.tombstone(stamp(100, 1))
    table = proven()
    table.apply(KEY, r.make(stamp(50, 1), b"\x01v"))
    table.apply(KEY, over)
    assert table.get(KEY) == over
    table = proven(frozenset([RecordTable(256).digests.leaf_of(hash_of(KEY))]))
    table.apply(KEY, over)
    assert table.get(KEY) == over
    table = proven()
    table.purge_cutoffs.clear()
    table.apply(KEY, over)
    assert table.get(KEY) == over

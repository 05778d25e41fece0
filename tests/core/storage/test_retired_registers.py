"""A retired register is invisible to readers, but still blocks lower ballots and writes.

`apply` returns None if the table accepts a record.
"""

from cluster.core.storage import record as r
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.retired_registers import ENTRY_BYTES
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of, partition_of, partition_shift

KEY, OTHER = b"key", b"other"
PARTITION = partition_of(KEY, partition_shift(256))


def deleted_register(hlc=50):
    return r.tombstone(ballot(hlc, 1))


def table_with_retired_key():
    table = RecordTable(256)
    table.apply(KEY, deleted_register())
    table.retire_record(KEY)
    return table


def test_a_retired_register_is_invisible_but_counts_as_held_memory():
    table = table_with_retired_key()
    assert table.get(KEY) is None
    assert table.digests.root(PARTITION) == 0
    assert table.removals[PARTITION] == 1
    assert table.statistics().bytes == 0
    assert table.held_bytes == ENTRY_BYTES + len(KEY)
    assert table.retired_registers.in_partition(PARTITION) == [
        (KEY, r.stamp_of(deleted_register()))
    ]
    assert list(table.retired_registers.partitions) == [PARTITION]


def test_newer_records_of_the_register_and_ordinary_ones_take_its_place():
    table = table_with_retired_key()
    ordinary, newer = r.make(stamp(1, 1), b"\x01v"), r.make(ballot(51, 1), b"\x01w")
    assert table.apply(KEY, ordinary) is None
    assert table.get(KEY) == ordinary
    assert table.apply(KEY, newer) is None
    assert table.get(KEY) == newer


def test_a_forgotten_register_frees_its_memory_and_blocks_no_write():
    table = table_with_retired_key()
    table.retired_registers.forget(KEY)
    assert (table.retired_registers.count, table.held_bytes, table.retired_registers.of(KEY)) == (
        0,
        0,
        b"",
    )
    assert not table.retired_registers.partitions
    assert table.apply(KEY, deleted_register(49)) is None
    assert table.get(KEY) == deleted_register(49)


def test_another_owner_is_believed_but_for_what_is_newer_here():
    table = RecordTable(256)
    table.apply(KEY, deleted_register(51))
    table.digests.has_news = False
    table.recover_retired(KEY, ballot(50, 1))
    table.recover_retired(KEY, ballot(51, 1))
    assert (table.retired_registers.count, table.digests.has_news) == (0, False)
    table.recover_retired(OTHER, ballot(50, 1))
    table.recover_retired(OTHER, ballot(49, 1))
    assert table.retired_registers.of(OTHER) == ballot(50, 1)
    assert table.retired_registers.count == 1
    assert table.digests.has_news, "somebody has to see to it that it is forgotten"
    assert hash_of(OTHER) >> partition_shift(256) in table.retired_registers.partitions

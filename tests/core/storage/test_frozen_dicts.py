"""The table keeps records in the dicts that it began with, which the garbage collector skips."""

import gc

from cluster.core.storage.overwritten import KEPT_S
from cluster.core.storage.record import make
from cluster.core.storage.table import RecordTable
from tests.kit.memory import reachable

RECORD = make((1).to_bytes(16), b"\1value")


def dict_of(table, partition):
    [records] = gc.get_referents(table.partition(partition))
    return records


def test_a_partition_that_is_dropped_and_regained_gets_no_new_dict():
    table = RecordTable(256)
    original = list(reachable(table))
    for _ in range(3):
        dict_of(table, 0)[b"key"] = RECORD
        table.drop(0)
        assert not table.partition(0)
        assert table.free_dropped(10) == 1
        assert any(dict_of(table, 0) is each for each in original)


def test_records_that_wait_to_be_freed_never_return():
    table = RecordTable(256)
    for _ in range(3):
        dict_of(table, 0)[b"key"] = RECORD
        table.drop(0)
        assert not table.partition(0)
    assert table.free_dropped(10) == 3


def test_the_marks_of_overwritten_records_alternate_between_two_dicts():
    overwritten = RecordTable(256).overwritten
    first = overwritten.marks
    first[1] = 1
    overwritten.forget(0, 0)
    overwritten.forget(KEPT_S, 0)
    assert overwritten.marks is first
    assert not first

"""The changes of a table that the next flush has to save. An empty record stands for a removal."""

from cluster.core.storage import record as r
from cluster.core.storage import unsaved as module
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.storage.unsaved import Unsaved


def record(hlc, value=b"v"):
    return r.make(stamp(hlc, 1), b"\x01" + value)


def watched(partitions=4):
    table = RecordTable(partitions)
    table.unsaved = Unsaved(partitions)
    return table, table.unsaved


def flush(table, unsaved):
    """Play one flush. Returns the saved records by key, and the dropped partitions."""
    unsaved.begin()
    found, dropped = {}, []
    for portion in unsaved.portions(table):
        dropped += portion.dropped
        found.update(zip(portion.keys, portion.records, strict=True))
    unsaved.saved()
    return found, dropped


def test_a_flush_saves_the_last_state_of_what_has_changed_since_the_one_before():
    table, unsaved = watched()
    table.apply_many([b"a", b"b"], [record(1), record(1)])
    table.apply(b"a", record(2))
    assert flush(table, unsaved) == ({b"a": record(2), b"b": record(1)}, [])
    assert flush(table, unsaved) == ({}, [])
    table.remove(b"a")
    assert flush(table, unsaved) == ({b"a": b""}, [])


def test_expired_values_and_retired_registers_are_saved():
    table, unsaved = watched()
    table.apply(b"a", r.make(stamp(1, 1), b"\x01v", 10))
    deleted = r.tombstone(ballot(5, 1))
    table.apply(b"b", deleted)
    flush(table, unsaved)
    table.expire(11, 100)
    table.retire_record(b"b")
    unsaved.begin()
    (portion,) = unsaved.portions(table)
    assert dict(zip(portion.keys, portion.records, strict=True)) == {
        b"a": table.get(b"a"),
        b"b": b"",
    }
    assert portion.retired == [(b"b", r.stamp_of(deleted))]


def test_a_dropped_partition_is_saved_as_such_with_what_it_holds_now():
    table, unsaved = watched(1)
    table.apply(b"a", record(1))
    table.drop(0)
    table.apply(b"b", record(2))
    unsaved.begin()
    (portion,) = unsaved.portions(table)  # the changed keys are not saved once more
    assert (portion.dropped, portion.keys, portion.records) == ([0], [b"b"], [record(2)])


def test_a_flush_that_has_failed_is_saved_by_the_next_one():
    table, unsaved = watched()
    table.apply(b"a", record(1))
    unsaved.note_partitions([3])
    unsaved.begin()
    list(unsaved.portions(table))
    table.apply(b"b", record(1))
    unsaved.failed()
    found, dropped = flush(table, unsaved)
    assert found.keys() >= {b"a", b"b"}
    assert dropped == [3]


def test_too_many_keys_become_partitions(monkeypatch):
    """Beyond the limit, the only partition is saved as dropped, with all that it holds."""
    monkeypatch.setattr(module, "NOTED_KEYS_MAX", 2)
    table, unsaved = watched(1)
    for key in (b"a", b"b", b"c"):
        table.apply(key, record(1))
    assert len(unsaved) == 3
    assert flush(table, unsaved) == (dict.fromkeys((b"a", b"b", b"c"), record(1)), [0])


def test_portions_are_short(monkeypatch):
    monkeypatch.setattr(module, "PORTION_KEYS", 2)
    monkeypatch.setattr(module, "PORTION_BYTES", 100)
    table, unsaved = watched(1)
    table.apply_many([b"a", b"b", b"c"], [record(1)] * 3)
    table.apply_many([b"d", b"e"], [record(1, b"long" * 30)] * 2)
    unsaved.begin()
    assert [each.keys for each in unsaved.portions(table)] == [[b"a", b"b"], [b"c", b"d"], [b"e"]]

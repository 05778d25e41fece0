"""Writes that an owner acknowledges although it holds a newer record, and those that it refuses."""

from cluster.core.messages.operations import Origin
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.overwritten import AGE_MAX_MS, KEPT_S
from cluster.core.storage.table import RecordTable
from cluster.core.values import COUNTER_BITS

KEY, NOW_MS = b"k", 1_700_000_000_000


def value(ms, boot=1):
    return rec.make(stamp((NOW_MS + ms) << COUNTER_BITS, boot), b"\x01v")


def table_with(*records):
    table = RecordTable()
    table.overwritten.forget(0.0, NOW_MS)
    for record in records:
        table.apply(KEY, record)
    return table


def refuses(table, record, origin=Origin.CLIENT, **options):
    higher = table.apply_many([KEY], [record])
    return bool(table.overwritten.refused_among([KEY], [record], higher, origin, **options))


def test_a_record_that_was_held_is_acknowledged_after_newer_ones_replaced_it():
    table = table_with(value(1), value(2), value(3))
    assert not refuses(table, value(1))
    assert not refuses(table, value(2))
    assert not refuses(table, value(3))


def test_a_record_that_was_never_held_is_refused():
    table = table_with(value(1), value(3))
    assert refuses(table, value(2))
    assert refuses(table, value(1, boot=0))


def test_a_read_may_write_back_what_was_not_refused_before():
    table = table_with(value(3))
    assert not refuses(table, value(2), Origin.WRITE_BACK)
    assert not refuses(table, value(2)), "a read may have returned it"
    assert refuses(table, value(1))
    assert refuses(table, value(1), Origin.WRITE_BACK), "it may be written a second time"


def test_a_read_that_can_begin_again_is_refused_and_the_write_is_not():
    table = table_with(value(3))
    assert refuses(table, value(2), Origin.WRITE_BACK, may_reread=True)
    assert not refuses(table, value(2), Origin.WRITE_BACK)


def test_a_repair_write_of_an_overwritten_record_is_refused():
    table = table_with(value(1), value(3))
    assert refuses(table, value(1), Origin.REPAIR)


def test_a_write_that_a_register_replaced_is_refused():
    table = table_with(value(1), rec.make(ballot(NOW_MS << COUNTER_BITS, 1), b"\x01v"))
    assert refuses(table, value(1))


def test_records_are_remembered_long_enough_and_not_for_ever():
    table = table_with(value(1), value(2))
    table.overwritten.forget(KEPT_S, NOW_MS)
    table.overwritten.forget(2 * KEPT_S - 0.1, NOW_MS)
    assert not refuses(table, value(1))
    table.overwritten.forget(2 * KEPT_S, NOW_MS)
    assert refuses(table, value(1))


def test_records_that_were_old_when_they_were_overwritten_take_no_memory():
    table = table_with(value(-AGE_MAX_MS - 1), value(1), value(2))
    assert len(table.overwritten.marks) == 1

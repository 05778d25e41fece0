"""Writes that an owner acknowledges although it holds a newer record, and those that it refuses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.replicator.replication.quorum import Refusals
from cluster.core.replicator.replication.verdict import Said
from cluster.core.storage import overwritten
from cluster.core.storage import record as rec
from cluster.core.storage.clock import above, ballot, final_stamp, stamp
from cluster.core.storage.overwritten import KEPT_S
from cluster.core.storage.table import DELETED_TOGETHER_MIN, RecordTable

KEY, PARTITIONS = b"k", 256


def value(reading, pack=stamp):
    return rec.make(pack(reading, 1), b"\x01v")


def table_with(*records):
    table = RecordTable(PARTITIONS)
    table.overwritten.forget(0.0, reading=0)
    for record in records:
        table.apply(KEY, record)
    return table


def answer_to(table, record):
    """Write a record to the table, and return the owner's answer as its coordinator reads it."""
    higher = table.apply_many([KEY], [record])
    refused, forgotten = table.overwritten.refused_among([KEY], [record], higher)
    return Refusals(dict(refused), forgotten).about(0, record)


def test_an_owner_acknowledges_the_records_that_it_held_and_always_refuses_the_others():
    table = table_with(value(1), value(3))
    answers = [answer_to(table, value(reading)) for reading in (1, 2, 2, 3)]
    assert answers == [Said.HELD, Said.REFUSED, Said.REFUSED, Said.HELD]


def test_a_final_stamp_is_refused_only_by_a_register():
    assert answer_to(table_with(value(3)), value(2, final_stamp)) is Said.HELD
    assert answer_to(table_with(value(3, ballot)), value(2, final_stamp)) is Said.REGISTER


def test_a_write_that_a_register_replaced_is_refused():
    assert answer_to(table_with(value(1), value(2, ballot)), value(1)) is Said.REGISTER


def test_records_are_remembered_long_enough_and_then_take_no_memory():
    table = table_with(value(1), value(2))
    table.overwritten.forget(KEPT_S, reading=2)
    table.overwritten.forget(2 * KEPT_S - 0.1, reading=2)
    assert answer_to(table, value(1)) is Said.HELD
    table.overwritten.forget(2 * KEPT_S, reading=2)
    assert answer_to(table, value(1)) is Said.UNSURE
    table.apply(KEY, value(9))
    assert not table.overwritten.marks


def test_an_owner_that_forgets_early_says_so(monkeypatch):
    monkeypatch.setattr(overwritten, "MARKS_MAX", 0)
    table = table_with(value(1))
    for reading in (2, 3):
        table.apply(KEY, value(reading))
        table.overwritten.forget(0.0, reading=0)
    assert [answer_to(table, value(reading)) for reading in (1, 2)] == [Said.UNSURE, Said.HELD]


def test_records_from_before_the_vote_are_neither_acknowledged_nor_surely_refused():
    table = table_with(value(1), value(3))
    table.overwritten.non_voting = -1  # a bitmap of all partitions
    assert answer_to(table, value(1)) is Said.UNSURE
    table.overwritten.non_voting = 0
    table.overwritten.begin_again(range(PARTITIONS), 3)
    table.apply(KEY, value(5))
    answers = [answer_to(table, value(reading)) for reading in (1, 2, 3, 4)]
    assert answers == [Said.UNSURE] * 3 + [Said.REFUSED]


@pytest.mark.parametrize("boot", [1, 255])
def test_an_owner_that_had_a_value_only_with_a_new_expiry_has_held_it(boot):
    guess = stamp(1, boot)
    table = table_with(rec.make(above(guess), b"\x01v", 1000))
    assert answer_to(table, guess + b"\x01v") is Said.HELD
    table.apply(KEY, value(2))
    assert answer_to(table, guess + b"\x01v") is Said.HELD
    assert answer_to(table, above(guess, 2) + b"\x01v") is Said.REFUSED


ACTS = st.sampled_from(["write", "write", "delete many", "remove", "forget"])


@pytest.mark.slow
@given(st.lists(st.tuples(ACTS, st.integers(1, 8))))
def test_sure_answers_are_true_whatever_the_clocks_show(steps):
    table, held = table_with(), set()
    many = [KEY, *(b"%d" % number for number in range(DELETED_TOGETHER_MIN))]
    for at, (act, reading) in enumerate(steps):
        if act == "write":
            table.apply(KEY, value(reading))
        elif act == "delete many":
            table.apply_many(many, [rec.tombstone(stamp(reading, 1))] * len(many))
        elif act == "forget":
            table.overwritten.forget(at * KEPT_S, reading - 1)
        elif table.get(KEY):
            table.remove(KEY)
        held.add(rec.stamp_of(table.get(KEY) or b""))
    table.apply(KEY, value(9))
    for reading in range(1, 9):
        truth = Said.HELD if stamp(reading, 1) in held else Said.REFUSED
        assert answer_to(table, value(reading)) in (truth, Said.UNSURE)

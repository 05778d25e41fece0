"""Promises of Paxos block the ordinary writes that clients wait for.

`apply` returns the refused writes: the position of each, and the ballot or stamp that blocks it.
"""

import pytest

from cluster.core.messages.operations import Origin
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.promises import Promises
from cluster.core.storage.record import make, tombstone
from cluster.core.storage.table import RecordTable

KEY, OTHER = b"key", b"other"


def ordinary(reading, expiry_ms=0):
    return make(stamp(reading, 1), b"\x01value", expiry_ms)


@pytest.fixture
def table():
    return RecordTable(8)


@pytest.fixture
def promises(table):
    return Promises(table)


def test_a_key_with_a_promise_takes_no_ordinary_write(promises, table):
    promises.open[KEY] = ballot(5, 2)
    lost = promises.apply([OTHER, KEY], [ordinary(7), ordinary(7)], Origin.CLIENT)
    assert lost == [(1, ballot(5, 2))]
    assert (table.get(OTHER), table.get(KEY)) == (ordinary(7), None)


def test_a_repeated_write_is_refused_under_an_open_promise(promises, table):
    table.apply(KEY, ordinary(3))
    promises.open[KEY] = ballot(5, 2)
    assert promises.apply([KEY], [ordinary(3)], Origin.CLIENT) == [(0, ballot(5, 2))], (
        "the record may have come after the promise, so that the proposer does not know it"
    )


def test_a_register_that_a_reader_brings_may_be_above_the_promise(promises, table):
    promises.open[KEY] = ballot(5, 2)
    assert promises.apply([KEY], [make(ballot(4, 2), b"\x01value")], Origin.CLIENT) == [
        (0, ballot(5, 2))
    ]
    newer = make(ballot(6, 2), b"\x01value")
    assert promises.apply([KEY], [newer], Origin.CLIENT) == []
    assert (table.get(KEY), promises.open_promise(KEY)) == (newer, b"")


def test_a_promise_that_was_kept_stands_against_nothing(promises, table):
    promises.open[KEY] = ballot(5, 2)
    table.apply(KEY, make(ballot(5, 2), b"\x01value"))
    assert promises.open_promise(KEY) == b""
    assert promises.apply([KEY], [ordinary(7)], Origin.CLIENT) == [(0, ballot(5, 2))], (
        "the record of the register blocks it"
    )


def test_a_lower_stamp_loses_against_what_is_held_beside_keys_with_promises(promises, table):
    promises.open[KEY] = ballot(5, 2)
    table.apply(OTHER, ordinary(9))
    lost = promises.apply([KEY, OTHER], [ordinary(7), ordinary(8)], Origin.CLIENT)
    assert lost == [(0, ballot(5, 2)), (1, stamp(9, 1))]


def test_hints_repairs_and_transfers_are_merged_despite_a_promise(promises, table):
    promises.open[KEY] = ballot(5, 2)
    for at, origin in enumerate((Origin.HINT, Origin.REPAIR, Origin.TRANSFER), 7):
        assert promises.apply([KEY], [ordinary(at)], origin) == []
        assert table.get(KEY) == ordinary(at)
    assert promises.apply([KEY], [ordinary(10)], Origin.WRITE_BACK) == [(0, ballot(5, 2))]
    assert promises.apply([KEY], [make(ballot(5, 2), b"\x01value")], Origin.REPAIR) == []
    assert promises.open == {}, "that takes the place of the promise"


def test_it_says_whose_replicas_are_no_vote(promises, table):
    assert promises.with_open_promise([KEY, OTHER]) == []
    promises.open.update({KEY: ballot(5, 2), OTHER: ballot(5, 2)})
    table.apply(KEY, make(ballot(5, 2), b"\x01value"))
    assert promises.with_open_promise([b"third", KEY, OTHER]) == [2], "the position of OTHER"


def test_a_register_that_is_given_up_takes_no_ordinary_write_and_voids_no_vote(promises, table):
    table.apply(KEY, tombstone(ballot(5, 2)))
    promises.make(KEY, ballot(4, 3))
    promises.retire_register(KEY)
    assert (table.get(KEY), promises.open_promise(KEY)) == (None, b"")
    lost = promises.apply([OTHER, KEY], [ordinary(7), ordinary(7)], Origin.CLIENT)
    assert lost == [(1, ballot(5, 2))]
    assert promises.apply([KEY], [ordinary(7)], Origin.REPAIR) == []


def test_a_promise_above_a_register_outlives_it(promises, table):
    table.apply(KEY, tombstone(ballot(5, 2)))
    promises.make(KEY, ballot(6, 3))
    promises.retire_register(KEY)
    assert promises.open_promise(KEY) == ballot(6, 3)

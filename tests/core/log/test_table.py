"""A table behaves as a sorted dict, and its copies and packed leaves keep their rows."""

import random

import msgpack
import pytest

from cluster.core.log.packing import UnpackError
from cluster.core.log.table import LEAF_BYTES, RowTable
from tests.core.log.kit.tables import (
    SEEDS,
    check_table,
    random_changes,
    random_key,
    random_value,
    reloaded,
    small_leaves,
    with_changes,
)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_table_is_a_sorted_dict_whose_copies_are_independent(monkeypatch, seed):
    small_leaves(monkeypatch)
    rng, tables = random.Random(seed), [(RowTable(), {})]
    for _ in range(150):
        table, model = tables.pop(rng.randrange(len(tables)))
        changes = random_changes(rng)
        assert table.change(changes) == [(key, model.get(key)) for key in changes]
        model = with_changes(model, changes)
        start, stop, rows_max = random_key(rng), random_key(rng), rng.choice([1, 2, 99])
        assert table.get(start) == model.get(start)
        keys = sorted(key for key in model if start <= key < stop)
        assert table.count(start, stop) == len(keys)
        assert [table.key_after(start, skip) for skip in range(len(keys))] == keys
        for reverse in False, True:
            found, values = table.block(start, stop, rows_max, reverse)
            assert bool(keys) <= len(found) <= rows_max
            assert [*found] == sorted(keys, reverse=reverse)[: len(found)]
            assert [*values] == [*map(model.get, found)]
        check_table(table, model)
        tables.append((table, model))
        if rng.random() < 0.1:
            tables = [*tables[-2:], (rng.choice([RowTable.copy, reloaded])(table), model)]
    for table, model in tables:
        check_table(table, model)


def test_reading_a_large_value_makes_no_copy():
    table, value = RowTable(), bytes(2 * LEAF_BYTES)
    table.change({b"a": b"1", b"m": value, b"z": b"2"})
    assert table.copy().get(b"m") is value


@pytest.mark.parametrize(
    "leaf", [b"", b"\xc1", *map(msgpack.packb, (None, [b"z"], {}, {b"z": 1}, {b"a": b""}))]
)
def test_an_invalid_leaf_is_refused_and_changes_nothing(leaf):
    table = RowTable()
    table.add_leaf(msgpack.packb({b"m": b"1"}))
    with pytest.raises(UnpackError):
        table.add_leaf(leaf)
    check_table(table, {b"m": b"1"})


@pytest.mark.parametrize("seed", range(10))
def test_a_deleted_range_leaves_the_other_rows(monkeypatch, seed):
    small_leaves(monkeypatch)
    rng, table = random.Random(seed), RowTable()
    rows = {random_key(rng): random_value(rng) for _ in range(100)}
    start, stop = sorted([random_key(rng), random_key(rng)])
    table.change(rows)
    table.delete_range(start, stop)
    check_table(table, {key: each for key, each in rows.items() if not start <= key < stop})


def test_taking_the_leaves_of_a_copy_leaves_none_in_it():
    table = RowTable()
    table.change({b"%04d" % number: bytes(1000) for number in range(1000)})
    expected = [*table.copy().packed_leaves()]
    leaves = (copy := table.copy()).take_leaves()
    first = next(leaves)
    table.become(RowTable())
    assert [first, *leaves] == expected
    assert (copy.row_count, [*copy.packed_leaves()]) == (0, [])

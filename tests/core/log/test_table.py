"""A table behaves as a sorted dict, and its copies and packed leaves keep their rows."""

import random

import msgpack
import pytest

from cluster.core.log import table as table_module
from cluster.core.log.changes import UncommittedChanges, apply_chunk
from cluster.core.log.packing import UnpackError
from cluster.core.log.table import LEAF_BYTES, RowTable
from cluster.redis.core.ordered.rows import Rows

SEEDS = 0, 1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 12))


def small_leaves(monkeypatch):
    """Let a few rows split, pack and remove leaves."""
    for name, limit in {"LEAF_ROWS": 4, "LEAF_BYTES": 100, "OPEN_MAX": 3}.items():
        monkeypatch.setattr(table_module, name, limit)


def random_key(rng):
    return b"%02d" % rng.randrange(60) + rng.choice([b"", b"", b"", b"\0"])


def random_value(rng):
    """Some values look like keys, and some are larger than a small leaf."""
    return rng.choice([b"", random_key(rng), rng.randbytes(30), rng.randbytes(120)])


def random_changes(rng):
    delete_share = rng.choice([0, 0.3, 1])
    return {
        random_key(rng): None if rng.random() < delete_share else random_value(rng)
        for _ in range(rng.choice([1, 5, 40]))
    }


def with_changes(model, changes):
    return {key: value for key, value in (model | changes).items() if value is not None}


def check_table(table, model):
    rows = [row for leaf in table.packed_leaves() for row in sorted(msgpack.unpackb(leaf).items())]
    assert rows == sorted(model.items())
    assert table.row_count == table.count(b"", b"\xff") == len(model)
    assert table.size_bytes == sum(len(key) + len(value) for key, value in rows)


def reloaded(table):
    loaded = RowTable()
    for leaf in table.packed_leaves():
        loaded.add_leaf(leaf)
    return loaded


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


@pytest.mark.parametrize("seed", range(20))
def test_a_dropped_range_is_replicated_and_undone(seed):
    rng = random.Random(seed)
    rows = {rng.randbytes(2): rng.randbytes(rng.choice([1, 1, 9000])) for _ in range(600)}
    start, stop = sorted(rng.randbytes(rng.randrange(3)) for _ in range(2))
    table, other, uncommitted = RowTable(), RowTable(), UncommittedChanges()
    table.change(rows)
    other.change(dict(sorted(rows.items())))  # it has other leaves
    view = Rows(table, uncommitted)
    view.put(start, b"earlier")
    view.keep()
    view.drop(start, stop)
    view.keep()
    for chunk in uncommitted.take_chunks():
        apply_chunk(other, chunk)
    left = {
        key: each for key, each in (rows | {start: b"earlier"}).items() if not start <= key < stop
    }
    for each in (table, other):
        assert dict(Rows(each).scan(b"", b"\xff" * 3)) == left
        assert (each.row_count, each.size_bytes) == (
            len(left),
            sum(map(len, [*left, *left.values()])),
        )
    [*uncommitted.undoing(table)]
    assert dict(view.scan(b"", b"\xff" * 3)) == rows

"""Random changes to tables, and a dict as their model."""

import msgpack
import pytest

from cluster.core.log import table as table_module
from cluster.core.log.table import RowTable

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


def rows_of(table):
    """Return all rows as a sorted dict."""
    return dict(sorted(x for leaf in table.packed_leaves() for x in msgpack.unpackb(leaf).items()))

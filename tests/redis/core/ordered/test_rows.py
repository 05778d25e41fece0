"""Rows and their tree behave as a sorted dict, through checkpoints, undo and cold caches."""

import random
from functools import partial
from itertools import count

import pytest

from cluster.redis.core.ordered.packing import UnpackError, packed, unpacked
from cluster.redis.core.ordered.rows import Rows, TooManyRowsError
from cluster.redis.core.ordered.tree import EMPTY, MissingPagesError, PageCache, TreeRewrite


class Stored:
    """Rows whose pages lie in a dict."""

    def __init__(self, page_bytes):
        self.page_bytes, self.pages, self.ids, self.loads = page_bytes, {}, count(1), 0
        self.cache = PageCache()
        self.rows = Rows(self.cache)

    def loading(self, function):
        """Call `function` until it succeeds, loading each page that it misses."""
        while True:
            try:
                return function()
            except MissingPagesError as missing:
                self.loads += 1
                self.cache.load(missing.ids[0], self.pages[missing.ids[0]])

    def rewrite(self, changes):
        def new_id(_):
            return b"%d" % next(self.ids)

        return self.loading(
            lambda: TreeRewrite(
                self.cache, self.rows.root, changes, lambda _: self.page_bytes, new_id
            )
        )

    def finish(self, rewrite, changes):
        """End a checkpoint: store its new pages, and remove those that they replace."""
        self.pages.update(rewrite.written)
        for each in rewrite.replaced:
            del self.pages[each]
        self.rows.saved(rewrite.root, changes)

    def checkpoint(self):
        self.rows.keep()
        changes = self.rows.changes()
        rewrite = self.rewrite(changes)
        self.finish(rewrite, changes)
        return rewrite

    def reopen(self):
        self.cache = PageCache()
        self.rows = Rows(self.cache, self.rows.root, self.rows.tail())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(30))
def test_rows_are_a_sorted_dict(seed):
    rng = random.Random(seed)
    stored, model, open_checkpoint = Stored(rng.choice([1, 60, 300])), {}, None

    random_key = partial(
        rng.choice, [b"%03d" % number for number in range(rng.choice([5, 60, 400]))]
    )
    for _ in range(150):
        rows, before, delete_share = stored.rows, dict(model), rng.random()
        for _ in range(rng.choice([1, 5, 90])):
            if rng.random() < delete_share:
                rows.delete(changed_key := random_key())
                model.pop(changed_key, None)
            else:
                rows.put(
                    changed_key := random_key(), value := rng.randbytes(rng.choice([0, 3, 3, 100]))
                )
                model[changed_key] = value
        if is_cleared := rng.random() < 0.03:
            rows.clear()
            model.clear()
        start, stop, reverse = random_key(), random_key(), rng.random() < 0.5
        found = stored.loading(lambda: [*rows.scan(start, stop, reverse=reverse)])  # noqa: B023
        assert found == sorted((i for i in model.items() if start <= i[0] < stop), reverse=reverse)
        assert stored.loading(lambda: rows.get(start)) == model.get(start)  # noqa: B023
        assert stored.loading(partial(rows.count, start, stop)) == len(found)
        skip = rng.randrange(len(found) + 3)
        rest = stored.loading(lambda: [*rows.scan(start, stop, reverse=reverse, skip=skip)])  # noqa: B023
        assert rest == found[skip:]
        if rng.random() < 0.2:
            rows.undo(0)
            model, is_cleared = before, False
        rows.keep()
        assert rows.tail_bytes == len(rows.tail())
        if is_cleared:
            open_checkpoint = None
            stored.pages.clear()
        if open_checkpoint:  # it has run beside this transaction
            stored.finish(*open_checkpoint)
            open_checkpoint = None
            assert stored.loading(lambda: stored.cache.reachable(rows.root)) == set(stored.pages)  # noqa: B023
        elif rng.random() < 0.4:
            open_checkpoint = stored.rewrite(changes := rows.changes()), changes
        elif rng.random() < 0.3:
            stored.reopen()
    assert stored.loading(lambda: [*stored.rows.scan(b"", b"~")]) == sorted(model.items())


@pytest.mark.slow
def test_a_change_of_a_large_tree_writes_one_page_of_each_level():
    """The tree has three levels."""
    stored = Stored(8192)
    for number in range(100_000):
        stored.rows.put(b"%08d" % number, bytes(50))
    assert max(map(len, stored.checkpoint().written.values())) < 8300
    stored.reopen()
    stored.rows.put(b"%08d" % 50_000, b"new")
    rewrite = stored.checkpoint()
    assert (len(rewrite.written), len(rewrite.replaced), stored.loads) == (3, 3, 3)


def test_a_tree_without_rows_has_no_pages():
    stored = Stored(60)
    for change in (lambda key: stored.rows.put(key, key), stored.rows.delete):
        for number in range(200):
            change(b"%d" % number)
        stored.checkpoint()
    assert (stored.rows.root, stored.pages) == (EMPTY, {})


def test_the_cache_keeps_the_pages_that_were_used_last():
    stored = Stored(60)
    for number in range(200):
        stored.rows.put(b"%03d" % number, b"value")
    stored.checkpoint()
    stored.rows.get(b"000")
    stored.cache.trim(stored.cache.memory_bytes // 4)
    assert stored.rows.get(b"000") == b"value"
    with pytest.raises(MissingPagesError):
        stored.rows.get(b"100")


@pytest.mark.parametrize("limits", [(2, 1000), (1000, 250)])
def test_a_transaction_has_a_limit_of_rows_and_of_bytes(limits):
    rows = Rows()
    rows.allow(*limits)
    rows.put(b"a", bytes(140))
    rows.get(b"a")
    with pytest.raises(TooManyRowsError):
        next(rows.scan(b"a", b"b"))


def test_the_stored_formats_stay():
    """In the tail, the lengths of key and value precede both; a length of all ones is a delete."""
    stored = Stored(8192)
    stored.rows.put(b"k", b"v")
    stored.rows.delete(b"d")
    stored.rows.keep()
    assert stored.rows.tail() == b"\0\0\0\1\0\0\0\1kv\0\0\0\1\xff\xff\xff\xffd"
    assert [*stored.checkpoint().written.values()] == [b"\0\0\0\0\2\0\0\0\1\0\0\0\1kv"]


@pytest.mark.parametrize("data", [b"", b"\xff" * 8, packed([b"ab"])[:-1], packed([b"ab"]) + b"c"])
def test_other_bytes_are_no_packed_list(data):
    with pytest.raises(UnpackError):
        unpacked(data)

"""The parts of the budget for clients that ordered databases use.

16, 17 and 18 are databases. `CopyLine.begin` returns whether the work may begin now, and `end`
whether the database was in the line.
"""

import pytest

from cluster.core.storage.memory.sizing import MIB, left_for_workers
from cluster.redis.core.ordered.budget import (
    CACHE_BYTES_MIN,
    COPIES,
    BudgetAccess,
    CopyLine,
    LeaderBudget,
)
from cluster.redis.core.ordered.tree import EMPTY, PageCache, TreeRewrite

BUDGET = 160 * MIB
"""Its line has room for 10 MiB and their copies."""


def test_the_first_in_the_line_always_begins_and_none_overtakes():
    line = CopyLine()
    assert line.begin(16, 50 * MIB, BUDGET)
    assert [line.begin(17, 8 * MIB, BUDGET), line.begin(18, MIB, BUDGET)] == [False, False]
    assert line.end(16)
    assert not line.begin(18, MIB, BUDGET), "it would fit, but is not next"
    assert [line.begin(17, 8 * MIB, BUDGET), line.begin(18, MIB, BUDGET)] == [True, True]
    assert line.taken_bytes == COPIES * 9 * MIB
    assert [line.end(17), line.end(18), line.end(18), line.taken_bytes] == [True, True, False, 0]


def test_two_databases_that_want_more_do_not_wait_for_each_other():
    line = CopyLine()
    assert [line.begin(each, 5 * MIB, BUDGET) for each in (16, 17)] == [True, True]
    assert [line.begin(each, 9 * MIB, BUDGET) for each in (17, 16)] == [False, True]
    line.end(16)
    assert line.begin(17, 9 * MIB, BUDGET)


def test_caches_share_their_part_and_all_use_is_told():
    told, size_bytes = [], BUDGET
    budget = LeaderBudget(BudgetAccess(lambda: size_bytes, told.append))
    assert budget.cache_bytes(16) == 20 * MIB
    budget.note_cached(16, 4 * MIB)
    assert budget.cache_bytes(17) == 16 * MIB
    budget.note_cached(17, 16 * MIB)
    assert budget.cache_bytes(16) == 10 * MIB, "the other one shrinks when it is used next"
    assert budget.begin_large(16, MIB)
    assert told[-1] == (20 + COPIES) * MIB
    budget.end_large(16)
    budget.note_cached(17, 0)
    assert told[-1] == 4 * MIB
    size_bytes = 1024
    assert budget.cache_bytes(16) == CACHE_BYTES_MIN


@pytest.mark.parametrize(
    ("limit_mib", "held_mib", "expected_mib"),
    [(640, 0, 32), (640, 640, 32), (640, 660, 12), (640, 700, 2), (5, 9, 0.25), (0, 9, 0)],
)
def test_all_databases_share_the_reserve_for_workers(limit_mib, held_mib, expected_mib):
    assert left_for_workers(limit_mib * MIB, held_mib * MIB) == expected_mib * MIB


def test_the_page_of_a_large_row_is_not_written_again_for_a_neighbour():
    cache, ids = PageCache(), iter(range(1, 99))

    def rewrite(root, changes):
        return TreeRewrite(cache, root, changes, lambda _: 100, lambda _: b"%d" % next(ids))

    first = rewrite(EMPTY, {b"m": bytes(5000)})
    second = rewrite(first.root, {b"a": b"1", b"z": b"2"})
    assert second.replaced == []
    assert second.growth_bytes == sum(map(len, second.written.values())) < 200
    assert [len(cache.get(second.root, key)) for key in (b"a", b"m", b"z")] == [1, 5000, 1]
    assert first.root in rewrite(second.root, {b"m": b"3"}).replaced

"""The parts of the budget for clients that ordered databases use.

16, 17 and 18 are databases. `CopyLine.begin` returns whether the work may begin now, and `end`
whether the database was in the line.
"""

import pytest

from cluster.core.storage.memory.sizing import MIB, left_for_workers
from cluster.redis.core.ordered.budget import COPIES, BudgetAccess, CopyLine, LeaderBudget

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


def test_large_work_is_reported_with_its_copies():
    told = []
    budget = LeaderBudget(BudgetAccess(lambda: BUDGET, told.append))
    assert budget.begin_large(16, MIB)
    budget.end_large(16)
    assert told == [COPIES * MIB, 0]


@pytest.mark.parametrize(
    ("limit_mib", "held_mib", "expected_mib"),
    [(640, 0, 32), (640, 640, 32), (640, 660, 12), (640, 700, 2), (5, 9, 0.25), (0, 9, 0)],
)
def test_all_databases_share_the_reserve_for_workers(limit_mib, held_mib, expected_mib):
    assert left_for_workers(limit_mib * MIB, held_mib * MIB) == expected_mib * MIB

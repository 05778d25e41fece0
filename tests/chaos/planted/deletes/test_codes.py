"""The swarm finds the planted bugs that bring deleted one-time codes back.

`search_plans` plants a bug, and fails unless some plan violates the given property.
"""

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos.history.violation import NO_RESURRECTION
from tests.chaos.kit.search import search_plans
from tests.chaos.planted.deletes import code_bugs
from tests.chaos.planted.test_disks import words_of


def failing_in(plan):
    return {step.subjects for step in plan.steps if step.method in ("full_disk", "hang_disk")}


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "failed_disks"),
    [(code_bugs.listings_that_wait_for_no_disk, 2), (code_bugs.imports_that_write_twice, 0)],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds_a_returning_code(bug, failed_disks, seeds, pytestconfig):
    plans = (draw(seed, ("outage",), nodes=3) for seed in seeds)
    # The other loads use other keys, and take most of a run's time.
    fitting = (
        attrs.evolve(plan, loads=())
        for plan in plans
        if {"strict", "outage"} <= words_of(plan) and len(failing_in(plan)) >= failed_disks
    )
    search_plans(bug, fitting, NO_RESURRECTION, pytestconfig, is_rare=False)

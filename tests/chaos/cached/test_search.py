"""The swarm finds the planted bugs of cached functions.

`search_plans` plants a bug, and fails unless some plan violates the given property.
"""

import attrs
import pytest

from chaos._selftest.swarm import cached_calls
from chaos._selftest.swarm.draw import draw
from chaos.history.violation import CACHED_RESULTS
from tests.chaos.cached import bugs
from tests.chaos.kit.search import search_plans


@pytest.mark.nightly
@pytest.mark.parametrize(
    "bug",
    [
        bugs.results_stored_by_a_plain_set,
        bugs.late_callers_that_share_a_result,
        bugs.classes_that_are_known_by_name_alone,
        bugs.invalidations_that_spare_absent_keys,
        bugs.members_that_keep_their_values_when_they_join_a_group,
        bugs.invalidations_of_all_results_that_leave_claims,
        bugs.pops_that_leave_claims,
        bugs.redis_deletes_that_leave_claims,
        bugs.clears_that_leave_claims,
        bugs.flushes_that_leave_claims,
        bugs.refreshes_in_the_context_of_the_first_caller,
    ],
)
def test_the_swarm_finds_a_bug_of_cached_functions(bug, seeds, pytestconfig, monkeypatch):
    if bug is bugs.invalidations_of_all_results_that_leave_claims:
        # It affects one of three arguments of one function. Among the other calls, it is rare.
        monkeypatch.setattr(cached_calls, "KEYS", ())
    plans = (draw(seed, ("delay", "redis"), nodes=3) for seed in seeds)
    fitting = (only_cached_calls(plan) for plan in plans if "resp" in plan.options)
    search_plans(bug, fitting, CACHED_RESULTS, pytestconfig, is_rare=False)


def only_cached_calls(plan):
    """Leave out the other loads, which use other keys and take most of a run's time."""
    return attrs.evolve(plan, loads=(), sites=(), outcast=None)

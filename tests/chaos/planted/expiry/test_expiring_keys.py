"""The swarm searches for the planted bugs of expiry, by the loads of that kind.

`search_plans` plants a bug, and fails unless some plan violates the given property.
"""

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.loads.expiry import EXPIRY, MIXES
from chaos.history.violation import EXCLUSION, FENCING, LINEARIZABLE, LIVENESS, RATE_LIMITS
from tests.chaos.kit.search import search_plans
from tests.chaos.planted.expiry import expiry_bugs as bugs

pytestmark = pytest.mark.nightly


@pytest.mark.parametrize(
    ("bug", "violated"),
    [
        (bugs.counters_never_expire, LINEARIZABLE),
        (bugs.increments_prolong_the_window, LINEARIZABLE),
        (bugs.keep_ttl_is_ignored, LINEARIZABLE),
        (bugs.expire_changes_nothing, LINEARIZABLE),
        (bugs.expired_values_block_add, LINEARIZABLE),
        (bugs.added_values_never_expire, LINEARIZABLE),
        (bugs.expiry_is_not_sealed, LINEARIZABLE),
        (bugs.renewals_keep_the_expiry, EXCLUSION),
        (bugs.holders_outstay_their_lease, EXCLUSION),
        (bugs.holders_ignore_waiters, LIVENESS),
        (bugs.tokens_are_random, FENCING),
        (bugs.limits_allow_one_more, RATE_LIMITS),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds(bug, violated, seeds, pytestconfig):
    plans = (draw(seed, ("delay", "partition", "uneven", EXPIRY), nodes=3) for seed in seeds)
    fitting = (only_expiring(plan) for plan in plans if EXPIRY in plan.kinds)
    search_plans(bug, fitting, violated, pytestconfig, is_rare=False)


def only_expiring(plan):
    loads = tuple(
        load
        for load in plan.loads
        if "lock" in load.options or load.options.get("key_prefix") in ("limit", *MIXES)
    )
    return attrs.evolve(plan, loads=loads)

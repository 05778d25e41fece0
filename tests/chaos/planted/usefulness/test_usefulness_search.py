"""The swarm finds planted bugs by its trials of usefulness.

`search_plans` plants a bug, and fails unless some plan violates the given property.
"""

import pytest

from chaos._selftest.swarm.draw import draw
from chaos._selftest.swarm.trials.full_cache import FULL_CACHE
from chaos._selftest.swarm.trials.lock_line import LOCK_LINE
from chaos._selftest.swarm.trials.long_absence import ABSENCE
from chaos._selftest.swarm.trials.spare_memory import SPARE
from chaos.history import violation
from tests.chaos.kit.search import search_plans
from tests.chaos.planted import state_bugs
from tests.chaos.planted.usefulness import usefulness_bugs as bugs


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("bug", "kind", "violated"),
    [
        (bugs.expiry_markers_become_watermarks_at_once, SPARE, violation.SPARE_MEMORY),
        (bugs.reads_make_no_key_popular, FULL_CACHE, violation.POPULAR_KEYS),
        (state_bugs.a_plain_write_turns_state_into_cache, FULL_CACHE, violation.STATE_IS_KEPT),
        (state_bugs.redis_commands_write_cache, FULL_CACHE, violation.STATE_IS_KEPT),
        (bugs.stale_reads_ask_all_owners, FULL_CACHE, violation.WEAKER_LEVELS),
        (bugs.the_first_waiter_sleeps_long, LOCK_LINE, violation.LOCK_LINES),
        (bugs.purges_wait_for_an_absent_owner, ABSENCE, violation.LONG_ABSENCE),
    ],
)
def test_the_swarm_finds_a_needless_loss(bug, kind, violated, seeds, pytestconfig):
    plans = (plan for plan in map(draw, seeds) if kind in plan.kinds)
    search_plans(bug, plans, violated, pytestconfig, is_rare=False)

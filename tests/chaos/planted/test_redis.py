"""The swarm searches for the known bugs of the Redis port, by the Redis clients of its plans."""

import attrs
import pytest

from chaos.history.violation import (
    CHANNELS,
    FAILED_NEVER_HAPPENS,
    LINEARIZABLE,
    SESSION_GUARANTEES,
    WATCH,
)
from chaos.swarm.draw import draw
from tests.chaos.kit.search import search_plans
from tests.chaos.planted import redis_bugs

pytestmark = pytest.mark.nightly

COMMON = {redis_bugs.messages_go_first, redis_bugs.subscribers_stay}


@pytest.mark.parametrize(
    ("bug", "kinds", "violated"),
    [
        (redis_bugs.watch_guards_no_write, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.nil_after_a_write, ("delay", "redis"), FAILED_NEVER_HAPPENS),
        (redis_bugs.watch_misses_a_value_that_is_gone, ("redis",), WATCH),
        (redis_bugs.messages_go_first, ("redis",), CHANNELS),
        (redis_bugs.subscribers_stay, ("partition", "redis"), CHANNELS),
        (
            redis_bugs.pipelines_are_repeated_after_a_write,
            ("partition", "redis"),
            FAILED_NEVER_HAPPENS,
        ),
        (redis_bugs.scripts_write_on_any_value, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.own_copy_forgets_writes, ("delay", "redis"), SESSION_GUARANTEES),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds(bug, kinds, violated, seeds, pytestconfig):
    plans = (draw(seed, kinds) for seed in seeds)
    fitting = (only_redis(plan) for plan in plans if {*plan.kinds} == {*kinds})
    search_plans(bug, fitting, violated, pytestconfig, is_rare=bug not in COMMON)


def only_redis(plan):
    loads = tuple(load for load in plan.loads if load.options.get("redis"))
    return attrs.evolve(plan, loads=loads, sites=(), outcast=None)

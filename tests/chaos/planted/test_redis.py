"""The swarm finds each known bug of the Redis port, by the Redis clients of its plans."""

from itertools import count, islice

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
from chaos.swarm.judge import judge, play_plan
from tests.chaos.planted import redis_bugs

pytestmark = pytest.mark.swarm

PLANS_MAX = 30


@pytest.mark.parametrize(
    ("bug", "seed", "kinds", "violated"),
    [
        (redis_bugs.watch_guards_no_write, 63, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.nil_after_a_write, 760, ("delay", "redis"), FAILED_NEVER_HAPPENS),
        (redis_bugs.watch_misses_a_value_that_is_gone, 191, ("redis",), WATCH),
        (redis_bugs.messages_go_first, 10, ("redis",), CHANNELS),
        (redis_bugs.subscribers_stay, 30, ("partition", "redis"), CHANNELS),
        (redis_bugs.scripts_write_on_any_value, 206, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.own_copy_forgets_writes, 1, ("delay", "redis"), SESSION_GUARANTEES),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds(bug, seed, kinds, violated):
    """The given seed finds the bug. After a change of timing, one of the next ones has to."""
    plans = (draw(each, kinds) for each in count(seed))
    with bug():
        for plan in islice((each for each in plans if {*each.kinds} == {*kinds}), PLANS_MAX):
            loads = tuple(load for load in plan.loads if load.options.get("redis"))
            played = play_plan(attrs.evolve(plan, loads=loads, sites=(), outcast=None))
            if violated in judge(played).signature:
                return
    pytest.fail(f"none of {PLANS_MAX} plans has violated {violated}")

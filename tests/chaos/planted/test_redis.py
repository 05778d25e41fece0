"""The swarm finds each known bug of the Redis port, by the Redis clients of its plans."""

import attrs
import pytest

from chaos.history.violation import CHANNELS, FAILED_NEVER_HAPPENS, LINEARIZABLE, WATCH
from chaos.swarm.draw import draw
from chaos.swarm.judge import judge, play_plan
from tests.chaos.planted import redis_bugs

pytestmark = pytest.mark.swarm


@pytest.mark.parametrize(
    ("bug", "seed", "kinds", "violated"),
    [
        (redis_bugs.watch_guards_no_write, 48, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.nil_after_a_write, 478, ("delay", "redis"), FAILED_NEVER_HAPPENS),
        (redis_bugs.watch_misses_a_value_that_is_gone, 185, ("redis",), WATCH),
        (redis_bugs.messages_go_first, 10, ("redis",), CHANNELS),
        (redis_bugs.subscribers_stay, 63, ("partition", "redis"), CHANNELS),
        (redis_bugs.scripts_write_on_any_value, 229, ("delay", "redis"), LINEARIZABLE),
    ],
    ids=lambda each: getattr(each, "__name__", ""),
)
def test_the_swarm_finds(bug, seed, kinds, violated):
    plan = draw(seed, kinds)
    loads = tuple(load for load in plan.loads if load.options.get("redis"))
    with bug():
        played = play_plan(attrs.evolve(plan, loads=loads, sites=(), outcast=None))
    assert violated in judge(played).signature

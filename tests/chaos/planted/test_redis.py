"""The swarm searches for the known bugs of the Redis port, by the Redis clients of its plans.

`search_runs` plants a bug, and fails unless some run violates the given properties. `search_plans`
plants a bug, and fails unless some plan violates the given property. If it misses a rare bug, it
skips the test.
"""

import attrs
import pytest

from chaos._selftest.swarm.draw import draw
from chaos.history.violation import (
    CHANNELS,
    FAILED_NEVER_HAPPENS,
    LINEARIZABLE,
    SESSION_GUARANTEES,
    WATCH,
)
from tests.chaos.kit.playing import play
from tests.chaos.kit.search import search_plans, search_runs
from tests.chaos.planted import redis_bugs
from tests.chaos.scripted.kit import REDIS

pytestmark = pytest.mark.nightly

PIPELINES = {"set_many": 1, "get_many": 1, "get": 2}
COMMON = {redis_bugs.messages_go_first, redis_bugs.subscribers_stay}


@pytest.mark.parametrize(
    ("bug", "kinds", "violated"),
    [
        (redis_bugs.watch_guards_no_write, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.watch_misses_a_value_that_is_gone, ("redis",), WATCH),
        (redis_bugs.messages_go_first, ("redis",), CHANNELS),
        (redis_bugs.subscribers_stay, ("partition", "redis"), CHANNELS),
        (
            redis_bugs.pipelines_are_repeated_after_a_write,
            ("partition", "redis"),
            FAILED_NEVER_HAPPENS,
        ),
        (redis_bugs.scripts_write_on_any_value, ("delay", "redis"), LINEARIZABLE),
        (redis_bugs.own_replica_forgets_writes, ("delay", "redis"), SESSION_GUARANTEES),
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


async def some_keys_lack_a_majority(world):
    async with world.workload(redis=True, clients=8, keys=30, mix=PIPELINES, timeout_s=10.0):
        await world.crash("n4")
        await world.crash("n5")
        await world.sleep(15)


def test_random_clients_find_a_pipeline_that_would_be_repeated(seeds):
    """Few plans of the swarm leave only some keys without a majority for long enough."""
    runs = (play(some_keys_lack_a_majority, seed=seed, nodes=5, options=REDIS) for seed in seeds)
    assert not next(runs).violations
    search_runs(redis_bugs.pipelines_are_repeated_after_a_write, runs, FAILED_NEVER_HAPPENS)

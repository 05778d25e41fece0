"""Scripts for the planted bugs that evict state, or that keep what the operator declared cache."""

import random

import pytest

from chaos._selftest.swarm.trials import full_cache
from chaos.history.violation import LIVENESS, STATE_IS_KEPT, Violation
from cluster.client import Consistency
from cluster.config import Config
from cluster.errors import StoreFull
from tests.chaos.planted import state_bugs as bugs
from tests.chaos.planted.usefulness.usefulness_bugs import cache_databases_are_not_evicted
from tests.chaos.scripted.kit import REDIS, shows

pytestmark = pytest.mark.swarm

FULL = REDIS | {
    "memory_max_bytes": full_cache.LIMIT_BYTES,
    "value_max_bytes": full_cache.VALUE_MAX_BYTES,
}


def trial(world):
    return full_cache.FullCache(world, random.Random(world.seed), Config().tombstone_max_bytes)


def lose_state(*planted):
    return dict.fromkeys(planted, STATE_IS_KEPT)


@shows(lose_state(bugs.a_plain_write_turns_state_into_cache, bugs.long_state_is_evicted), **FULL)
async def test_popular_pages_fill_the_memory_beside_state(world):
    await trial(world).demand_state()


@pytest.mark.nightly
@shows(
    lose_state(
        bugs.redis_commands_write_cache,
        bugs.scripts_write_cache,
        bugs.a_replace_keeps_cache,
        bugs.set_ignores_evictable,
        bugs.database_0_is_declared_for_all_clients,
    ),
    resp_evict=(0, 1),
    **FULL,
)
async def test_each_interface_writes_state_beside_declared_databases(world):
    await trial(world).demand_state()


@pytest.mark.nightly
@shows(lose_state(bugs.a_flood_of_state_is_evicted), **FULL)
async def test_deduplication_keys_flood_the_memory(world):
    flooding = trial(world)
    await flooding.demand_popular_keys(Consistency.QUORUM, flooding.flood_with_locks)


@pytest.mark.nightly
@shows({cache_databases_are_not_evicted: LIVENESS}, resp_evict=(1,), **FULL)
async def test_a_declared_database_takes_more_than_fits(world):
    try:
        await trial(world).overfill_cache_database()
    except StoreFull as error:
        world.found([Violation(LIVENESS, str(error))])

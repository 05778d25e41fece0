"""Scripts for the planted bugs that make the cluster evict, refuse or wait without need.

`shows` plays a script once without a bug, when all properties have to hold, and once with each bug,
when the property beside it has to be violated.
"""

import random

import pytest

from chaos._selftest.availability import spare_memory
from chaos._selftest.swarm.trials import full_cache, long_absence
from chaos._selftest.swarm.trials.absence import CRASH, LOSE_DISK, absent
from chaos._selftest.swarm.trials.lock_line import demand_end_of_line
from chaos._selftest.swarm.trials.spare_memory import LIMIT_BYTES, miss_sessions_and_pages
from chaos._selftest.swarm.trials.weaker_levels import compare_levels
from chaos.history import violation
from cluster.client import Consistency
from cluster.config import Config
from tests.chaos.planted.usefulness import usefulness_bugs as bugs
from tests.chaos.scripted.kit import REDIS, shows

pytestmark = pytest.mark.swarm

TOMBSTONE_MAX_BYTES = Config().tombstone_max_bytes
ABSENCE_OPTIONS = long_absence.COMMON_OPTIONS | long_absence.MEMORY_OPTIONS["none"]


@shows(
    {
        bugs.expiry_markers_become_watermarks_at_once: violation.SPARE_MEMORY,
        bugs.eviction_begins_far_below_the_limit: violation.SPARE_MEMORY,
    },
    memory_max_bytes=LIMIT_BYTES,
    value_max_bytes=4096,
)
async def test_a_node_misses_sessions_between_pages_that_expire(world):
    await miss_sessions_and_pages(world, random.Random(world.seed))
    world.found(spare_memory.check(world.memory_samples, LIMIT_BYTES))


@shows(
    {bugs.reads_make_no_key_popular: violation.POPULAR_KEYS},
    memory_max_bytes=full_cache.LIMIT_BYTES,
    value_max_bytes=full_cache.VALUE_MAX_BYTES,
)
async def test_cached_pages_fill_the_memory_beside_sessions(world):
    trial = full_cache.FullCache(world, random.Random(world.seed), TOMBSTONE_MAX_BYTES)
    await trial.demand_popular_keys(Consistency.QUORUM, trial.push_out_pages)


@shows(
    {
        bugs.popular_values_make_room_for_blocked_registers: violation.POPULAR_KEYS,
        bugs.small_registers_are_never_evicted: violation.SPARE_MEMORY,
    },
    memory_max_bytes=full_cache.LIMIT_BYTES,
    value_max_bytes=full_cache.VALUE_MAX_BYTES,
    tombstone_max_bytes=0,
)
async def test_the_markers_of_a_flood_fill_their_room(world):
    trial = full_cache.FullCache(world, random.Random(world.seed), 0)
    await trial.demand_popular_keys(Consistency.QUORUM, trial.flood)


@pytest.mark.nightly
@shows(
    {},
    nodes=5,
    memory_max_bytes=full_cache.LIMIT_BYTES,
    value_max_bytes=full_cache.VALUE_MAX_BYTES,
    tombstone_max_bytes=0,
)
async def test_a_flood_fills_the_replicas_of_a_larger_cluster_unevenly(world):
    trial = full_cache.FullCache(world, random.Random(world.seed), 0)
    await trial.demand_popular_keys(Consistency.QUORUM, trial.flood)


@shows(
    {bugs.stale_reads_ask_all_owners: violation.WEAKER_LEVELS},
    memory_max_bytes=70_000,
    tombstone_max_bytes=0,
    value_max_bytes=4096,
)
async def test_evicted_keys_are_read_at_one_while_a_node_is_down(world):
    keys = [f"old-{number}" for number in range(10)]
    async with world.cache() as reader, world.cache() as other:
        await reader.set_many(dict.fromkeys(keys, "." * 1000))
        for batch in range(30):
            await world.sleep(0.2)
            await other.set_many({f"new-{batch}-{number}": "." * 1000 for number in range(10)})
        async with absent(world, "n3", CRASH):
            await compare_levels(world, reader, keys)


@pytest.mark.nightly
@shows({bugs.the_first_waiter_sleeps_long: violation.LOCK_LINES})
async def test_callers_queue_behind_a_slow_holder(world):
    await demand_end_of_line(world)


@pytest.mark.nightly
@shows(
    {
        bugs.purges_wait_for_an_absent_owner: violation.LONG_ABSENCE,
        bugs.void_members_stay_void: violation.LONG_ABSENCE,
    },
    data_dir="disk",
    **ABSENCE_OPTIONS,
    **REDIS,
)
async def test_a_node_is_away_for_long_and_returns_without_its_disk(world):
    trial = long_absence.LongAbsence(world, random.Random(world.seed))
    await trial.judge(has_limit=True, way=LOSE_DISK)

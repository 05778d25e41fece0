"""Scripts for the planted bugs of cached functions.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import pytest

from chaos.checkers import cached_results
from chaos.clients.cached_function import FLUSHED_KEY, NAMED, RELEASES, CachedProgram, result_key
from chaos.history.violation import CACHED_RESULTS
from tests.chaos.cached import bugs
from tests.chaos.scripted.kit import REDIS, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows(
    {
        bugs.results_stored_by_a_plain_set: CACHED_RESULTS,
        bugs.late_callers_that_share_a_result: CACHED_RESULTS,
        bugs.invalidations_that_spare_absent_keys: CACHED_RESULTS,
        bugs.pops_that_leave_claims: CACHED_RESULTS,
        bugs.redis_deletes_that_leave_claims: CACHED_RESULTS,
        bugs.clears_that_leave_claims: CACHED_RESULTS,
    },
    **REDIS,
)
async def test_a_key_is_invalidated_while_it_is_loaded(world):
    program = CachedProgram(world.now_s, 60)
    async with world.cache() as cache, world.redis_link(world.new_client()) as link:
        by_python = (program.invalidate, program.delete, program.pop, program.set, program.clear)
        client_by_method = dict.fromkeys(by_python, cache)
        for invalidate, client in (client_by_method | {program.redis_delete: link}).items():
            key = f"{invalidate.__name__}:"
            async with under_way(program.call, cache, key, 1.0, for_s=0.2):
                await invalidate(client, key)
                await world.sleep(0.4)
                await program.call(cache, key, 0.0)
    assert len(program.invalidations) == 6
    world.found(cached_results.check(program.calls, program.invalidations))


@shows({bugs.flushes_that_leave_claims: CACHED_RESULTS}, **REDIS)
async def test_a_database_is_flushed_while_its_key_is_loaded(world):
    program = CachedProgram(world.now_s, 60)
    async with world.cache() as cache, world.redis_link(world.new_client()) as link:
        async with under_way(program.call, cache, FLUSHED_KEY, 1.0, for_s=0.2):
            await program.redis_flush(link)
        await program.call(cache, FLUSHED_KEY, 0.0)
    assert len(program.invalidations) == 1
    world.found(cached_results.check(program.calls, program.invalidations))


@shows({bugs.refreshes_in_the_context_of_the_first_caller: CACHED_RESULTS})
async def test_two_keys_are_refreshed(world):
    program = CachedProgram(world.now_s, 60, 59.9)
    async with world.cache() as cache:
        for key in "ababab":
            await program.call(cache, key, 0.0)
            await world.sleep(0.2)
    world.found(cached_results.check(program.calls, program.invalidations))


@shows({bugs.classes_that_are_known_by_name_alone: CACHED_RESULTS})
async def test_two_releases_of_a_model_share_a_key(world):
    program = CachedProgram(world.now_s, 60)
    async with world.cache() as cache:
        for _ in range(3):  # a model, rows, and a plain list
            for release in (*RELEASES, *reversed(RELEASES)):
                await program.call(cache, "key", 0.0, release=release)
            await program.invalidate(cache, "key")
    assert len(program.calls) == 12
    world.found(cached_results.check(program.calls, program.invalidations))


@shows({})
async def test_results_are_stored_after_all_clocks_were_set_back(world):
    program = CachedProgram(world.now_s, 60)
    async with world.cache() as cache:
        await program.call(cache, "key", 0.0)
        world.move_clocks(-30_000)
        for _ in range(3):
            await program.delete(cache, "key")
            await program.call(cache, "key", 0.0)
            assert await cache.exists(result_key("key"))


@shows({bugs.invalidations_of_all_results_that_leave_claims: CACHED_RESULTS})
async def test_all_results_are_invalidated_while_one_is_loaded(world):
    program = CachedProgram(world.now_s, 60)
    async with world.cache() as cache:
        async with under_way(program.call, cache, NAMED, 1.0, for_s=0.2):
            await program.invalidate_all(cache)
        await program.call(cache, NAMED, 0.0)
    assert len(program.invalidations) == 1
    world.found(cached_results.check(program.calls, program.invalidations))

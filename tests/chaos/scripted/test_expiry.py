"""Scripts for the planted bugs of expiry, locks and rate limits.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import random

import pytest

from chaos._selftest.swarm.loads.locks import LockLoad
from chaos.clients.redis.client import RedisClient
from chaos.history.violation import EXCLUSION, FENCING, LINEARIZABLE, LIVENESS, RATE_LIMITS
from tests.chaos.kit.playing import NO_IDLING
from tests.chaos.planted.expiry import expiry_bugs as bugs
from tests.chaos.scripted.kit import REDIS, attempt, client_at, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]


@shows(
    {
        bugs.counters_never_expire: LINEARIZABLE,
        bugs.increments_prolong_the_window: LINEARIZABLE,
        bugs.limits_allow_one_more: RATE_LIMITS,
    }
)
async def test_hits_in_two_windows(world):
    async with world.client() as client:
        for _ in range(4):
            await client.hit("logins", 2, 1.0)
            await world.sleep(0.4)


@shows({bugs.keep_ttl_is_ignored: LINEARIZABLE, bugs.expired_values_block_add: LINEARIZABLE})
async def test_an_add_after_an_updated_value_has_expired(world):
    async with world.client() as client:
        await client.update("key", client.new_value, 0.5)
        await client.update("key", client.new_value, 60)
        await world.sleep(1)
        await client.add("key", "next")


@shows({bugs.conditional_deletes_keep_the_value: LINEARIZABLE})
async def test_a_code_is_popped_twice(world):
    async with world.client() as client:
        await client.set("code", "valid", 60)
        await client.pop("code")
        await client.pop("code")


@shows({bugs.expire_changes_nothing: LINEARIZABLE})
async def test_an_add_meets_a_renewed_lease(world):
    async with world.client(level="LINEARIZABLE") as client:
        await client.add("key", "mine", 0.5)
        await client.expire("key", 500)
        await world.sleep(1)
        await client.add("key", "yours")


async def expire_beside_a_lone_renewal(world):
    """Only n1 accepts the longer expiry of a session, which then expires at the other nodes."""
    async with client_at(world, "n1", level="LINEARIZABLE") as user:
        await user.set("session", "logged in", 1)
        await world.sleep(0.2)  # the third owner gets it later
        world.partition("n1", ("n2", "n3"))
        await attempt(user.expire, "session", 600)
    await world.sleep(8)


@shows({bugs.expiry_is_not_sealed: LINEARIZABLE})
async def test_a_session_is_read_after_it_has_expired_beside_a_renewal(world):
    await expire_beside_a_lone_renewal(world)
    async with client_at(world, "n2") as reader:
        await reader.get("session")
    world.heal()
    await world.settle(**NO_IDLING)


@shows({bugs.expiry_is_not_sealed: LINEARIZABLE}, **REDIS)
async def test_a_session_is_deleted_after_it_has_expired_beside_a_renewal(world):
    await expire_beside_a_lone_renewal(world)
    async with world.redis_link(name := world.new_client()) as link:
        await link.open("n2")
        client = RedisClient(name, link, world._recorder, random.Random(0), 5, is_plain=True)
        await client.delete("session")
    world.heal()
    await world.settle(**NO_IDLING)


async def hold(load, client, for_s, is_cut_off=False):
    async with load.held_by(client, wait_s=5):
        if is_cut_off:
            load.world.partition(client.name, load.world.nodes)
        await load.world.sleep(for_s)


@shows({bugs.holders_outstay_their_lease: EXCLUSION, bugs.added_values_never_expire: LIVENESS})
async def test_the_holder_of_a_lock_is_cut_off(world):
    load = LockLoad(world=world, lock="job", clients=1, ttl_s=2.0)
    async with world.client() as first, world.client() as second:
        async with under_way(hold, load, first, 5, True, for_s=0.2):
            await attempt(hold, load, second, 0.1)
        await load.judge()


@shows({bugs.holders_ignore_waiters: LIVENESS})
async def test_the_holder_of_a_lock_takes_it_again_at_once(world):
    await LockLoad(world=world, lock="job").judge()


@shows({bugs.tokens_are_random: FENCING, bugs.renewals_keep_the_expiry: LIVENESS})
async def test_a_lock_is_taken_often_and_then_for_long(world):
    load = LockLoad(world=world, lock="job", clients=1, long_share=1.0)
    async with world.client() as client:
        for _ in range(12):
            await hold(load, client, 0)
    await load.judge()

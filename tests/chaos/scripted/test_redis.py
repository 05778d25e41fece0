"""Scripts for the planted bugs of the Redis port.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import patch

import pytest
import trio

from chaos.clients.redis.client import (
    PIPELINE,
    PLAIN,
    SCRIPT,
    THINK_S,
    TRANSACTION,
    WATCH,
    RedisClient,
)
from chaos.clients.redis.subscriber import Subscriber
from chaos.history import violation
from cluster.gateway.scheduling.buffer_limit import KeptBytes
from tests.chaos.planted import redis_bugs as bugs
from tests.chaos.scripted.kit import NO_REPAIR, REDIS, attempt, client_at, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

NO_CHANCE = SimpleNamespace(random=lambda: 0.0, choice=max, randint=max, getrandbits=lambda _: 1)
"""With these draws, each transaction ends with a PUBLISH, and scripts are sent by EVAL."""
WATCHING_S = max(THINK_S)
HOP_MS = 20


class OneWayClient(RedisClient):
    """Makes each call at once, and in the same way."""

    way = PLAIN

    async def _begin(self, *ways):
        assert self.way in ways
        return self.way


@asynccontextmanager
async def redis_at(world, node, way=PLAIN):
    name = world.new_client()
    async with world.redis_link(name) as link:
        await link.open(node)
        client = OneWayClient(
            name, link, world._recorder, NO_CHANCE, 5.0, begins_readonly=world.begins_readonly
        )
        client.way = way
        yield client


@asynccontextmanager
async def subscriber_at(world, node):
    name, stopping = world.new_client(), trio.Event()
    async with world.redis_link(name) as link:
        await link.open(node)
        subscriber = Subscriber(name, link, world._recorder, is_pattern=False)
        async with under_way(subscriber.listen, stopping, for_s=0.5):
            yield
            stopping.set()


async def both_add(world, way):
    """Nodes are far apart, so both have read the key before either writes it."""
    async with redis_at(world, "n1", way) as one, redis_at(world, "n2", way) as other:
        world.delay("n*", "n*", HOP_MS, HOP_MS)
        async with under_way(one.add, "key", "one", for_s=0):
            await attempt(other.add, "key", "other")


@shows({bugs.watch_guards_no_write: violation.LINEARIZABLE}, **REDIS)
async def test_two_transactions_add_the_key_that_they_watch(world):
    await both_add(world, WATCH)


@shows({bugs.scripts_write_on_any_value: violation.LINEARIZABLE}, **REDIS)
async def test_two_scripts_add_one_key(world):
    await both_add(world, SCRIPT)


@shows(
    {
        bugs.watch_misses_a_value_that_is_gone: violation.WATCH,
        bugs.messages_go_first: violation.CHANNELS,
    },
    **REDIS,
)
async def test_a_watched_key_is_written_and_deleted(world):
    async with (
        subscriber_at(world, "n3"),
        redis_at(world, "n1", WATCH) as watcher,
        redis_at(world, "n2") as other,
        under_way(watcher.add, "key", "watched", for_s=WATCHING_S / 2),
    ):
        await other.set("key", "brief")
        await other.delete("key")


@shows(
    {bugs.pipelines_are_repeated_after_a_write: violation.FAILED_NEVER_HAPPENS}, nodes=5, **REDIS
)
async def test_some_keys_of_a_pipeline_lack_a_majority(world):
    keys = [f"key{number}" for number in range(12)]
    async with redis_at(world, "n1", PIPELINE) as client:
        await world.crash("n4")
        await world.crash("n5")
        await world.sleep(1)
        for at in range(len(keys)):  # each key is the first once
            items = {key: client.new_value() for key in keys[at:] + keys[:at]}
            await attempt(client.set_many, items)
            await attempt(client.get_many, keys[at + 1 :] + keys[: at + 1])


@shows({bugs.subscribers_stay: violation.CHANNELS}, **REDIS)
async def test_the_node_of_a_subscriber_is_cut_off(world):
    async with subscriber_at(world, "n3"), redis_at(world, "n1", TRANSACTION) as publisher:
        world.partition("n3", ("n1", "n2"))
        await publisher.set("key", "announced")


@shows(
    {bugs.own_replica_forgets_writes: violation.SESSION_GUARANTEES},
    read_consistency="ONE",
    **REDIS,
    **NO_REPAIR,
)
async def test_a_client_deletes_a_key_that_only_its_node_still_has(world):
    async with client_at(world, "n1") as other, redis_at(world, "n3") as client:
        await other.set("key", "old", level="ALL")
        lose(world, "ReplicaWrite", "n*", "n3")
        await other.delete("key")
        await client.delete("key")
        await client.get("key")


KEYS = [f"key{number}" for number in range(8)]
"""Enough keys that other nodes coordinate the writes of some."""
shows_forgotten_writes = shows(
    {bugs.own_replica_forgets_writes: violation.SESSION_GUARANTEES},
    read_consistency="ONE",
    **REDIS,
    **NO_REPAIR,
)


@asynccontextmanager
async def n3_misses_writes(world):
    """Yield a Python client of n1, and a Redis client of n3."""
    async with client_at(world, "n1") as other, redis_at(world, "n3") as client:
        lose(world, "ReplicaWrite", "n*", "n3")
        lose(world, "RegisterAccept", "n*", "n3")
        yield other, client


@shows_forgotten_writes
async def test_a_client_keeps_a_ttl_that_is_far_from_over(world):
    async with n3_misses_writes(world) as (other, client):
        for key in KEYS:
            await other.set(key, other.new_value(), 3600)
            await client.update(key, client.new_value, 3600)
            await client.get(key)


@shows_forgotten_writes
async def test_a_client_increments_a_counter_whose_ttl_was_removed(world):
    async with n3_misses_writes(world) as (other, client):
        for key in KEYS:
            await other.incr(key, ttl_s=2)
            await other.expire(key, None, level="LINEARIZABLE")
        await world.sleep(3)
        for key in KEYS:
            await client.incr(key)
            await client.get(key)


LITTLE_ROOM = {"client_memory_max_bytes": 5_000, **REDIS}
"""One watched key fits, or a transaction of six small commands."""


@shows({bugs.dropped_commands_count_as_done: violation.REGULAR_READS}, **LITTLE_ROOM)
async def test_a_transaction_finds_no_room_for_its_last_commands(world):
    keys = [f"key{number}" for number in range(12)]
    async with redis_at(world, "n1", TRANSACTION) as client, redis_at(world, "n1") as other:
        await attempt(client.set_many, {key: client.new_value() for key in keys})
        await other.get_many(keys)


@shows({bugs.lost_watches_are_forgotten: violation.LINEARIZABLE}, **LITTLE_ROOM)
async def test_a_watch_makes_room_for_a_transaction_that_writes_its_key(world):
    async with (
        redis_at(world, "n1", WATCH) as watcher,
        redis_at(world, "n1", TRANSACTION) as other,
        under_way(watcher.add, "key", "watched", for_s=WATCHING_S / 2),
    ):
        await other.set_many({"key": "first", "other": "second"})


@shows({}, **REDIS)
async def test_a_subscriber_tries_again_if_its_node_has_no_memory(world):
    room = iter([False])
    with patch.object(KeptBytes, "make_room", lambda *_: next(room, True)):
        async with subscriber_at(world, "n1"):
            assert not list(room)
            assert len(world._recorder.subscriptions) == 1

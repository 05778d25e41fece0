"""Scripts for the planted bugs of the shared near cache; see `kit.shows`."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from chaos.clients.shared_host import SharedHost
from chaos.history.violation import NEAR_READS
from cluster.core.storage import change_log
from tests.chaos.planted import shared_cache_bugs as bugs
from tests.chaos.scripted.kit import NO_REPAIR, client_at, lose, shows, under_way

pytestmark = [pytest.mark.swarm, pytest.mark.nightly]

AGE_S = 0.2


async def keep_reading(world, reader):
    for _ in range(20):
        await reader.get("key")
        await world.sleep(AGE_S / 4)


@asynccontextmanager
async def cached_key(world, host=None):
    """Yield a reader whose cache has a confirmed entry, and a writer without a cache."""
    async with (
        world.client(near_s=AGE_S, host=host or SharedHost("h1")) as reader,
        client_at(world, "n1") as writer,
    ):
        await writer.set("key", "old", level="ALL")
        await keep_reading(world, reader)
        assert reader.cache.statistics().near.hits >= 17
        yield reader, writer


@shows(
    {bugs.logs_that_record_nothing: NEAR_READS, bugs.one_confirmation_is_enough: NEAR_READS},
    **NO_REPAIR,
)
async def test_one_replica_misses_a_write(world):
    async with cached_key(world) as (reader, writer):
        lose(world, "ReplicaWrite", targets="n3")
        await writer.set("key", "new")
        await keep_reading(world, reader)


@shows({bugs.polls_that_count_from_their_reply: NEAR_READS})
async def test_a_write_completes_while_the_reply_to_a_poll_travels(world):
    async with cached_key(world) as (reader, writer):
        await world.sleep(AGE_S)
        world.delay("n*", reader.name, 170, 170, message="PollReply")
        async with under_way(reader.get, "key", for_s=0.02):
            await writer.set("key", "new")
        await world.sleep(0.08)
        async with under_way(reader.get, "other", for_s=0.01):  # this read takes the next poll
            await reader.get("key")


@shows({bugs.gaps_that_are_ignored: NEAR_READS})
async def test_the_logs_overflow_between_two_polls(world):
    async with cached_key(world) as (reader, writer):
        with patch.object(change_log, "KEYS_MAX", 8):
            await writer.set("key", "new", level="ALL")
            await writer.set_many({f"k{n}": f"v{n}" for n in range(20)}, level="ALL")
        await keep_reading(world, reader)


@shows({bugs.writers_that_skip_a_locked_entry: NEAR_READS})
async def test_a_worker_writes_while_a_stopped_one_holds_the_locks(world):
    host = SharedHost("h1")
    async with (
        world.client(near_s=AGE_S, host=host) as worker,
        cached_key(world, host) as (reader, _),
    ):
        await reader.get("key")
        host.locked.update(range(len(host.buffer)))
        await worker.set("key", "new")
        await reader.get("key")

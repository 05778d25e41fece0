"""redis/redis-py#4121: a transaction that is cancelled during UNWATCH keeps its connection."""

import asyncio
import os
from contextlib import suppress

import redis.asyncio

import chaos


async def reserve(store):
    async with asyncio.timeout(1), store.pipeline() as transaction:
        await transaction.watch("seat")
        if not await transaction.get("seat"):
            transaction.multi()
            await transaction.set("seat", "taken").execute()


async def serve():
    pool = redis.asyncio.ConnectionPool.from_url(os.environ["REDIS_URL"], max_connections=1)
    for _ in range(2):
        with suppress(TimeoutError, redis.RedisError):
            await reserve(redis.asyncio.Redis(connection_pool=pool))
    return pool.can_get_connection()


@chaos.test(redis=True)
async def test_the_connection_returns_to_the_pool(world):
    async with world.random_faults():
        is_free = await world.run_workers(lambda: asyncio.run(serve()))
    assert all(is_free), "the connection has leaked"

"""redis/redis-py#2624: a cancelled command leaves its reply for the connection's next user."""

import asyncio
import os
from contextlib import suppress

import redis.asyncio

import chaos

store = redis.asyncio.from_url(os.environ["REDIS_URL"])


async def greet(user):
    with suppress(TimeoutError, redis.RedisError):
        async with asyncio.timeout(1):  # the request's deadline
            return await store.getset(f"name:{user}", user)


async def serve():
    return {user: await greet(user) for user in (b"ada", b"bob", b"eve")}


@chaos.test(redis=True)
async def test_each_caller_gets_its_own_reply(world):
    await world.run_worker(lambda: asyncio.run(serve()))
    async with world.random_faults():
        served = await world.run_workers(lambda: asyncio.run(serve()))
    for names in served:
        assert all(name in (user, None) for user, name in names.items()), "another command's reply"

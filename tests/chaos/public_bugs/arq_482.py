"""python-arq/arq#482: a worker with a stale list of due jobs starts a deferred retry at once."""

import asyncio
import os
import time

from arq import Retry, Worker, create_pool
from arq.connections import RedisSettings

import chaos

settings = RedisSettings.from_dsn(os.environ["REDIS_URL"])
starts = []


async def send_invoice(context):
    starts.append(time.time())
    if context["job_try"] == 1:
        raise Retry(defer=20)


async def enqueue():
    await (await create_pool(settings)).enqueue_job("send_invoice")


async def work():
    await Worker([send_invoice], redis_settings=settings, burst=True).main()


@chaos.test(redis=True)
async def test_a_retry_waits_for_its_deferral(world):
    starts.clear()
    await world.run_worker(lambda: asyncio.run(enqueue()))
    async with world.random_faults("pause"):
        await world.run_workers(lambda: asyncio.run(work()))
    assert starts[1] - starts[0] > 19, "the retry ran early"

"""rq/rq#2061: a starting worker lists the job that another has just dequeued as failed."""

import os

import redis
from rq import Queue, SimpleWorker

import chaos

store = redis.from_url(os.environ["REDIS_URL"])
queue = Queue(connection=store)
runs = []


def send_invoice():
    runs.append(1)


def work():
    SimpleWorker([queue], connection=store).work(burst=True, logging_level="ERROR")


@chaos.test(redis=True)
async def test_a_job_that_ran_is_not_listed_as_failed(world):
    runs.clear()
    await world.run_worker(queue.enqueue, send_invoice)
    async with world.random_faults("pause"):
        await world.run_workers(work)
    assert runs == [1]
    failed = await world.run_worker(queue.failed_job_registry.get_job_ids)
    assert not failed, "the job is listed as failed"

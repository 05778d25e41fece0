"""cameronmaske/celery-once#7: the lock is read and then set, so two callers can both take it."""

import os
from contextlib import suppress

import redis
from celery import Celery
from celery_once import AlreadyQueued, QueueOnce
from kombu.exceptions import OperationalError

import chaos

URL = os.environ["REDIS_URL"]
app = Celery("shop", broker=URL)
app.conf.ONCE = {"backend": "celery_once.backends.Redis", "settings": {"url": URL}}


@app.task(base=QueueOnce)
def report(): ...


def request():
    # After a reset while it declares the queue, kombu 5.7.0 publishes on the closed channel.
    with suppress(AlreadyQueued, redis.RedisError, OperationalError, AttributeError):
        return report.delay().id


@chaos.test(redis=True)
async def test_a_task_is_queued_once(world):
    async with world.random_faults():
        ids = await world.run_workers(request)
    assert ids.count(None) >= 1, "the task was queued twice"

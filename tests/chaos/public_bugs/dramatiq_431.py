"""Bogdanp/dramatiq#431: a delayed message is copied to its queue and acknowledged in two steps."""

import os
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker

import chaos

runs = []


def new_actor():
    broker = RedisBroker(url=os.environ["REDIS_URL"])
    return dramatiq.actor(lambda: runs.append(1), actor_name="report", broker=broker)


def work():
    worker = dramatiq.Worker(new_actor().broker, worker_threads=1)
    worker.start()
    time.sleep(8)
    worker.stop()


@chaos.test(redis=True)
async def test_a_delayed_message_runs_once(world):
    runs.clear()
    await world.run_worker(lambda: new_actor().send_with_options(delay=2000))
    async with world.random_faults("lose_replies"):  # after a crash, a second run is expected
        await world.run_workers(work)
    assert len(runs) <= 1, "the message ran twice"

"""Bogdanp/dramatiq#431: a delayed message is copied to its queue and acknowledged in two steps."""

import os
import time

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.middleware import CurrentMessage

import chaos

copies = set()  # a crash may redeliver one copy, but must not create another


def report():
    copies.add(CurrentMessage.get_current_message().options["redis_message_id"])


def new_actor():
    broker = RedisBroker(
        url=os.environ["REDIS_URL"], heartbeat_timeout=3000, maintenance_chance=1_000_000
    )
    broker.add_middleware(CurrentMessage())
    return dramatiq.actor(report, broker=broker)


def work():
    dramatiq.Worker(new_actor().broker, worker_threads=1).start()
    time.sleep(10)


@chaos.test(redis=True)
async def test_a_delayed_message_is_queued_once(world):
    copies.clear()
    await world.run_worker(lambda: new_actor().send_with_options(delay=500))
    async with world.random_faults("crash"):
        await world.run_worker(work)
    assert len(copies) <= 1, "the message ran twice"

"""celery/kombu#305: a task is lost if its worker dies after BRPOP, before it records the task."""

import os

from celery import Celery

import chaos

app = Celery("shop", broker=os.environ["REDIS_URL"])
app.conf.update(task_acks_late=True, broker_transport_options={"visibility_timeout": 1})
shipped = []


@app.task
def ship():
    shipped.append(1)


def work():
    app.Worker(pool="solo", without_mingle=True, without_gossip=True, quiet=True).start()


@chaos.test(redis=True)
async def test_a_task_survives_a_crash(world):
    shipped.clear()
    await world.run_worker(ship.delay)
    async with world.random_faults("crash"):
        first = world.start_worker(work)
        await world.sleep(3)
    await world.crash(first.name)
    await world.sleep(301)  # the lock for restoring tasks may still be held
    second = world.start_worker(work)  # it restores the tasks that were not acknowledged
    await world.sleep(3)
    await world.crash(second.name)
    assert shipped, "the task was lost"

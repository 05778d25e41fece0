"""Huey. It keeps no record of a task that a worker has taken."""

import tasks
from huey import RedisHuey
from tasks import COUNT, GROUP, TEXT, backlog

client = tasks.connect()
huey = RedisHuey(connection_pool=client.connection_pool)
send = huey.task()(tasks.do)


def work():
    huey.create_consumer(periodic=False).run()


def interrupted():
    return []


def purge():
    backlog(send)
    assert len(huey.pending()) == COUNT
    huey.flush()
    assert huey.pending_count() == 0


def schedule():
    """One script takes all tasks that are due."""
    backlog(lambda *task: huey.add_schedule(send.s(*task)))
    assert (len(huey.read_schedule()), huey.scheduled_count()) == (COUNT, 0)


def dead_worker():
    """Only the task that it has begun may be lost."""
    backlog(send)
    tasks.GATE.touch()
    worker = tasks.start_worker(__name__)
    tasks.wait_until(tasks.BEGUN.exists)
    worker.kill()
    assert huey.pending_count() in (COUNT - 1, COUNT)


def groups():
    tasks.start_worker(__name__)
    assert send.map([(n, TEXT) for n in range(GROUP)]).get(blocking=True) == [*range(GROUP)]

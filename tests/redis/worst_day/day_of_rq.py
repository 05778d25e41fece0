"""RQ with one queue. A busy worker quits at any error of its connection, unless that repeats."""

import time
from datetime import timedelta

import redis.retry
import tasks
from redis.backoff import ConstantBackoff
from rq import Queue, Retry, SimpleWorker, Worker
from rq.scheduler import RQScheduler
from tasks import COUNT, GROUP, TEXT, backlog, do

client = tasks.connect()
queue = Queue(connection=client)


class Moving(redis.SentinelManagedSSLConnection if tasks.TLS else redis.SentinelManagedConnection):
    """As in docs/redis.md: redis-py itself repeats a command at the same address."""

    def send_packed_command(self, *arguments, **options):
        self.connect()
        super().send_packed_command(*arguments, **options)


def work():
    moving = {"connection_class": Moving} if tasks.HAS_SENTINELS else {}
    patient = tasks.connect(retry=redis.retry.Retry(ConstantBackoff(1), 120), **moving)
    Worker([queue.name], connection=patient).work(logging_level="WARNING")


def burst():
    SimpleWorker([queue], connection=client).work(burst=True, logging_level="WARNING")


def send(number, text):
    queue.enqueue(do, number, text, job_id=f"job-{number}", result_ttl=0)


def interrupted():
    ids = queue.started_job_registry.get_job_ids() + queue.failed_job_registry.get_job_ids()
    return [int(each.removeprefix("job-")) for each in ids + queue.intermediate_queue.get_job_ids()]


def at_once(count, **options):
    return queue.enqueue_many([Queue.prepare_data(do, (n, TEXT), **options) for n in range(count)])


def purge():
    at_once(COUNT)
    assert queue.empty() == COUNT
    assert not client.keys("rq:job:*")


def schedule():
    backlog(lambda *task: queue.enqueue_in(timedelta(0), do, *task))
    scheduler = RQScheduler([queue], connection=client)
    scheduler.acquire_locks()
    while queue.scheduled_job_registry.count:
        scheduler.enqueue_scheduled_jobs()
    assert len(queue) == COUNT


def dead_worker():
    """A worker holds one job, which returns to a long queue."""
    at_once(COUNT, retry=Retry(1))
    tasks.GATE.touch()
    worker = tasks.start_worker(__name__, "burst")
    tasks.wait_until(tasks.BEGUN.exists)
    worker.kill()
    assert len(queue) == COUNT - 1
    queue.started_job_registry.cleanup(time.time() + 86_400)
    assert len(queue) == COUNT


def groups():
    """Many jobs wait for one."""
    first = queue.enqueue(do, -1, TEXT)
    at_once(GROUP, depends_on=first)
    burst()
    assert tasks.noted(tasks.DONE) == {*range(-1, GROUP)}

"""RQ: several queues and workers, results, registries, dependencies, retries and the scheduler."""

from datetime import timedelta
from operator import add, truediv

from given import PATIENCE_S, URL, URLS, start, wait_until
from redis import Redis
from rq import Queue, Retry, Worker
from rq.command import send_shutdown_command


def main():
    connection = Redis.from_url(URL)
    high, low = (Queue(name, connection=connection) for name in ("high", "low"))
    jobs = [queue.enqueue(add, n, n) for n in range(5) for queue in (low, high)]
    jobs += low.enqueue_many([Queue.prepare_data(add, (n, 1)) for n in range(3)])
    last = high.enqueue(add, 1, 1, depends_on=jobs)
    canceled = low.enqueue(add, 0, 0)
    canceled.cancel()
    assert (len(high), len(low), last.id in high.deferred_job_registry) == (5, 8, True)

    worker = ("-m", "rq.cli", "worker", "--with-scheduler")
    start(1, *worker, "--url", URLS[1], "high", "low")
    start(2, *worker, "--url", URLS[2], "low")
    wait_until(lambda: last.is_finished)
    assert [job.return_value() for job in jobs] == [0, 0, 2, 2, 4, 4, 6, 6, 8, 8, 1, 2, 3]
    assert (high.finished_job_registry.count, low.finished_job_registry.count) == (6, 8)
    assert low.canceled_job_registry.get_job_ids() == [canceled.id]

    later = low.enqueue_in(timedelta(seconds=1), add, 3, 4)
    assert later.latest_result(timeout=PATIENCE_S).return_value == 7
    failing = high.enqueue(truediv, 1, 0, retry=Retry(max=2))
    wait_until(lambda: failing in high.failed_job_registry)
    assert "ZeroDivisionError" in failing.latest_result().exc_string
    before = len(failing.results())
    high.failed_job_registry.requeue(failing)
    wait_until(lambda: len(failing.results()) > before)

    wait_until(lambda: Worker.count(connection=connection) == 2)
    for each in Worker.all(connection=connection):
        send_shutdown_command(connection, each.name)
    wait_until(lambda: Worker.count(connection=connection) == 0)
    for n in range(2):
        low.enqueue_many([Queue.prepare_data(add, (n, 1))] * 600)
    assert low.empty() == 1200

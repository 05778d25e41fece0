"""Celery as broker and backend: chains, groups, chords, retries, routes and remote control."""

from celery import Celery, chord, group
from given import PATIENCE_S, URL, start, wait_until

app = Celery("with_celery", broker=URL, backend=URL)


@app.task
def add(x, y):
    return x + y


@app.task
def total(numbers):
    return sum(numbers)


@app.task(bind=True, acks_late=True)
def third_time(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


@app.task(bind=True)
def worker_name(self):
    return self.request.hostname


def main():
    worker = ("-m", "celery", "--app", "with_celery", "worker", "--concurrency", "2")
    start(1, *worker, "--hostname", "one@here", "--task-events")
    start(2, *worker, "--hostname", "two@here", "--queues", "celery,mail")
    assert add.delay(2, 3).get(PATIENCE_S) == 5
    wait_until(lambda: len(app.control.ping()) == 2)
    assert (add.s(1, 1) | add.s(2) | add.s(3))().get(PATIENCE_S) == 7
    assert group(add.s(n, n) for n in range(20))().get(PATIENCE_S) == [*range(0, 40, 2)]
    chords = [chord(add.s(n, first) for n in range(50))(total.s()) for first in range(3)]
    assert [each.get(PATIENCE_S) for each in chords] == [1225, 1275, 1325]
    assert third_time.delay().get(PATIENCE_S) == 2
    assert worker_name.apply_async(queue="mail", priority=6).get(PATIENCE_S) == "two@here"
    assert isinstance(add.delay(1, "a").get(PATIENCE_S, propagate=False), TypeError)
    late = add.apply_async((1, 1), countdown=600)
    wait_until(lambda: any((app.control.inspect().scheduled() or {}).values()))
    late.revoke()
    wait_until(lambda: late.state == "REVOKED")

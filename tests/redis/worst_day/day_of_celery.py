"""Celery, with the settings of docs/queues.md, and sentinels."""

import json
from base64 import b64decode

import tasks
from celery import Celery, chord, group
from given import URLS
from tasks import COUNT, GROUP, TEXT, backlog, wait_until

SENTINELS = {"master_name": "mymaster", "sentinel_kwargs": tasks.SENTINEL_OPTIONS}
URL = ";".join(URLS).replace("redis:", "sentinel:") if tasks.HAS_SENTINELS else URLS[0]

client = tasks.connect()
app = Celery(__name__, broker=URL, backend=URL)
app.conf.update(
    broker_transport_options={**SENTINELS, "socket_timeout": tasks.TIMEOUT_S},
    broker_channel_error_retry=True,
    broker_pool_limit=32,
    result_backend_transport_options=SENTINELS,
    result_backend_always_retry=True,
    redis_socket_timeout=tasks.TIMEOUT_S,
    task_acks_late=True,
    broker_use_ssl=tasks.TRUST,
    redis_backend_use_ssl=tasks.TRUST,
)
do = app.task(tasks.do)


@app.task
def total(numbers):
    return sum(numbers)


def work():
    app.worker_main(["worker", "--concurrency", "2", "--without-mingle"])


def send(*arguments, **options):
    do.apply_async(arguments, **options)


def interrupted():
    bodies = (json.loads(each)[0]["body"] for each in client.hvals("unacked"))
    return [json.loads(b64decode(each))[0][0] for each in bodies]


def purge():
    backlog(lambda *task: send(*task, ignore_result=True))
    assert app.control.purge() == COUNT


def hold_all():
    """A worker holds all tasks that are scheduled."""
    backlog(lambda *task: send(*task, countdown=86_400, ignore_result=True))
    worker = tasks.start_worker(__name__)
    wait_until(lambda: client.hlen("unacked") == COUNT)
    return worker


def schedule():
    worker = hold_all()
    assert do.apply_async((7, TEXT), countdown=1).get() == 7
    worker.terminate()
    worker.wait()
    assert (client.llen("celery"), client.hlen("unacked")) == (COUNT, 0)


def dead_worker():
    hold_all().kill()
    # Its children keep its connection open, so its last pop would take a restored task.
    wait_until(lambda: not client.info("clients")["blocked_clients"])
    with app.connection(transport_options={"visibility_timeout": 0}) as heir:
        while client.hlen("unacked"):
            heir.default_channel.qos.restore_visible(num=COUNT, interval=1)
    assert client.llen("celery") == COUNT


def groups():
    tasks.start_worker(__name__)
    assert group(do.s(n, TEXT) for n in range(GROUP))().get() == [*range(GROUP)]
    result = chord(do.s(n, TEXT) for n in range(GROUP))(total.s())
    # By default, Celery looks at all parents after each message, which takes quadratic time.
    assert result.get(follow_parents=False) == sum(range(GROUP))

"""Dramatiq."""

import os
import sys

import dramatiq
import tasks
from dramatiq.brokers.redis import RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from tasks import COUNT, GROUP, TEXT, backlog, wait_until

client = tasks.connect()
broker = RedisBroker(client=client)
broker.add_middleware(Results(backend=RedisBackend(client=client)))
dramatiq.set_broker(broker)
do = dramatiq.actor(tasks.do, store_results=True, result_ttl=86_400_000)
send = do.send


def work():
    os.execv(sys.executable, [sys.executable, "-m", "dramatiq", __name__, "-p", "1", "-t", "2"])


def interrupted():
    kept = [client.hvals(key) for key in client.keys("dramatiq:*.msgs")]
    return [dramatiq.Message.decode(each).args[0] for some in kept for each in some]


def purge():
    backlog(send)
    assert client.llen("dramatiq:default") == COUNT
    broker.flush_all()
    assert not client.keys("dramatiq:default*")


def schedule():
    """A worker holds delayed messages, and puts them back when it stops."""
    backlog(lambda *task: do.send_with_options(args=task, delay=86_400_000))
    worker = dramatiq.Worker(broker)
    worker.start()
    # Messages that it has fetched but not yet looked at would stay in its set of acknowledgements.
    held = worker.consumers["default.DQ"].delay_queue
    wait_until(lambda: held.qsize() >= min(COUNT, worker.delay_prefetch))
    worker.stop()
    assert client.llen("dramatiq:default.DQ") == COUNT


def dead_worker():
    backlog(send)
    while broker.do_fetch("default", 1000):
        pass
    heir = RedisBroker(client=client, heartbeat_timeout=1, maintenance_chance=10**6)
    wait_until(lambda: heir.do_qsize("default") and client.llen("dramatiq:default") == COUNT)


def groups():
    tasks.start_worker(__name__)
    group = dramatiq.group(do.message(n, TEXT) for n in range(GROUP)).run()
    assert [*group.get_results(block=True, timeout=86_400_000)] == [*range(GROUP)]

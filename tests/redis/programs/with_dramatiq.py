"""Dramatiq: results, pipelines, groups, delays, retries, a rate limiter, and a worker that dies."""

import dramatiq
from dramatiq.brokers.redis import RedisBroker
from dramatiq.rate_limits import ConcurrentRateLimiter
from dramatiq.rate_limits.backends import RedisBackend as LimiterBackend
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend
from given import PATIENCE_S, URL, URLS, start, wait_until

WAIT = {"block": True, "timeout": 1000 * PATIENCE_S}
LEFT_BEHIND = 1500

broker = RedisBroker(url=URL)
broker.add_middleware(Results(backend=RedisBackend(url=URL)))
dramatiq.set_broker(broker)
mutex = ConcurrentRateLimiter(LimiterBackend(url=URL), "mutex", limit=1)


@dramatiq.actor(store_results=True)
def add(x, y):
    return x + y


@dramatiq.actor(store_results=True, max_retries=100, min_backoff=10, max_backoff=200)
def count():
    with mutex.acquire():
        number = int(broker.client.get("count") or 0) + 1
        broker.client.set("count", number)
        return number


def main():
    for node in (1, 2):
        start(node, "-m", "dramatiq", "with_dramatiq", "--processes", "1", "--threads", "2")
    assert add.send(2, 3).get_result(**WAIT) == 5
    assert add.send_with_options(args=(1, 1), delay=500).get_result(**WAIT) == 2
    assert (add.message(1, 2) | add.message(3) | add.message(4)).run().get_result(**WAIT) == 10
    sums = dramatiq.group(add.message(n, n) for n in range(50)).run()
    assert [*sums.get_results(**WAIT)] == [*range(0, 100, 2)]
    counts = dramatiq.group(count.message() for _ in range(10)).run()
    assert sorted(counts.get_results(**WAIT)) == [*range(1, 11)]
    broker.join("default", timeout=WAIT["timeout"])

    # A worker holds all delayed messages. If it dies, one script of another worker puts them back.
    dead = RedisBroker(url=URLS[1], namespace="other")
    for _ in range(LEFT_BEHIND):
        dead.enqueue(add.message(1, 1))
    assert len(dead.do_fetch("default", LEFT_BEHIND)) == LEFT_BEHIND
    heir = RedisBroker(url=URL, namespace="other", heartbeat_timeout=1, maintenance_chance=10**6)
    wait_until(lambda: heir.do_qsize("default") and broker.client.exists("other:default"))
    assert broker.client.llen("other:default") == LEFT_BEHIND

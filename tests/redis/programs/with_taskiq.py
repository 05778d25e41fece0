"""taskiq, with the brokers that use a list and a stream: results and errors."""

import asyncio

from given import PATIENCE_S, URL, start
from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend, RedisStreamBroker

broker = ListQueueBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))
streams = RedisStreamBroker(URL, queue_name="stream").with_result_backend(
    RedisAsyncResultBackend(URL)
)


async def add(x, y):
    return x + y


TASKS = [each.task("add")(add) for each in (broker, streams)]


async def send(add):
    await add.broker.startup()
    tasks = [await add.kiq(n, n) for n in range(50)]
    results = [await task.wait_result(timeout=PATIENCE_S) for task in tasks]
    assert [each.return_value for each in results] == [*range(0, 100, 2)]
    assert (await (await add.kiq(1, "a")).wait_result(timeout=PATIENCE_S)).is_err
    await add.broker.shutdown()


def main():
    for node in (1, 2):
        for name in ("broker", "streams"):
            start(node, "-m", "taskiq", "worker", f"with_taskiq:{name}", "--workers", "1")
    for task in TASKS:
        asyncio.run(send(task))

"""taskiq, with the broker that uses a list: results and errors."""

import asyncio

from given import PATIENCE_S, URL, start
from taskiq_redis import ListQueueBroker, RedisAsyncResultBackend

broker = ListQueueBroker(URL).with_result_backend(RedisAsyncResultBackend(URL))


@broker.task
async def add(x, y):
    return x + y


async def send():
    await broker.startup()
    tasks = [await add.kiq(n, n) for n in range(50)]
    results = [await task.wait_result(timeout=PATIENCE_S) for task in tasks]
    assert [each.return_value for each in results] == [*range(0, 100, 2)]
    assert (await (await add.kiq(1, "a")).wait_result(timeout=PATIENCE_S)).is_err
    await broker.shutdown()


def main():
    for node in (1, 2):
        start(node, "-m", "taskiq", "worker", "with_taskiq:broker", "--workers", "1")
    asyncio.run(send())

"""docket and FastStream, which share out the entries of streams by consumer groups."""

import asyncio
from datetime import UTC, datetime, timedelta

from docket import Docket, Retry, Worker
from faststream.redis import RedisBroker, StreamSub
from given import PATIENCE_S, URL, URLS

THREE_TIMES = Retry(attempts=3)


async def with_docket():
    done = []

    async def note(number):
        done.append(number)
        return number

    async def third_time(retry=THREE_TIMES):
        assert retry.attempt == 3
        done.append(31)

    async def work(url):
        async with Docket(url=url) as own, Worker(own) as worker:
            own.register(note)
            own.register(third_time)
            await worker.run_until_finished()

    async with Docket(url=URL) as docket:
        sent = [await docket.add(note)(number) for number in range(30)]
        await docket.add(note, when=datetime.now(UTC) + timedelta(seconds=1))(30)
        await docket.add(third_time)()
        await docket.add(note, key="canceled")(-1)
        await docket.cancel("canceled")
        assert (await docket.snapshot()).total_tasks == 32
        await asyncio.gather(*map(work, URLS[1:]))
        assert (sorted(done), await sent[7].get_result()) == ([*range(32)], 7)


async def with_faststream():
    """Two consumers share the entries, and a third one claims the entry at which they fail."""
    done, brokers = set(), [*map(RedisBroker, URLS)]

    async def handle(number: int):
        assert number != 13
        done.add(number)

    async def rescue(number: int):
        done.add(number)

    heir = StreamSub("orders", group="shop", consumer="heir", min_idle_time=1000)
    brokers[0].subscriber(stream=heir)(rescue)
    for name, broker in zip("ab", brokers[1:], strict=True):
        broker.subscriber(stream=StreamSub("orders", group="shop", consumer=name))(handle)
    for broker in brokers:
        await broker.start()
    for number in range(30):
        await brokers[0].publish(number, stream="orders")
    client = await brokers[0].connect()
    while (await client.xpending("orders", "shop"))["pending"] or len(done) < 30:  # noqa: ASYNC110
        await asyncio.sleep(0.1)
    for broker in brokers:
        await broker.stop()


def main():
    for program in (with_docket, with_faststream):
        asyncio.run(asyncio.wait_for(program(), PATIENCE_S))

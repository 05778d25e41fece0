"""Measures how long the search for the largest keys keeps a node from serving its clients.

    python -m tests.measure.ordered.large_keys

One simulated node holds 200,000 keys and a set of 200,000 members in an ordered database. A client
waits while a task runs without a checkpoint, so the figure that matters is the longest such step.
It is measured in CPU time, which other load on the machine does not change.
"""

# ruff: noqa: T201 - a command

import gc
import time

import trio

from actors.testing import virtual
from tests.redis.port.talk import redis_cluster, talker

COUNT = 200_000
BATCH = 2_000


class StepTimes(trio.abc.Instrument):
    def __init__(self):
        self.seconds = []

    def before_task_step(self, _task):
        self.seconds.append(-time.thread_time())

    def after_task_step(self, _task):
        if self.seconds:  # the step that adds the instrument has no beginning
            self.seconds[-1] += time.thread_time()


@virtual()
async def main():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        for first in range(0, COUNT, BATCH):
            numbers = range(first, first + BATCH)
            assert await client(f"MSET {' '.join(f'key:{x} value' for x in numbers)}") == "OK"
            assert await client(f"SADD large {' '.join(f'member:{x}' for x in numbers)}") == BATCH
        await trio.sleep(60)
        gc.freeze()  # or the search would pay for a collection of all that filling has left
        trio.lowlevel.add_instrument(steps := StepTimes())
        body = await cluster.ask("n1", "large_keys")
        trio.lowlevel.remove_instrument(steps)
    *_, longest_s = seconds = sorted(steps.seconds[:-1])
    print(f"largest: {body['keys'][0]}, gaps: {body['gaps']}")
    print(f"{sum(seconds):.1f} s of CPU time in {len(seconds):,} steps")
    print(f"p99 {seconds[len(seconds) * 99 // 100] * 1000:.1f} ms, max {longest_s * 1000:.1f} ms")


if __name__ == "__main__":
    main()

"""Counts the steps of three simulated nodes with disks while eight workers run tasks of Celery.

Among real nodes, chance would decide which commands share a commit. They are those of kombu.
"""

import gc
import json
import random

import trio

from tests.measure.steps import counting
from tests.redis.port.ports import ports, say

WORKERS = 8
ROUNDS = 10
TASKS = WORKERS * ROUNDS
QUEUES = ["celery", *(f"celery\x06\x16{priority}" for priority in (3, 6, 9))]


async def produce(link, rng, count):
    for _ in range(count):
        task = {"body": "x" * 900, "properties": {"delivery_tag": rng.randbytes(18).hex()}}
        await link.ask([["LPUSH", QUEUES[0], json.dumps(task)]], 60)


async def work(link):
    """Take, record and acknowledge one task after the other."""
    for number in range(ROUNDS):
        ((_, task),) = await link.ask([["BRPOP", *QUEUES, 1]], 60)
        tag = json.loads(task)["properties"]["delivery_tag"]
        record = ["ZADD", "unacked_index", number, tag], ["HSET", "unacked", tag, task]
        acknowledgement = ["ZREM", "unacked_index", tag], ["HDEL", "unacked", tag]
        for commands in record, acknowledgement:
            answers = await link.ask([["MULTI"], *commands, ["EXEC"]], 60)
            assert answers[-1] == [1, 1]


async def calls_of_tasks():
    """Return the calls of the nodes' own code for `TASKS` tasks. It needs virtual time."""
    rng, calls = random.Random(1), []
    async with ports(data_dir="disk", resp_redeliver="all") as (_, connect):
        links = [await connect("n1") for _ in range(2 * WORKERS)]
        for link in links:
            await say(link, "SELECT 16")
        await say(links[0], "DBSIZE")  # n1 takes over
        counting.begin(calls, lambda: None)
        try:
            async with trio.open_nursery() as nursery:
                for _ in range(WORKERS):
                    nursery.start_soon(produce, links.pop(), rng, ROUNDS)
                    nursery.start_soon(work, links.pop())
        finally:
            counting.end()
            gc.enable()
    return [call for call in calls if _is_of_nodes(call[0])]


def _is_of_nodes(function):
    is_ours = function.startswith(("actors.", "cluster.", "sortedcontainers."))
    return is_ours and not function.startswith(("actors.testing.", "cluster.net.simulation."))

"""Counts the steps of three simulated nodes with disks while eight workers run tasks of Celery.

The commands are those of kombu. Chance must not decide which of them share a commit, so all frames
take the same time, and the clients begin each step together.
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
LATENCY_S = 0.0007
QUEUES = ["celery", *(f"celery\x06\x16{priority}" for priority in (3, 6, 9))]


async def at_once(links, pipelines):
    """Send a pipeline by each link; returns their last answers."""
    answers = {}

    async def send(place, pipeline):
        await trio.sleep(place * LATENCY_S / 100)  # this fixes their order
        *_, answers[place] = await links[place].ask(pipeline, 60)

    async with trio.open_nursery() as nursery:
        for place, pipeline in enumerate(pipelines):
            nursery.start_soon(send, place, pipeline)
    return [answers[place] for place in sorted(answers)]


async def run_tasks(links, rng):
    """Let each link send, take, record and acknowledge a task."""
    tags = [rng.randbytes(18).hex() for _ in links]
    tasks = [json.dumps({"body": "x" * 900, "properties": {"delivery_tag": tag}}) for tag in tags]
    await at_once(links, [[["LPUSH", QUEUES[0], task]] for task in tasks])
    popped = await at_once(links, [[["BRPOP", *QUEUES, 1]]] * WORKERS)
    assert [task for _, task in popped] == tasks
    records = [
        [["MULTI"], ["ZADD", "unacked_index", 1, tag], ["HSET", "unacked", tag, task], ["EXEC"]]
        for tag, task in zip(tags, tasks, strict=True)
    ]
    assert await at_once(links, records) == [[1, 1]] * WORKERS
    acknowledgements = [
        [["MULTI"], ["ZREM", "unacked_index", tag], ["HDEL", "unacked", tag], ["EXEC"]]
        for tag in tags
    ]
    assert await at_once(links, acknowledgements) == [[1, 1]] * WORKERS


async def calls_of_tasks():
    """Return the calls of the nodes' own code for `TASKS` tasks. It needs virtual time."""
    rng, calls = random.Random(1), []
    async with ports(data_dir="disk", resp_redeliver="all") as (cluster, connect):
        cluster.network.delivery._latency_s = LATENCY_S, LATENCY_S
        links = [await connect("n1") for _ in range(WORKERS)]
        for link in links:
            await say(link, "SELECT 16")
        await say(links[0], "DBSIZE")  # n1 takes over
        await trio.sleep(2)  # the work of the start ends
        counting.begin(calls, lambda: None)
        try:
            for _ in range(ROUNDS):
                await run_tasks(links, rng)
        finally:
            counting.end()
            gc.enable()
    return [call for call in calls if is_product(call[0])]


def is_product(function):
    is_ours = function.startswith(("actors.", "cluster.", "sortedcontainers."))
    return is_ours and not function.startswith(("actors.testing.", "cluster.net.simulation."))

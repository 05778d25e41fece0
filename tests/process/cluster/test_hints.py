"""Clients hardly notice when a process that was paused gets the writes that it missed.

The effect is a figure, which is meaningful only on a quiet machine: `pytest -m soak -s
tests/process/cluster/test_hints.py` measures and prints it. `tests/core/hint_queue/test_pace.py`
tests the rules behind it, and `test_survival` that all writes arrive.
"""

import sys

import pytest
import trio

from cluster.client import connect
from cluster.errors import BatchError, ClusterError
from tests.process.kit.raw import PATIENCE_S

WRITES = 30_000
BATCH = 500
VALUE = "x" * 100
LOAD_TASKS = 8
CALM_S = 3.0
NOISE_S = 0.02
"""What a busy machine adds to any percentile, in seconds."""


async def write_all(cache, writes):
    """Write these keys until all are acknowledged."""
    for first in range(0, writes, BATCH):
        items = {f"key-{first + number}": VALUE for number in range(BATCH)}
        while items:
            try:
                await cache.set_many(items, ttl=None, timeout=10)
                break
            except BatchError as error:
                items = {key: items[key] for key in error.errors}
            except ClusterError:
                await trio.sleep(0.1)


async def p95_while(cache, until):
    """Return the 95th percentile of sets and gets until something has happened, in seconds."""
    took = []

    async def load(number):
        turn = 0
        while True:
            began = trio.current_time()
            key = f"load-{number}-{turn % 50}"
            await (cache.get(key) if turn % 2 else cache.set(key, VALUE))
            took.append(trio.current_time() - began)
            turn += 1
            await trio.sleep(0.005)

    async with trio.open_nursery() as nursery:
        for number in range(LOAD_TASKS):
            nursery.start_soon(load, number)
        await until()
        nursery.cancel_scope.cancel()
    return sorted(took)[int(len(took) * 0.95)]


async def calm():
    await trio.sleep(CALM_S)


async def hints(cache, nodes):
    return [(await cache.control("hints", node=node.ws))["total"] for node in nodes]


async def figures_of_a_pause(cluster):
    """Let a node miss many writes; return the clients' p95 before, and during the replay of
    hints.
    """
    first, second, third = cluster.nodes
    async with connect(first.ws, second.ws, timeout=PATIENCE_S) as cache:
        await cache.set("key", 1)
        calm_s = await p95_while(cache, calm)
        third.pause()
        await write_all(cache, WRITES)
        with trio.fail_after(PATIENCE_S):  # a write is missed once its deadline has passed
            while sum(held := await hints(cache, (first, second))) < WRITES:  # noqa: ASYNC110 - as below
                await trio.sleep(0.1)
        third.resume()
        began = trio.current_time()

        async def drained():
            with trio.fail_after(PATIENCE_S):
                while any(await hints(cache, (first, second))):  # noqa: ASYNC110 - a process
                    await trio.sleep(0.1)

        busy_s = await p95_while(cache, drained)
        drained_s = trio.current_time() - began
        own = await cache.control("status", node=third.ws)
    assert own["records"] >= WRITES
    sys.stdout.write(
        f"\n{sum(held)} hints drained in {drained_s:.1f} s; "
        f"client p95 {calm_s * 1000:.1f} ms before, {busy_s * 1000:.1f} ms meanwhile\n"
    )
    return calm_s, busy_s


@pytest.mark.soak
async def test_clients_hardly_notice_that_hints_drain(local_cluster):
    calm_s, busy_s = await figures_of_a_pause(local_cluster)
    assert busy_s < 2 * calm_s + NOISE_S

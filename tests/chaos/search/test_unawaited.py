"""A worker's forgotten `await` fails a run, but a coroutine that a fault drops does not."""

import asyncio
import gc
import re
import warnings
from contextlib import suppress

import pytest
import redis.asyncio
import trio

from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario
from chaos.search.trials import SeedTrial, play_trial
from cluster.client import asyncio as on_asyncio
from cluster.client import connect

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("error")]


def run_of(play):
    scenario = Scenario("await", play, __file__, 1, {"virtual_nodes": 256}, redis=True)
    result, _ = play_trial(scenario, SeedTrial(1))
    gc.collect(0)  # no warning may follow the run either
    return result.run


def discard(delete):
    delete("session")


def silence(delete):
    with warnings.catch_warnings(action="ignore"):
        delete("session")


def assign(delete):
    _result = delete("session")


def keep_in_cycle(delete):
    cycle = [delete("session")]
    cycle.append(cycle)


def collect(delete):
    keep_in_cycle(delete)
    gc.collect(0)


def close(delete):
    delete("session").close()


async def on_trio(use):
    async with connect("cache:7946") as cache:
        await cache.get("session")
        use(cache.delete)


def with_asyncio(use):
    async def main():
        async with on_asyncio.connect("cache:7946") as cache:
            await cache.get("session")
            use(cache.delete)

    asyncio.run(main())


def with_redis(use):
    async def main():
        async with redis.asyncio.Redis() as client:
            await client.get("session")
            use(client.delete)

    asyncio.run(main())


WORKERS = pytest.mark.parametrize("worker", [on_trio, with_asyncio, with_redis])


@WORKERS
@pytest.mark.parametrize("use", [discard, silence, assign, keep_in_cycle, collect, close])
def test_a_coroutine_must_be_awaited_or_closed(worker, use):
    async def play(world):
        await world.run_worker(worker, use)

    run = run_of(play)
    assert run.verdict is (Verdict.HELD if use is close else Verdict.USAGE), run.error
    assert use is close or re.match(rf"{__file__}:\d+: \w+\(...\) was never awaited", run.error)


@WORKERS
def test_a_discarded_call_counts_after_a_fault_too(worker):
    async def play(world):
        await world.crash(world.start_worker(trio.sleep, 5).name)
        await world.run_worker(worker, discard)

    assert f"{__file__}:{discard.__code__.co_firstlineno + 1}: " in run_of(play).error


async def later(sleep):
    second = sleep(1)
    await sleep(1)
    await second


async def nap(seconds):
    await (asyncio if asyncio._get_running_loop() else trio).sleep(seconds)


async def hurried_on_trio():
    with trio.move_on_after(3):
        await later(nap)


def hurried_with_asyncio():
    with suppress(TimeoutError):
        asyncio.run(asyncio.wait_for(later(nap), 3))


@pytest.mark.parametrize("function", [hurried_on_trio, hurried_with_asyncio])
@pytest.mark.parametrize("fault", ["crash", "pause"])
def test_a_coroutine_that_a_fault_drops_does_not_count(function, fault):
    async def play(world):
        worker = world.start_worker(function)
        await world.sleep(0.5)
        if fault == "crash":
            await world.crash(worker.name)
        else:
            with world.pause(worker.name):
                await world.sleep(5)
        await worker.wait()

    run = run_of(play)
    assert run.verdict is Verdict.HELD, run.error

"""asyncio runs in simulated workers, in virtual time."""

import asyncio
import time
from functools import partial

import pytest
import trio

from chaos.simulated.workers.event_loops import in_trio
from cluster.client.asyncio import connect
from tests.chaos.kit.applications import holds

pytestmark = pytest.mark.slow


def run(function, *arguments):
    return asyncio.run(function(*arguments))


def result_of(function, *arguments, **options):
    async def scenario(world):
        results.append(await world.run_worker(run, function, *arguments))

    results = []
    holds(scenario, **options)
    return results[0]


def test_in_trio_passes_on_results_errors_and_cancellation():
    async def forever():
        try:
            await trio.sleep_forever()
        finally:
            log.append("cancelled")

    async def main():
        began = time.monotonic()
        await in_trio(partial(trio.sleep, 60))
        with pytest.raises(ValueError, match="negative"):
            await in_trio(partial(trio.sleep, -1))
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(in_trio(forever), 5)
        await asyncio.sleep(1)
        return time.monotonic() - began, list(log)

    log = []
    assert result_of(main) == (pytest.approx(66, abs=0.01), ["cancelled"])


def test_the_client_works():
    async def main():
        async with connect() as cache, cache.lock("job", ttl=2):
            await asyncio.gather(*(cache.incr("n") for _ in range(5)))
            await asyncio.sleep(10)
            return await cache.get("n")

    assert result_of(main) == 5

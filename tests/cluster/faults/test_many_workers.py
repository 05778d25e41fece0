"""Slow nodes go on serving beside hundreds of workers, each with its own client and one call."""

import random
from collections import Counter
from contextlib import AsyncExitStack

import pytest
import trio

from actors.testing import virtual
from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

CORE_SHARE = 0.1
"""As in the benchmarks."""
SLOW_CORE_SHARE = 0.04
"""512 workers that never pause send more than such nodes can even refuse."""
KEYS = [f"c{number}" for number in range(5000)]
AFTER_ERROR_S = 0.1


class Workers:
    """Clients that each increment random keys in a loop, and the counts of their outcomes."""

    def __init__(self, caches):
        self.caches = caches
        self.rng = random.Random(1)
        self.outcomes = Counter()
        self.onset_rate = 0
        """Successful calls per second in the first half of the last run."""

    async def run(self, count, seconds):
        """Run `count` workers; return each outcome's rate in the second half of the time.

        512 workers that start at once cause a backlog of about 3 s, or up to 6 s at slower nodes.
        Calls time out or report `Unavailable` meanwhile, and their number depends on the seed.
        """
        until, served = trio.current_time() + seconds, self.outcomes["ok"]
        async with trio.open_nursery() as nursery:
            for cache in self.caches[:count]:
                nursery.start_soon(self.work, cache, until)
            await trio.sleep(seconds / 2)
            before = self.outcomes.copy()
            self.onset_rate = (before["ok"] - served) / (seconds / 2)
            await trio.sleep_until(until)
            counted = self.outcomes - before
        return Counter({name: each / (seconds / 2) for name, each in counted.items()})

    async def work(self, cache, until):
        while trio.current_time() < until:
            try:
                await cache.incr(self.rng.choice(KEYS))
                self.outcomes["ok"] += 1
            except ClusterError as error:
                self.outcomes[type(error).__name__] += 1
                await trio.sleep(AFTER_ERROR_S)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("counts", "share"),
    [([128], CORE_SHARE), ([256], CORE_SHARE), ([512], CORE_SHARE), ([128, 512], SLOW_CORE_SHARE)],
    ids=["128", "256", "512", "512 after 128 at slower nodes"],
)
@virtual()
async def test_the_excess_is_refused_without_effect_and_the_rest_is_served(counts, share):
    clients = max(counts)
    async with memory_cluster(**QUIET) as cluster, AsyncExitStack() as stack:
        caches = []
        for _ in range(clients):  # one after the other, so that their heartbeats do not coincide
            caches.append(await stack.enter_async_context(cluster.client(timeout=2)))
            await trio.sleep(HEARTBEAT_S / clients)
        processors = [cluster.network.processor(name) for name in cluster.names]
        for processor in processors:
            processor.share = share
        workers = Workers(caches)

        capacity = (await workers.run(16, 1.5))["ok"]
        for count in counts:
            crowded = await workers.run(count, 12 if share == SLOW_CORE_SHARE else 7)
            assert min(workers.onset_rate, crowded["ok"]) >= 0.7 * capacity
            assert crowded["ok"] + crowded["Overloaded"] >= 0.95 * crowded.total()

        await trio.sleep(4)
        assert (await workers.run(16, 1.5)).keys() == {"ok"}
        for processor in processors:
            processor.share = None
        increments = sum((await caches[0].get_many(KEYS)).values())
        assert 0 <= increments - workers.outcomes["ok"] <= workers.outcomes["Timeout"]

"""Cached functions against a reference model, on two hosts with two workers each.

Every call is checked for its value, the loaders that it runs, and its requests to the nodes.
"""

from collections import Counter
from contextlib import AsyncExitStack
from functools import partial
from itertools import count

import pytest
import trio

from actors.testing import virtual
from cluster.client import Near
from cluster.client.caching import cached
from cluster.client.machine.operation import PollOperation
from cluster.client.near.shared_table import PlainMemory
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

pytestmark = pytest.mark.slow

AGE_S, FRESH_S, TTL_S = 1.0, 10.0, 14.0
NEAR = {
    "none": lambda: None,
    "private": lambda: Near(lease=AGE_S, follow=False),
    "shared": lambda: Near(shared=PlainMemory(1 << 20), age=AGE_S),
}
MISS_REQUESTS = {int: 3, float: 5}
"""Read, claim and store. A group adds a claim and a store."""
REJECTED = -1


class Model:
    """One dict, without nodes, near caches or groups."""

    def __init__(self):
        self.source, self.stored, self.runs = 0, {}, Counter()

    def call(self, name, item):
        value, stored_at = self.stored.get((name, item), (None, -TTL_S))
        age_s = trio.current_time() - stored_at
        if value is not None and age_s < FRESH_S:
            return value
        self.runs[name] += 1
        new = self.call("rate", 100) if name == "page" else self.source
        self.stored[name, item] = (None if new == REJECTED else new), trio.current_time()
        is_in_background = value is not None and age_s < TTL_S and name != "loaded"
        return value if is_in_background else new

    def invalidate(self, name, item=None):
        for key in [*self.stored]:
            if key[0] == name and item in (None, key[1]):
                del self.stored[key]


class Worker:
    def __init__(self, cache, kind, model, runs):
        self.cache, self.kind, self.model, self.runs, self.requests = cache, kind, model, runs, 0
        run = cache._driver.run

        def counted(operation, name=""):
            self.requests += not isinstance(operation, PollOperation)
            return run(operation, name)

        async def load(name, item):
            runs[name] += 1
            return await self.functions["rate"](kind(100)) if name == "page" else model.source

        cache._driver.run = counted
        options = {"refresh": TTL_S - FRESH_S, "store_if": lambda value: value != REJECTED}
        self.functions = {
            name: cached(cache, TTL_S, name=name, **options)(partial(load, name))
            for name in ("rate", "page")
        }
        self.functions["loaded"] = lambda item: cache.get_or_load(
            f"loaded:{item}", partial(load, "loaded", item), FRESH_S, stale=TTL_S - FRESH_S
        )

    async def call(self, name, item):
        """Compare a call with the model, and return its number of requests."""
        before = self.requests
        assert await self.functions[name](self.kind(item)) == self.model.call(name, item)
        await trio.sleep(0.05)  # for a refresh in the background
        assert self.runs == self.model.runs
        return self.requests - before

    async def invalidate(self, name, item=None):
        function = self.functions[name]
        await (function.invalidate_all() if item is None else function.invalidate(item))
        self.model.invalidate(name, item)


async def everyone_calls(workers, name, item):
    for worker in workers:
        await worker.call(name, item)


async def hits_and_misses(workers, model, near):
    await everyone_calls(workers, "rate", 10)
    for item, worker in enumerate(workers, 20):
        await worker.call("rate", -item)  # shows that the loader is quick
        assert await worker.call("rate", item) == MISS_REQUESTS[worker.kind]
        await everyone_calls(workers, "rate", item)
        for reader in workers:
            assert await reader.call("rate", item) == (1 if near == "none" else 0)
        model.source += 1
        await worker.invalidate("rate", worker.kind(item))
        assert await worker.call("rate", item) == MISS_REQUESTS[worker.kind]


async def nesting_and_invalidation(workers, model, near):
    pages = count(10)
    for reader in workers[:3]:  # the writer itself, its host, and the other host
        for item in (100, None):
            await everyone_calls(workers, "rate", 100)
            model.source += 1
            await workers[0].invalidate("rate", item)
            await reader.call("page", page := next(pages))  # its near cache has the old rate
            await trio.sleep(AGE_S)
            await everyone_calls(workers, "page", page)


async def stale_refresh_and_expiry(workers, model, near):
    for worker, pause_s in zip(workers, (FRESH_S, FRESH_S, TTL_S, 0), strict=True):
        for name in ("rate", "loaded"):
            await worker.call(name, 10)
            await everyone_calls(workers, name, 10)
        model.source += 1
        if pause_s:
            await trio.sleep(FRESH_S - 0.7)
            await everyone_calls(workers, "rate", 10)  # fills the near caches just before it is due
            await trio.sleep(pause_s - FRESH_S + 0.4)


async def rejected_results(workers, model, near):
    await everyone_calls(workers, "rate", 10)
    model.source = REJECTED
    await everyone_calls(workers * 2, "page", 10)
    await trio.sleep(FRESH_S)
    await everyone_calls(workers, "rate", 10)  # the rejected refresh deletes the old result
    model.source = 1
    await everyone_calls(workers, "page", 10)


async def reads_under_a_lock(workers, model, near):
    for worker in workers * 2:
        for reader in workers:
            await reader.cache.get("total")
        async with worker.cache.lock("total"):
            await worker.cache.set("total", await worker.cache.get("total", 0) + 1)
            before = worker.requests
            model.source += 1
            assert await worker.cache.get("total") == model.source
            assert worker.requests - before == (1 if near == "none" else 0)


@pytest.mark.parametrize("near", NEAR)
@pytest.mark.parametrize("kind", [int, float], ids=["plain", "grouped"])
@pytest.mark.parametrize(
    "behaviour",
    [
        hits_and_misses,
        nesting_and_invalidation,
        stale_refresh_and_expiry,
        rejected_results,
        reads_under_a_lock,
    ],
)
@virtual()
async def test_workers_agree_with_the_model(behaviour, kind, near):
    model, runs, workers = Model(), Counter(), []
    async with memory_cluster(3, **QUIET) as cluster, AsyncExitStack() as stack:
        for host in (NEAR[near](), NEAR[near]()):
            for _ in range(2):
                cache = await stack.enter_async_context(cluster.client(near=host))
                workers.append(Worker(cache, kind, model, runs))
        await behaviour(workers, model, near)

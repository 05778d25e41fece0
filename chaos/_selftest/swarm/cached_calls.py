"""Callers of a cached function, and a writer that invalidates its results, in the first phase."""

import logging
import random
from contextlib import AsyncExitStack
from functools import partial
from math import inf
from typing import Final

import trio

from chaos._selftest.swarm.plan import Plan
from chaos.checkers import cached_results
from chaos.clients.cached_function import (
    EQUAL_ARGUMENTS,
    FLUSHED_KEY,
    NAMED,
    RELEASES,
    CachedProgram,
)
from chaos.world import World
from cluster.client import Cache
from cluster.environment import random_stream

KEYS: Final = ("cached:", FLUSHED_KEY)
PROCESSES: Final = 2
CALLERS: Final = 2
"""Tasks of each process."""

TIMES_S: Final = ((60.0, 0.0), (60.0, 59.7), (1.0, 0.0), (1.0, 0.6))
"""Pairs of `ttl` and `refresh`, of which each run has one."""

TAKES_S: Final = (0.0, 0.0, 0.01, 0.05, 0.2, 0.5, 1.5)
FAILING_SHARE: Final = 0.1
CALL_PAUSE_S: Final = 0.25
CHANGE_PAUSE_S: Final = 0.4
"""Mean pauses of a caller and of the writer."""

_QUIET: Final = logging.NullHandler()


class CachedCalls:
    """The processes of one program with a cached function. Each runs one of its releases."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world: Final = world
        self._has_redis: Final = "resp" in plan.options
        self._rng: Final[random.Random] = random_stream(plan.seed, "cached")
        self._program: Final = CachedProgram(world.now_s, *self._rng.choice(TIMES_S))
        logging.getLogger("cluster.client").addHandler(_QUIET)  # faults make it warn

    async def run(self) -> None:
        """Call and invalidate until cancelled."""
        async with trio.open_nursery() as nursery:
            for number in range(PROCESSES):
                release = self._rng.choice(RELEASES)
                nursery.start_soon(self._process, self._world.new_client(), release, number == 0)

    def judge(self) -> None:
        """Report wrong results. The world knows what power cuts may have lost only at the end."""
        program = self._program
        doubts = self._world.doubts()
        self._world.found(cached_results.check(program.calls, program.invalidations, doubts))

    async def _process(self, name: str, release: int, is_writer: bool) -> None:
        connecting = self._world.client(name=name, timeout_s=1.0, patience_s=inf)
        async with connecting as client, trio.open_nursery() as nursery:
            for _ in range(CALLERS):
                nursery.start_soon(self._call, client.cache, release)
            if is_writer:
                await self._invalidate(client.cache)

    async def _call(self, cache: Cache, release: int) -> None:
        rng = self._rng
        while True:
            await trio.sleep(rng.expovariate(1 / CALL_PAUSE_S))
            fails = rng.random() < FAILING_SHARE
            key = rng.choice((*KEYS, NAMED))
            takes_s = rng.choice(TAKES_S)
            await self._program.call(
                cache,
                key,
                takes_s,
                fails=fails,
                release=release,
                argument=rng.choice(EQUAL_ARGUMENTS),
            )

    async def _invalidate(self, cache: Cache) -> None:
        program = self._program
        by_python = (program.invalidate, program.delete, program.pop, program.set, program.clear)
        ways = [partial(way, cache, key) for way in by_python for key in KEYS]
        ways += [partial(program.invalidate, cache, NAMED, each) for each in EQUAL_ARGUMENTS]
        ways.append(partial(program.invalidate_all, cache))
        async with AsyncExitStack() as stack:
            if self._has_redis:
                linking = self._world.redis_link(self._world.new_client())
                link = await stack.enter_async_context(linking)
                ways += [partial(program.redis_delete, link, key) for key in KEYS]
                ways += [partial(program.redis_flush, link)] * len(KEYS)
            while True:
                await trio.sleep(self._rng.expovariate(1 / CHANGE_PAUSE_S))
                await self._rng.choice(ways)()

"""The trial of a lock whose callers come at a steady rate, and whose first holder is slow."""

import itertools
import math
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from typing import Any, Final

import trio

from chaos._selftest.availability import lock_lines
from chaos._selftest.availability.lock_lines import BUSY_SHARE, Wait
from chaos._selftest.swarm.trials.absence import TIMEOUT_S
from chaos.world import World
from cluster.client import Cache
from cluster.errors import Contended

LOCK_LINE: Final = "lock_line"

NAME: Final = "stock"
CLIENTS: Final = 4
BLOCK_S: Final = 0.05
SLOW_S: Final = 2.0
TTL_S: Final = 10.0
WAIT_S: Final = 60.0
"""Longer than the trial: a line that ends because its callers give up has not been served."""


def has_quick_locks(options: Mapping[str, Any]) -> bool:
    """Whether a lock changes hands in a small part of a block: not if writes wait for a disk."""
    return "data_dir" not in options or bool(options.get("fsync_interval_s"))


async def demand_end_of_line(world: World) -> None:
    """Let callers queue behind a slow holder, until none waits or the line has had its time."""
    waits: list[Wait] = []

    async def call(cache: Cache) -> None:
        number = len(waits)
        asked_s = world.now_s()
        waits.append(Wait(asked_s, math.inf))
        with suppress(Contended):  # it counts as still waiting
            async with cache.lock(NAME, TTL_S, timeout=WAIT_S):
                waits[number] = Wait(asked_s, world.now_s())
                await trio.sleep(BLOCK_S)

    async def call_until(end_s: float, *, stops_early: bool) -> None:
        while world.now_s() <= end_s:
            if stops_early and all(wait.until_s < math.inf for wait in waits):
                return
            nursery.start_soon(call, next(caches))
            await world.sleep(BLOCK_S / BUSY_SHARE)

    async with AsyncExitStack() as stack:
        connecting = (world.cache(timeout=TIMEOUT_S) for _ in range(CLIENTS))
        caches = itertools.cycle([await stack.enter_async_context(each) for each in connecting])
        async with trio.open_nursery() as nursery:
            async with next(caches).lock(NAME, TTL_S):
                await call_until(world.now_s() + SLOW_S, stops_early=False)
                released_s = world.now_s()
            await call_until(released_s + lock_lines.allowed_s(SLOW_S), stops_early=True)
            nursery.cancel_scope.cancel()
    world.found(lock_lines.check(NAME, waits, SLOW_S, released_s))

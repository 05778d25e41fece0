"""Timeouts that exclude the time during which the process is stalled.

On a busy machine, a process can stall for seconds. An ordinary timeout would then expire before the
work that it waits for has had a chance to run.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from cluster.net.nurseries import plain_nursery

STEP_S: Final = 0.1
"""Time is counted in steps of this length, so a stall of any duration counts as one step."""


async def sleep_running(seconds: float) -> None:
    """Sleep for `seconds`, not counting stalls."""
    for _ in range(round(seconds / STEP_S)):
        await trio.sleep(STEP_S)


@asynccontextmanager
async def move_on_after_running(seconds: float) -> AsyncIterator[trio.CancelScope]:
    """Like `trio.move_on_after`, but stalls do not count towards the timeout."""
    scope = trio.CancelScope()

    async def count() -> None:
        await sleep_running(seconds)
        scope.cancel("the time is up")

    async with plain_nursery() as nursery:
        nursery.start_soon(count)
        with scope:
            yield scope

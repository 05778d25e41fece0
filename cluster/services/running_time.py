"""A timeout that counts only the time in which this process runs.

A process on a busy machine may stand still for seconds. An ordinary timeout has then passed,
although the work that it waits for had no chance to be done.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import trio

from cluster.net.nurseries import plain_nursery

STEP_S: Final = 0.1
"""The time is counted in steps of this length. A pause of any length counts as one step."""


async def sleep_running(seconds: float) -> None:
    """Wait until this process has run for so long."""
    for _ in range(round(seconds / STEP_S)):
        await trio.sleep(STEP_S)


@asynccontextmanager
async def move_on_after_running(seconds: float) -> AsyncIterator[trio.CancelScope]:
    """Cancel the block once this process has run for so long; otherwise as `trio.move_on_after`."""
    scope = trio.CancelScope()

    async def count() -> None:
        await sleep_running(seconds)
        scope.cancel("the time is up")

    async with plain_nursery() as nursery:
        nursery.start_soon(count)
        with scope:
            yield scope

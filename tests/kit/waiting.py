"""Poll for a condition that has no event to wait on."""

import asyncio
import time

import sniffio
import trio

from tests.process.kit.raw import PATIENCE_S

POLL_S = 0.01


async def until(condition):
    """Wait under trio or asyncio, and return the first true result of `condition`."""
    sleep = trio.sleep if sniffio.current_async_library() == "trio" else asyncio.sleep
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        await sleep(POLL_S)
    return result


def block_until(condition):
    """Block this thread, and return the first true result of `condition`."""
    deadline = time.monotonic() + PATIENCE_S
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(POLL_S)
    return result

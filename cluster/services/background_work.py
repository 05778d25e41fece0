"""Runs long computations in slices, pausing between them so that the node stays responsive."""

from typing import Final

import trio
import trio.lowlevel

from cluster.core.slices import Steps

PAUSE_FACTOR: Final = 4.0
"""The pause after each step, as a multiple of the step's duration. All nodes compute a new ring at
the same time, so each must leave most of its CPU time to clients."""


async def run_in_slices[T](steps: Steps[T]) -> T:
    """Run the steps to completion, pausing after each one, and return their result."""
    while True:
        began_s = trio.current_time()
        try:
            next(steps)
        except StopIteration as end:
            result: T = end.value
            break
        await trio.sleep((trio.current_time() - began_s) * PAUSE_FACTOR)
    await trio.lowlevel.checkpoint()  # the last step may have been long, too
    return result

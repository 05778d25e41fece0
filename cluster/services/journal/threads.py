"""Runs a blocking call in one of trio's worker threads, in few steps.

Replies wait for the journal's thread in each flush. `trio.to_thread.run_sync` would also rename the
thread twice, and take a pass of the event loop for its limit on threads. The journal needs no such
limit, since it makes one call at a time.
"""

import contextlib
from collections.abc import Callable
from typing import Any, TypeVar

import trio

T = TypeVar("T")


async def in_thread(work: Callable[[], T]) -> T:
    """Return what `work` returns, or raise what it raises. A cancel abandons the thread."""
    await trio.lowlevel.checkpoint_if_cancelled()
    token = trio.lowlevel.current_trio_token()
    outcomes: list[Any] = []
    done = trio.Event()

    def deliver(outcome: Any) -> None:
        outcomes.append(outcome)
        with contextlib.suppress(trio.RunFinishedError):  # the thread was abandoned
            token.run_sync_soon(done.set)

    trio.lowlevel.start_thread_soon(work, deliver)
    await done.wait()
    result: T = outcomes[0].unwrap()
    return result

"""Lets asyncio code in a worker wait for the simulation, which runs on trio."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.patches import current_process, is_application
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import current_worker_thread, on_loop

NEEDS_ASYNCIO_RUN: Final = (
    "an async worker runs on trio: to use asyncio, pass a plain function such as "
    "`lambda: asyncio.run(main())`"
)


def refuse_on_trio(process: Process) -> None:
    """Fail the run if the caller, which needs asyncio, is a trio task of a worker."""
    __tracebackhide__ = True
    if current_worker_thread() is None and is_application():
        raise process.simulation.refuse(NotPossible(NEEDS_ASYNCIO_RUN))


def in_trio[T](function: Callable[[], Awaitable[T]]) -> "asyncio.Future[T]":
    """Run a trio function in the calling worker's process, and return a future of its event loop.

    Cancelling the future cancels the function. Functions start in the order of these calls, and
    without the caller's context.
    """
    process = current_process()
    assert process is not None, "only the simulation calls this"
    refuse_on_trio(process)
    loop, scope = asyncio.get_running_loop(), trio.CancelScope()
    future: asyncio.Future[T] = loop.create_future()

    async def run() -> None:
        with scope:
            try:
                finish = partial(future.set_result, await function())
            except Exception as error:  # noqa: BLE001 - raised in the caller
                finish = partial(future.set_exception, error)
            if not loop.is_closed():
                loop.call_soon_threadsafe(lambda: future.done() or finish())

    future.add_done_callback(lambda _: future.cancelled() and on_loop(scope.cancel))

    async def run_oldest() -> None:  # trio shuffles the tasks that start together
        await queue.popleft()()

    queue = process.local(in_trio, deque[Callable[[], Awaitable[None]]])
    queue.append(run)
    on_loop(partial(process.spawn, run_oldest))
    return future

"""Runs asyncio in workers.

The standard event loop runs in a thread of the worker, and only its selector is replaced. When the
loop is idle, the thread blocks in virtual time like any other. So its tasks are paused and killed
with the process. Simulated connections are served by trio tasks, which `in_trio` starts.
"""

import asyncio
import socket
import sys
from collections import deque
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, TypeVar

import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.loop_selector import VirtualSelector
from chaos.simulated.workers.patches import Patches, is_application
from chaos.simulated.workers.points import IN_SLEEP, NO_PLACE, Point, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import block_on, current_worker_thread, on_loop

T = TypeVar("T")

NEEDS_ASYNCIO_RUN: Final = (
    "an async worker runs on trio: to use asyncio, pass a plain function such as "
    "`lambda: asyncio.run(main())`"
)


class Loop(asyncio.SelectorEventLoop):
    """An event loop of a simulated process."""

    def __init__(self, process: Process) -> None:
        self.process: Final = process
        self.selector: Final = VirtualSelector(process)
        super().__init__(self.selector)

    def _make_self_pipe(self) -> None:
        """Do nothing: the selector is woken without a socket."""

    _close_self_pipe = _make_self_pipe

    def _write_to_self(self) -> None:
        self.selector.wake()

    def call_later(self, delay: float, *args: Any, **kwargs: Any) -> asyncio.TimerHandle:  # type: ignore[override]
        """Schedule a call. `asyncio.sleep` is a fault point, however it was imported."""
        is_sleep = sys._getframe(1).f_code is asyncio.tasks.sleep.__code__  # noqa: SLF001 - documented
        timer = super().call_later(delay, *args, **kwargs)
        if is_sleep and (point := point_here(IN_SLEEP)).place != NO_PLACE:
            visit(self.process, point)
        return timer


def simulate_asyncio(patches: Patches) -> None:
    """Give workers simulated event loops, and refuse all others."""
    for module in (asyncio, asyncio.events):
        patches.redirect(module, "new_event_loop", _new_event_loop)
    patches.redirect(asyncio.BaseEventLoop, "run_forever", _run_forever)
    patches.redirect(socket.socket, "send", _send)


def in_trio(function: Callable[[], Awaitable[T]]) -> "asyncio.Future[T]":
    """Run a trio function in the calling worker's process, and return a future of its event loop.

    Cancelling the future cancels the function. Functions start in the order of these calls, and
    without the caller's context.
    """
    loop, scope = asyncio.get_running_loop(), trio.CancelScope()
    assert isinstance(loop, Loop), "workers cannot run other loops"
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

    queue = loop.process.local(in_trio, deque[Callable[[], Awaitable[None]]])
    queue.append(run)
    on_loop(partial(loop.process.spawn, run_oldest))
    return future


def visit(process: Process, point: Point) -> None:
    """Visit a fault point in a worker's thread, which stops here if it is paused or killed."""

    async def reach() -> None:
        if process.reach(point):
            await trio.lowlevel.checkpoint()

    block_on(process, reach)


def _new_event_loop(process: Process, original: Callable[[], Any]) -> Any:
    __tracebackhide__ = True
    if current_worker_thread() is not None:
        return Loop(process)
    if is_application():
        raise process.simulation.refuse(NotPossible(NEEDS_ASYNCIO_RUN))
    return original()


def _run_forever(process: Process, run: Callable[[Any], None], loop: Any) -> None:
    __tracebackhide__ = True
    if is_application() and not (isinstance(loop, Loop) and loop.process is process):
        raise process.simulation.refuse(NotPossible("a worker needs its own event loop"))
    run(loop)


def _send(_: Process, send: Callable[..., int], *arguments: Any) -> int:
    __tracebackhide__ = True
    if isinstance(loop := asyncio._get_running_loop(), Loop):  # noqa: SLF001 - documented
        loop.selector.expect_reply()
    return send(*arguments)

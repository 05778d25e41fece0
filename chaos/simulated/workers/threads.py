"""Runs blocking code in real threads that take turns with the event loop.

Invariant: exactly one thread runs at any time, so the seed alone decides the order.

Each thread has a trio task, which blocks the event loop while the thread runs. When the thread
calls `time.sleep(1)`, it passes that request to the task and blocks. The task sleeps in virtual
time, and then passes control back. Unlike greenlets, threads keep `threading.local` state apart,
such as Django's database connections.
"""

import inspect
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Final

import outcome
import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.points import Point, format_stack, is_importing
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.watchdog import TICK_S, Hung, WorkerHung, interrupt

STEP_S: Final = 0.001
"""The shortest sleep, so that virtual time advances in a polling loop."""
RETRY_S_MAX: Final = 0.25
UNWIND_ATTEMPTS: Final = 1000
"""A thread that catches `RunOver` this often stays blocked for good."""
ABANDON_S: Final = 0.25
"""Real seconds to wait for an interrupted thread, which may be blocked for good."""


class RunOver(BaseException):
    """Unwinds the threads that remain after a run."""


class WorkerThread(threading.Thread):
    """A thread of a simulated process."""

    start = threading.Thread.start  # the original, since workers may not start other threads

    def __init__(self, process: Process, function: Callable[[], Any], context: Context) -> None:
        super().__init__(name=process.name, daemon=True)
        self.process: Final = process
        self._function: Final = partial(context.run, function)
        self._requests: Final = SimpleQueue[Callable[[], Any] | None]()
        self._replies: Final[SimpleQueue[outcome.Outcome[Any]]] = SimpleQueue()
        self._result: outcome.Outcome[Any] = outcome.Value(None)

    def run(self) -> None:
        """Call the function; this is the body of the thread."""
        self._result = outcome.capture(self._function)
        self._requests.put(None)

    def ask(self, request: Callable[[], Any]) -> Any:
        """From this thread, have its task call a function and await the result if necessary."""
        __tracebackhide__ = True
        self._requests.put(request)
        return self._replies.get().unwrap()

    async def serve(self) -> Any:
        """Start the thread, serve its requests, and return the function's result."""
        __tracebackhide__ = True
        await trio.lowlevel.checkpoint_if_cancelled()
        self.start()
        while (request := self._next_request()) is not None:
            try:
                reply = await _answer(request)
                await trio.lowlevel.checkpoint_if_cancelled()
            except BaseException:
                self._unwind()
                raise
            self._replies.put(reply)
        self.join()
        return self._result.unwrap()

    def _next_request(self) -> Callable[[], Any] | None:
        try:
            return self._poll()
        except Hung:
            error = WorkerHung(self.name, self._stack())
            self._abandon()
            raise error from None
        except BaseException:  # Ctrl-C or another signal
            self._abandon()
            raise

    def _abandon(self) -> None:
        """End a thread that is running, or blocked in something real, without serving it again."""
        for _ in range(UNWIND_ATTEMPTS):
            self._replies.put(outcome.Error(RunOver()))
        interrupt(self, RunOver)
        self.join(ABANDON_S)

    def _poll(self) -> Callable[[], Any] | None:
        """Wait in slices, between which the watchdog's exception can arrive."""
        while True:
            with suppress(Empty):
                return self._requests.get(timeout=TICK_S)

    def _unwind(self) -> None:
        self.process.last_stacks.append(self._stack())
        for _ in range(UNWIND_ATTEMPTS):
            self._replies.put(outcome.Error(RunOver()))
            if self._next_request() is None:
                self.join()
                return

    def _stack(self) -> str:
        frame = sys._current_frames()[self.ident or 0]  # noqa: SLF001 - documented
        return format_stack(reversed(list(traceback.walk_stack(frame))))


def current_worker_thread() -> WorkerThread | None:
    """Return the calling thread if it is simulated.

    `threading.current_thread` would register a dummy for a thread that is still starting, and call
    our replacements recursively while it does.
    """
    thread = vars(threading)["_active"].get(threading.get_ident())
    return thread if isinstance(thread, WorkerThread) else None


async def _answer(request: Callable[[], Any]) -> "outcome.Outcome[Any]":
    try:
        value = request()
        return outcome.Value(await value if inspect.isawaitable(value) else value)
    except Exception as error:  # noqa: BLE001 - raised in the thread
        return outcome.Error(error)


def on_loop(function: Callable[[], Any]) -> Any:
    """Call a synchronous function in the event loop's thread."""
    thread = threading.current_thread()
    return thread.ask(function) if isinstance(thread, WorkerThread) else function()


def block_on(process: Process, function: Callable[[], Any]) -> Any:
    """Block the calling thread until an async function has finished.

    Raises:
        NotPossible: the caller is async code, or holds an import lock that other workers may need.
    """
    __tracebackhide__ = True
    thread = threading.current_thread()
    if not isinstance(thread, WorkerThread):
        why = "an async worker cannot block: await the trio equivalent, or use trio.to_thread"
    elif is_importing():
        why = "a worker cannot sleep or use the cache while it imports a module"
    else:
        return thread.ask(function)
    raise process.simulation.refuse(NotPossible(why))


def back_off(waited_s: float) -> float:
    """Return the time until the next attempt to take a real lock, which costs real time."""
    return min(STEP_S + waited_s / 2, RETRY_S_MAX)


def wait_at(process: Process, point: Point | None, seconds: float) -> None:
    """Sleep in the calling thread, after visiting a fault point if one is given."""

    async def sleep() -> None:
        if point is not None:
            process.reach(point)
        await process.simulation.world.sleep(max(seconds, STEP_S))

    block_on(process, sleep)

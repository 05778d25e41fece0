"""Runs blocking code in real threads that take turns with the event loop.

Invariant: exactly one thread runs at any time, so the seed alone decides the order.

Each thread has a trio task, which blocks the event loop while the thread runs. When the thread
calls `time.sleep(1)`, it passes that request to the task and blocks. The task sleeps in virtual
time, and then passes control back. Unlike greenlets, threads keep `threading.local` state apart,
such as Django's database connections.

A signal handler borrows the blocked thread. A second task serves the handler's requests, while the
first continues with the interrupted request, and replies only when the handler has returned.
"""

import _thread
import inspect
import os
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, Final

import attrs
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

_get: Final = SimpleQueue.get  # the originals, which `locks` replaces
_put: Final = SimpleQueue.put
_release_save: Final = vars(_thread.RLock)["_release_save"]
_acquire_restore: Final = vars(_thread.RLock)["_acquire_restore"]
_running: Final[dict[int, "WorkerThread"]] = {}
if hasattr(os, "register_at_fork"):  # a child process has no event loop that could serve them
    os.register_at_fork(after_in_child=_running.clear)


class RunOver(BaseException):
    """Unwinds the threads that remain after a run."""


@attrs.define(eq=False)
class _Level:
    """The requests of a thread's function, or of a signal handler that has interrupted it.

    Attributes:
        scope: that of the request in progress.
        error: what a handler has raised, which replaces the reply to that request.
    """

    scope: trio.CancelScope = attrs.field(factory=trio.CancelScope)
    error: outcome.Error | None = None
    done: trio.Event = attrs.field(factory=trio.Event)


_INTERRUPT: Final = object()
"""The reply that makes a thread call its signal handlers. It then sends their outcome."""


class WorkerThread(threading.Thread):
    """A thread of a simulated process.

    Attributes:
        real: the thread that runs the function: this one, or an unstarted one of the application.
        rlocks: those that it holds. They are really held only while it runs; see `locks`.
        is_unwinding: whether it has got `RunOver`.
        deferred: what its task calls when the thread next passes control.
        levels: that of the function, and one for each interruption in progress.
        has_ended: whether it counts as ended. A main thread does so before its process exits.
    """

    start = threading.Thread.start  # the originals, which are not simulated
    join = threading.Thread.join

    def __init__(
        self, process: Process, function: Callable[[], Any], context: Context | None
    ) -> None:
        super().__init__(name=process.name, daemon=process.main is not None)
        self.process: Final = process
        self.real: threading.Thread = self
        self.rlocks: Final[list[Any]] = []
        self.deferred: Final[list[Callable[[], object]]] = []
        self.has_ended = self.is_unwinding = False
        self._function: Final = function if context is None else partial(context.run, function)
        self.levels: Final = [_Level()]
        self._handlers: list[Callable[[], None]] = []
        self._requests: Final = SimpleQueue[Any]()
        self._replies: Final[SimpleQueue[outcome.Outcome[Any]]] = SimpleQueue()
        self._result: outcome.Outcome[Any] = outcome.Value(None)

    def launch(self, start: Callable[..., None] = start) -> None:
        """Start the real thread, which waits for `serve`."""
        real, is_daemon = self.real, self.real.daemon
        own_run, origin_depth = vars(real).get("run"), sys.get_coroutine_origin_tracking_depth()

        def enter() -> None:
            sys.set_coroutine_origin_tracking_depth(origin_depth)  # each thread has its own
            reply = _get(self._replies)
            vars(real).pop("run")
            vars(real).update({"run": own_run} if own_run else {})
            _running[threading.get_ident()] = self
            try:
                if isinstance(reply, outcome.Value):
                    self.run()
            finally:
                del _running[threading.get_ident()]
                self.has_ended = True
                self._release_rlocks()
                _put(self._requests, None)

        # A daemon at first, or a thread that stays blocked would keep the interpreter from exiting.
        vars(real).update(run=enter, _daemonic=True)
        unsimulated(start, real)
        vars(real).update(_daemonic=is_daemon)
        self.process.threads.append(self)
        self.process.main = self.process.main or self

    def run(self) -> None:
        """Call the function; this is the body of the thread."""
        self._result = outcome.capture(self._function)

    def ask(self, request: Callable[[], Any]) -> Any:
        """From this thread, have its task call a function and await the result if necessary."""
        __tracebackhide__ = True
        reply = self._exchange(request)
        while isinstance(reply, outcome.Value) and reply.value is _INTERRUPT:
            reply = self._exchange(outcome.capture(self._call_handlers))
        return reply.unwrap()

    def _exchange(self, request: object) -> "outcome.Outcome[Any]":
        states = self._release_rlocks()
        _put(self._requests, request)
        reply = _get(self._replies)
        for lock, state in states:
            _acquire_restore(lock, state)
        return reply

    def _call_handlers(self) -> None:
        __tracebackhide__ = True
        handlers, self._handlers = self._handlers, []
        for handler in handlers:
            handler()

    def _release_rlocks(self) -> list[tuple[Any, Any]]:
        return [(lock, _release_save(lock)) for lock in self.rlocks if lock._is_owned()]  # noqa: SLF001 - as in `Condition`

    async def serve(self) -> Any:
        """Run the thread, serve its requests, and return the function's result."""
        __tracebackhide__ = True
        if self.real.ident is None:
            self.launch()
        await self._serve(self.levels[0], None)
        return self._result.unwrap()

    def interrupt(self, handler: Callable[[], None]) -> None:
        """From the event loop, make the thread call a signal handler before it continues."""
        self._handlers.append(handler)
        if len(self._handlers) == 1:
            self.levels.append(_Level())
            self.process.spawn(partial(self._serve_handlers, *self.levels[-2:]))

    async def _serve_handlers(self, interrupted: _Level, level: _Level) -> None:
        if isinstance(result := await self._serve(level, _INTERRUPT), outcome.Error):
            interrupted.error = result
            interrupted.scope.cancel()
        self.levels.pop().done.set()

    async def _serve(self, level: _Level, first_reply: object) -> object:
        """Serve requests until the thread ends, or sends the outcome of its handlers."""
        __tracebackhide__ = True
        request: Any = lambda: first_reply  # noqa: E731
        while callable(request):
            try:
                with trio.CancelScope() as level.scope:
                    reply = await answer(request)
                # The request may have paused, killed or signalled the process; see `process`.
                while self.process.must_stop() or self.levels[-1] is not level:
                    await trio.lowlevel.checkpoint()
                    if self.levels[-1] is not level:
                        await self.levels[-1].done.wait()
                await trio.lowlevel.checkpoint_if_cancelled()
            except BaseException:
                self._unwind()
                raise
            self.process.enter_random()
            _put(self._replies, level.error or reply)
            level.error = None
            request = self._next_request()
        return request

    def _next_request(self) -> Any:
        try:
            if (request := self._poll()) is None:
                self._join()
        except Hung:
            error = WorkerHung(self.describe(), self.stack())
            self._abandon()
            raise error from None
        except BaseException:  # Ctrl-C or another signal
            self._abandon()
            raise
        while self.deferred:
            self.deferred.pop(0)()
        return request

    def _join(self) -> None:
        """Wait for the finalizers of thread locals. After importing eventlet, `join` never ends."""
        self.process.threads.remove(self)
        unsimulated(WorkerThread.join, self.real, TICK_S)
        while unsimulated(self.real.is_alive) and self.real.ident in sys._current_frames():  # noqa: SLF001 - documented
            unsimulated(WorkerThread.join, self.real, TICK_S)

    def _abandon(self) -> None:
        """End a thread that is running, or blocked in something real, without serving it again."""
        self.is_unwinding = True
        for _ in range(UNWIND_ATTEMPTS):
            _put(self._replies, outcome.Error(RunOver()))
        interrupt(self.real, RunOver)
        unsimulated(WorkerThread.join, self.real, ABANDON_S)

    def _poll(self) -> Any:
        """Wait in slices, between which the watchdog's exception can arrive."""
        while True:
            with suppress(Empty):
                return _get(self._requests, timeout=TICK_S)

    def _unwind(self) -> None:
        if self.is_unwinding:  # by the task of another level
            return
        self.is_unwinding = True
        if stack := self.stack():
            title = "" if self.real is self else f"  in thread {self.real.name}:\n"
            self.process.last_stacks.append(title + stack)
        for _ in range(UNWIND_ATTEMPTS):
            _put(self._replies, outcome.Error(RunOver()))
            if self._next_request() is None:
                return

    def describe(self) -> str:
        """Name the worker, and the thread if the application has started it."""
        return self.name if self.real is self else f"thread {self.real.name} of {self.name}"

    def stack(self) -> str:
        """Format the application's part of the thread's stack."""
        frame = sys._current_frames()[self.real.ident or 0]  # noqa: SLF001 - documented
        return format_stack(reversed(list(traceback.walk_stack(frame))))


def current_worker_thread() -> WorkerThread | None:
    """Return the calling thread if it is simulated. `threading.current_thread` is its `real`."""
    return _running.get(threading.get_ident())


def unsimulated[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call a function as if outside any worker, so that its locks and waits are real."""
    if (thread := _running.pop(threading.get_ident(), None)) is None:
        return Context().run(function, *arguments)  # the context names a task's process
    try:
        return function(*arguments)
    finally:
        _running[threading.get_ident()] = thread


def is_unwinding() -> bool:
    """Whether the calling thread only runs because the run is over."""
    return (thread := current_worker_thread()) is not None and thread.is_unwinding


async def answer(request: Callable[[], Any]) -> "outcome.Outcome[Any]":
    """Call a function, await its result if necessary, and capture any `Exception`."""
    try:
        value = request()
        return outcome.Value(await value if inspect.isawaitable(value) else value)
    except Exception as error:  # noqa: BLE001 - raised in the thread
        return outcome.Error(error)


def on_loop(function: Callable[[], Any]) -> Any:
    """Call a synchronous function in the event loop's thread."""
    thread = current_worker_thread()
    return function() if thread is None else thread.ask(function)


def block_on(process: Process, function: Callable[[], Any]) -> Any:
    """Block the calling thread until an async function has finished.

    Raises:
        NotPossible: the caller is async code, or holds an import lock that other workers may need.
    """
    __tracebackhide__ = True
    if (thread := current_worker_thread()) is None:
        why = "an async worker cannot block: await the trio equivalent, or use trio.to_thread"
    elif is_importing():
        why = "a worker cannot sleep or use the cache while it imports a module"
    else:
        return thread.ask(function)
    raise process.simulation.refuse(NotPossible(why))


def back_off(waited_s: float) -> float:
    """Return the time until the next attempt to take a real lock, which costs real time."""
    return min(STEP_S + waited_s / 2, RETRY_S_MAX)


def visit(process: Process, point: Point) -> None:
    """Visit a fault point in a worker's thread, which stops here if it is paused or killed."""
    block_on(process, partial(process.reach, point))


def wait_at(process: Process, point: Point | None, seconds: float) -> None:
    """Sleep in the calling thread, after visiting a fault point if one is given."""

    async def sleep() -> None:
        if point is not None:
            process.reach(point)
        await process.simulation.world.sleep(max(seconds, STEP_S))

    block_on(process, sleep)

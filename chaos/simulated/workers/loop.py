"""The event loop of a simulated process.

Invariant: the order of its callbacks depends only on the seed, and none of its code outlives a run.

asyncio keeps tasks in sets, which are ordered by memory address, and leaves unfinished and failed
tasks to the garbage collector. Here, tasks and futures hash to serial numbers, and the loop checks
and ends its tasks at fixed moments.
"""

import asyncio
import signal
import socket
import sys
from collections.abc import Hashable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, Final, NoReturn
from warnings import catch_warnings
from weakref import WeakKeyDictionary

from chaos.simulated.workers.loop_selector import VirtualSelector
from chaos.simulated.workers.origins import Origin, called_from_here, origin_here
from chaos.simulated.workers.points import IN_SLEEP, NO_PLACE, format_stack, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import UNWIND_ATTEMPTS, RunOver, current_worker_thread, visit

_SLEEP: Final = asyncio.sleep.__code__
_NO_FAILURES: Final = (RunOver, SystemExit, KeyboardInterrupt, asyncio.CancelledError)


class OrderedWeakSet(WeakKeyDictionary[Hashable, None]):
    """A weak set that keeps the order of insertion."""

    add = WeakKeyDictionary.setdefault
    remove = WeakKeyDictionary.__delitem__

    def discard(self, item: Hashable) -> None:
        """Remove an item if it is present."""
        self.pop(item, None)


class _Numbered:
    def __init__(self, *args: Any, loop: "Loop", **kwargs: Any) -> None:
        self._number: Final = next(loop.numbers)
        super().__init__(*args, loop=loop, **kwargs)  # type: ignore[call-arg]

    def __hash__(self) -> int:
        return self._number


class Future(_Numbered, asyncio.Future[Any]):
    """A future of a simulated loop. Its name appears in the application's logs."""

    is_work = False
    """Whether it belongs to a function in an executor. Libraries abandon other futures freely."""


class NumberedTask(_Numbered, asyncio.Task[Any]):
    """A task of a simulated loop."""

    origin: Origin | None = None


class Loop(asyncio.SelectorEventLoop):
    """The standard loop, in virtual time.

    Attributes:
        work: the tasks, gathers and executor calls, whose exceptions somebody must retrieve.
    """

    def __init__(self, process: Process) -> None:
        self.process = process
        self.selector = VirtualSelector(process)
        self.numbers: Final = process.local(Loop, lambda: count(1))
        self._signals: Final = set[int]()
        self._unfinished: Final[dict[asyncio.Task[Any], None]] = {}
        self.work: Final = WeakKeyDictionary[asyncio.Future[Any], None]()
        self._is_checked = False
        super().__init__(self.selector)
        self._asyncgens = OrderedWeakSet()
        process.at_exit.callback(self._exit)

    def _make_self_pipe(self) -> None:
        """Do nothing: the selector is woken without a socket."""

    _close_self_pipe = _make_self_pipe

    def _write_to_self(self) -> None:
        self.selector.wake()

    def create_future(self) -> Future:
        """Return a new future."""
        return Future(loop=self)

    def create_task(self, coro: Any, **options: Any) -> Any:
        """Start a task."""
        if self.get_task_factory() is not None or self.is_closed():
            task = super().create_task(coro, **options)
        else:
            name = (
                options.pop("name", None)
                or f"Task-{next(self.process.local(NumberedTask, count)) + 1}"
            )
            task = NumberedTask(coro, loop=self, name=name, **options)
        with suppress(AttributeError):  # the factory's class has slots
            task.origin = origin_here()  # type: ignore[attr-defined]
        self._unfinished[task] = self.work[task] = None
        task.add_done_callback(self._unfinished.pop)
        return task

    def run_in_executor(self, executor: Any, func: Any, *args: Any) -> Any:  # type: ignore[override]
        """Call a function in a thread."""
        if not isinstance(executor, ProcessPoolExecutor):  # an origin cannot be pickled
            func = called_from_here(func)
        return super().run_in_executor(executor, func, *args)

    def call_soon_threadsafe(self, callback: Any, *args: Any, **kwargs: Any) -> Any:  # type: ignore[override]
        """Schedule a call. A test client starts the task of each request this way."""
        if current_worker_thread() is not None:
            callback = called_from_here(callback)
        return super().call_soon_threadsafe(callback, *args, **kwargs)

    def call_later(self, delay: float, *args: Any, **kwargs: Any) -> Any:  # type: ignore[override]
        """Schedule a call. `asyncio.sleep` is a fault point, however it was imported."""
        timer = super().call_later(delay, *args, **kwargs)
        is_sleep = sys._getframe(1).f_code is _SLEEP  # noqa: SLF001 - documented
        if is_sleep and (point := point_here(IN_SLEEP)).place != NO_PLACE:
            visit(self.process, point)
        return timer

    def add_signal_handler(self, sig: int, callback: Any, *args: Any) -> None:  # type: ignore[override]
        """Register a handler for the signals that the process sends to itself; see `signals`."""
        try:
            signal.signal(sig, lambda *_: self.call_soon_threadsafe(callback, *args))
        except ValueError as error:  # not in the main thread
            raise RuntimeError(str(error)) from None
        self._signals.add(sig)

    def remove_signal_handler(self, sig: int) -> bool:
        """Remove a handler, and return whether there was one."""
        if was_handled := sig in self._signals:
            self._signals.remove(sig)
            signal.signal(sig, signal.SIG_DFL)
        return was_handled

    async def subprocess_exec(self, *_: Any, **__: Any) -> NoReturn:
        """Refuse, because a real thread or signal would have to report the exit."""
        raise self.process.cannot("use asyncio's subprocesses: use a fake, or subprocess.run")

    subprocess_shell = subprocess_exec

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Fail the run because of an exception that production would only log."""
        error, future = context.get("exception"), context.get("future")
        if self._is_checked or isinstance(error, _NO_FAILURES):
            return
        if error is not None and getattr(future, "is_work", type(future) is not asyncio.Future):
            error.add_note(f"unhandled in worker {self.process.name}: {context['message']}")
            self._fail(error)
        else:
            super().default_exception_handler(context)

    def _fail(self, error: Exception) -> None:
        """Fail the run, or restart the worker. A finalizer may call this, so it must not wait."""
        process, thread = self.process, current_worker_thread()

        async def restart() -> None:
            if not process.restarts_after(error):
                process.simulation.refuse(error)

        if not process.is_declared(error):
            process.simulation.refuse(error)
        elif thread is not None and process.is_alive:
            thread.deferred.append(partial(process.spawn, restart))

    def run_forever(self) -> None:
        """Run until `stop` is called, or the run is over."""
        __tracebackhide__ = True
        try:
            super().run_forever()
        except RunOver:
            self._unwind()
            raise

    def discard(self) -> None:
        """Release whatever the application has left open, after the run."""
        self._is_checked = True
        if not self.is_running():  # otherwise its thread is blocked for good
            self._unwind()
            for transport in self._real_transports():
                with suppress(RuntimeError):  # the loop is closed
                    transport.abort()
                with suppress(Exception):
                    transport._call_connection_lost(None)  # noqa: SLF001 - `abort` needs the loop
            self.close()
            del self.process, self.selector  # anyio keeps the loops of killed workers for good

    def _real_transports(self) -> list[Any]:
        return list(vars(self)["_transports"].values())

    def _failed(self) -> list[Any]:
        """Return the work whose exceptions nobody has retrieved."""
        return [each for each in self.work if each._log_traceback]  # noqa: SLF001 - no public way

    def _exit(self) -> None:
        """Report the remaining exceptions when the process ends, and drop its real connections."""
        is_interrupted, name = self.is_running(), self.process.name
        world: Any = self.process.simulation.world
        for future in self._failed():
            error = future.exception()
            if not is_interrupted:
                message = "Task exception was never retrieved"
                self.call_exception_handler({"message": message, "exception": error})
            elif not (
                world.supervisor.workers[name].will_restart or self.process.is_declared(error)
            ):
                remedy = f"{name} ended before it retrieved this error. Handle it in the task."
                self.process.simulation.warn_unretrieved("a task", error, remedy)
        self._is_checked = True
        for transport in self._real_transports():
            with suppress(OSError):
                transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)

    def _unwind(self) -> None:
        """End all tasks now. Otherwise their `finally` blocks would run during a later test."""
        self._unfinished.update(dict.fromkeys(asyncio.all_tasks(self)))
        while self._unfinished:
            task: Any = self._unfinished.popitem()[0]
            task._log_destroy_pending = False  # noqa: SLF001 - no public way
            if not task.done():
                self.process.last_stacks.append(_stack_of(task.get_coro()))
                with catch_warnings(action="ignore"), suppress(BaseException):  # "never awaited"
                    for _ in range(UNWIND_ATTEMPTS):
                        task.get_coro().throw(RunOver())


def _stack_of(coroutine: Any) -> str:
    frames = []
    while frame := getattr(coroutine, "cr_frame", None):
        frames.append((frame, frame.f_lineno))
        coroutine = coroutine.cr_await
    return format_stack(frames)

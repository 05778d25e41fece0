"""Gives each worker its own signal handlers, and an alarm in virtual time.

Task queues such as RQ install handlers when they start, and enforce job timeouts with `alarm`. As
in Python, a handler runs in the main thread. It interrupts a wait, which then continues unless the
handler raises. Without a handler, a fatal signal crashes the worker. As after a fork, a worker
starts with the handlers that the application has already installed.

An async worker has no thread of its own. Its handlers run in a task, and their exception cancels
the worker's coroutine and is raised in its place.
"""

import inspect
import math
import os
import signal
import threading
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from importlib import import_module
from typing import Any, Final

import trio

from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import block_on, current_worker_thread, on_loop, unsimulated
from cluster.unix import IS_UNIX

HARMLESS: Final = ("SIGCHLD", "SIGCONT", "SIGINFO", "SIGPIPE", "SIGURG", "SIGWINCH", "SIGXFSZ")
"""The signals that Python ignores by default."""
TEST_RUNNERS: Final = ("_pytest", "pytest", "actors.", "chaos.", "cluster.", "trio.")
"""Begins the names of the modules whose handlers workers do not inherit."""


def simulate_signals(patches: Patches) -> None:
    """Redirect the functions that handle and send signals."""
    for name, simulated in (("signal", _set_handler), ("getsignal", _get_handler)):
        patches.redirect(import_module("_signal"), name, partial(_in_workers, simulated))
    table: list[tuple[object, str, Callable[..., Any]]] = [
        (os, "kill", _kill),
        (os, "_exit", _exit),
        (signal, "raise_signal", _raise),
        (signal, "set_wakeup_fd", _set_wakeup_fd),
    ]
    if IS_UNIX:
        table += [(signal, "alarm", _alarm), (signal, "setitimer", _set_timer)]
        table += [(signal, "pause", _pause), (signal, "pthread_kill", _kill_thread)]
        table += [(os, "killpg", _kill_group)]
    for owner, name, simulated in table:
        patches.redirect_builtin(owner, name, partial(_in_workers, simulated))


def signals_of(process: Process) -> "Signals":
    """Return the signal state of a process."""
    return process.local(Signals, partial(Signals, process))


class Signals:
    """The handlers and the alarm of one process.

    Attributes:
        alarm_s: the virtual time of the next SIGALRM.
        was_signalled: whether a handler has been called for a signal other than the alarm.
        handled: is set and replaced whenever a handler has returned.
    """

    def __init__(self, process: Process) -> None:
        self.process: Final = process
        self.handlers: Final[dict[int, Any]] = {}
        self.alarm_s, self.interval_s = math.inf, 0.0
        self.wakeup_fd = -1
        self.was_signalled = False
        self.handled = trio.Event()
        self._timer, self._coroutine = trio.CancelScope(), trio.CancelScope()
        self._error: BaseException | None = None

    def handler(self, number: int) -> Any:
        """Return a function, `SIG_DFL` or `SIG_IGN`."""
        if number not in self.handlers:
            default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
            self.handlers[number] = _inherited(number) or default
        return self.handlers[number]

    def send(self, number: int) -> None:
        """Deliver a signal. Call this in the event loop's thread."""
        process, handler = self.process, self.handler(number)
        if callable(handler) and process.main is not None:
            self.was_signalled |= signal.Signals(number).name != "SIGALRM"
            if process.main in process.threads:
                process.main.interrupt(partial(self._handle, handler, number))
            else:
                process.spawn(partial(self._handle_in_task, handler, number))
        elif handler != signal.SIG_IGN and signal.Signals(number).name not in HARMLESS:
            world: Any = process.simulation.world
            world.kill_client(process.name)

    def set_timer(self, seconds: float, interval_s: float) -> tuple[float, float]:
        """Like `setitimer`. Call this in the event loop's thread."""
        now_s = self.process.simulation.seen_s()
        left_s = max(self.alarm_s - now_s, 0.0) if self.alarm_s < math.inf else 0.0
        previous = left_s, self.interval_s
        self.alarm_s, self.interval_s = now_s + (seconds or math.inf), interval_s
        self._timer.cancel()
        if seconds:
            self._timer = trio.CancelScope()
            self.process.spawn(partial(self._ring, self._timer))
        return previous

    async def interruptible(self, coroutine: Awaitable[Any]) -> Any:
        """Run the coroutine of an async worker, until it returns or a handler raises."""
        __tracebackhide__ = True
        with self._coroutine:
            return await coroutine
        assert self._error is not None, "only a handler cancels it"
        raise self._error

    async def _ring(self, timer: trio.CancelScope) -> None:
        with timer:
            await trio.sleep_until(self.alarm_s)
        if not timer.cancel_called:
            self.set_timer(self.interval_s, self.interval_s)
            self.send(signal.SIGALRM)

    def _handle(self, handler: Callable[..., object], number: int) -> None:
        __tracebackhide__ = True
        if self.wakeup_fd >= 0:
            with suppress(BlockingIOError):  # the reader has enough to wake up
                os.write(self.wakeup_fd, bytes([number]))
        handler(number, inspect.currentframe())
        handled, self.handled = self.handled, trio.Event()
        on_loop(handled.set)

    async def _handle_in_task(self, handler: Callable[..., object], number: int) -> None:
        try:
            self._handle(handler, number)
        except (Exception, SystemExit, KeyboardInterrupt) as error:  # noqa: BLE001 - see `interruptible`
            self._error = error
            self._coroutine.cancel()


def _inherited(number: int) -> Any:
    """Return the application's handler in the real process, if there is one."""
    handler = unsimulated(signal.getsignal, number)
    if isinstance(handler, partial) and str(handler.func.__module__).startswith("actors."):
        [handler] = handler.args  # see `postponed_signals`
    is_inherited = callable(handler) and not str(handler.__module__).startswith(TEST_RUNNERS)
    return handler if is_inherited else None


def _in_workers(simulated: Any, process: Process, original: Any, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return original(*args, **kwargs)
    return simulated(signals_of(process), original, *args, **kwargs)


def _check_main_thread(signals: Signals) -> None:
    __tracebackhide__ = True
    if current_worker_thread() not in (None, signals.process.main):
        raise ValueError("signal only works in main thread of the main interpreter")


def _set_handler(signals: Signals, original: Any, number: int, handler: Any) -> object:
    __tracebackhide__ = True
    _check_main_thread(signals)
    if not callable(handler) and handler not in (signal.SIG_DFL, signal.SIG_IGN):
        raise TypeError("signal handler must be signal.SIG_IGN, signal.SIG_DFL, or a callable")
    if signal.Signals(number).name in ("SIGKILL", "SIGSTOP"):
        return original(number, handler)  # raises
    previous, signals.handlers[number] = signals.handler(number), handler
    return previous


def _get_handler(signals: Signals, _: object, number: int) -> object:
    return signals.handler(number)


def _set_wakeup_fd(signals: Signals, _: object, fd: int, **_options: object) -> int:
    _check_main_thread(signals)
    previous, signals.wakeup_fd = signals.wakeup_fd, fd
    return previous


def _set_timer(
    signals: Signals, _: object, which: int, seconds: float, interval_s: float = 0.0
) -> Any:
    if which != signal.ITIMER_REAL:
        raise signals.process.cannot("set a CPU timer")
    return on_loop(partial(signals.set_timer, seconds, interval_s))


def _alarm(signals: Signals, _: object, seconds: int) -> int:
    left_s: float = _set_timer(signals, None, signal.ITIMER_REAL, seconds)[0]
    return math.ceil(round(left_s, 6))


def _pause(signals: Signals, _: object) -> None:
    block_on(signals.process, signals.handled.wait)


def _raise(signals: Signals, _: object, number: int) -> None:
    __tracebackhide__ = True
    if number and current_worker_thread() is None and callable(signals.handler(number)):
        signals.was_signalled = True
        signals.handler(number)(number, inspect.currentframe())
    elif number:
        on_loop(partial(signals.send, number))


def _kill(signals: Signals, kill: Callable[[int, int], None], pid: int, number: int) -> None:
    __tracebackhide__ = True
    if pid in (0, os.getpid()):
        _raise(signals, None, number)
    else:
        kill(pid, number)


def _kill_group(signals: Signals, kill: Callable[..., None], group: int, number: int) -> None:
    __tracebackhide__ = True
    _kill(signals, kill, 0 if group == os.getpgrp() else group, number)


def _kill_thread(signals: Signals, kill: Callable[..., None], ident: int, number: int) -> None:
    __tracebackhide__ = True
    if any(each.ident == ident for each in (threading.main_thread(), *threading.enumerate())):
        _raise(signals, None, number)
    else:
        kill(ident, number)


def _exit(signals: Signals, _: object, status: int) -> None:
    """End the worker instead of pytest."""
    del status
    world: Any = signals.process.simulation.world
    world.kill_client(signals.process.name)
    raise SystemExit  # an async worker cannot be stopped before it waits

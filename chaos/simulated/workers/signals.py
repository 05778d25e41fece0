"""Gives each worker its own signal handlers, and an alarm in virtual time.

Task queues such as RQ install handlers when they start, and enforce job timeouts with `alarm`. As
in Python, a handler runs in the main thread. It interrupts a wait, which then continues unless the
handler raises. Only the worker itself can send signals.
"""

import inspect
import math
import os
import signal
from collections.abc import Awaitable, Callable
from functools import partial
from importlib import import_module
from typing import Any, Final

import outcome
import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import current_worker_thread, on_loop


def simulate_signals(patches: Patches) -> None:
    """Redirect the functions that set handlers and alarms, where the platform has them."""
    builtins = import_module("_signal")
    for name, simulated in (
        ("signal", _set_handler), ("getsignal", _get_handler), ("alarm", _alarm),
        ("setitimer", _set_timer),
    ):  # fmt: skip
        if hasattr(builtins, name):
            patches.redirect_builtin(builtins, name, partial(_in_workers, simulated))
    patches.redirect(os, "kill", partial(_in_workers, _kill))
    patches.redirect(signal, "raise_signal", partial(_in_workers, _raise))


class _Signals:
    """The handlers and the alarm of one process."""

    def __init__(self, process: Process) -> None:
        self.handlers: Final[dict[int, Any]] = {}
        self.pending: Final[list[int]] = []
        self.alarm_s, self.interval_s = math.inf, 0.0
        self.wait = trio.CancelScope()
        self.process: Final = process

    def ask(self, ask: Callable[..., Any], request: Callable[[], Any]) -> Any:
        """Replace `WorkerThread.ask` of the main thread."""
        __tracebackhide__ = True
        results, done, scope = list[Any](), trio.Event(), trio.CancelScope()

        async def finish(awaitable: Awaitable[object]) -> None:
            with scope:
                try:
                    results.append(outcome.Value(await awaitable))
                except Exception as error:  # noqa: BLE001 - raised in the thread
                    results.append(outcome.Error(error))
                done.set()

        def begin() -> None:
            if inspect.isawaitable(value := request()):
                self.process.spawn(partial(finish, value))
            else:
                results.append(outcome.Value(value))

        async def wait() -> None:
            with trio.CancelScope(
                deadline=-math.inf if self.pending else self.alarm_s
            ) as self.wait:
                await done.wait()
            if (now_s := trio.current_time()) >= self.alarm_s:
                self.alarm_s = now_s + (self.interval_s or math.inf)
                self.pending.append(signal.SIGALRM)

        ask(begin)
        while not results:
            ask(wait)
            try:
                self.deliver()
            except BaseException:
                ask(scope.cancel)
                raise
        return results[0].unwrap()

    def deliver(self) -> None:
        """Call the handlers of the pending signals."""
        __tracebackhide__ = True
        while self.pending:
            number = self.pending.pop(0)
            if callable(handler := self.handlers.get(number)):
                handler(number, inspect.currentframe())


def _in_workers(simulated: Any, process: Process, original: Any, *arguments: Any) -> Any:
    __tracebackhide__ = True
    if current_worker_thread() is None:
        return original(*arguments)
    return simulated(process.local(_Signals, partial(_Signals, process)), original, *arguments)


def _set_handler(signals: _Signals, original: Any, number: int, handler: object) -> object:
    thread = current_worker_thread()
    if thread is None or thread is not signals.process.main:
        return original(number, handler)  # raises ValueError
    vars(thread).setdefault("ask", partial(signals.ask, thread.ask))
    previous, signals.handlers[number] = _get_handler(signals, None, number), handler
    return previous


def _get_handler(signals: _Signals, _: object, number: int) -> object:
    default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
    return signals.handlers.get(number, default)


def _set_timer(
    signals: _Signals, _: object, which: int, seconds: float, interval_s: float = 0.0
) -> tuple[float, float]:
    if which != signal.ITIMER_REAL:
        raise signals.process.simulation.refuse(NotPossible("a worker cannot set a CPU timer"))
    now_s = on_loop(trio.current_time)
    before = max(signals.alarm_s - now_s, 0.0) if signals.alarm_s < math.inf else 0.0
    previous = before, signals.interval_s
    signals.alarm_s, signals.interval_s = now_s + (seconds or math.inf), interval_s
    on_loop(signals.wait.cancel)
    return previous


def _alarm(signals: _Signals, _: object, seconds: int) -> int:
    return math.ceil(_set_timer(signals, None, signal.ITIMER_REAL, seconds)[0])


def _raise(signals: _Signals, original: Callable[[int], None], number: int) -> None:
    __tracebackhide__ = True
    _kill(signals, lambda *_: original(number), os.getpid(), number)


def _kill(signals: _Signals, kill: Callable[[int, int], None], pid: int, number: int) -> None:
    __tracebackhide__ = True
    if pid != os.getpid() or number not in signals.handlers:
        kill(pid, number)
        return
    signals.pending.append(number)
    on_loop(signals.wait.cancel)
    if current_worker_thread() is signals.process.main:
        signals.deliver()

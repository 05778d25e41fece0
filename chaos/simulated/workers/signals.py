"""Gives each worker its own signal handlers, and an alarm in virtual time.

Task queues such as RQ install handlers when they start, and enforce job timeouts with `alarm`. As
in Python, a handler runs in the main thread. It interrupts a wait, which then continues unless the
handler raises. Only the worker itself can send signals. Without a handler, a fatal one crashes it.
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

from chaos.simulated.workers.boundary import record
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import answer, current_worker_thread, on_loop, unsimulated

HARMLESS: Final = ("SIGCHLD", "SIGCONT", "SIGINFO", "SIGURG", "SIGWINCH")
"""The signals that a process ignores by default."""
_REAL_HANDLER: Final = "a handler for {} from outside the worker", "Set the handler in the worker"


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


def has_alarm(process: Process) -> bool:
    """Whether an alarm will interrupt the process."""
    return _signals_of(process).alarm_s < math.inf


def _signals_of(process: Process) -> "_Signals":
    return process.local(_Signals, partial(_Signals, process))


class _Signals:
    """The handlers and the alarm of one process."""

    def __init__(self, process: Process) -> None:
        self.handlers: Final[dict[int, Any]] = {}
        self.pending: Final[list[int]] = []
        self.alarm_s, self.interval_s = math.inf, 0.0
        self.wait = trio.CancelScope()
        self.process: Final = process

    def listen(self) -> None:
        """Let signals interrupt the waits of the main thread."""
        thread = self.process.main
        vars(thread).setdefault("ask", partial(self.ask, thread.ask))

    def ask(self, ask: Callable[..., Any], request: Callable[[], Any]) -> Any:
        """Replace `WorkerThread.ask` of the main thread."""
        __tracebackhide__ = True
        results, done, scope = list[Any](), trio.Event(), trio.CancelScope()

        async def finish(awaitable: Awaitable[object]) -> None:
            with scope:
                results.append(await answer(lambda: awaitable))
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
            elif handler is None and _has_real_handler(number):
                record(self.process, _REAL_HANDLER, signal.Signals(number).name)
            elif handler != signal.SIG_IGN and _is_fatal(number):
                world: Any = self.process.simulation.world
                world.kill_client(self.process.name)


def _has_real_handler(number: int) -> bool:
    return unsimulated(signal.getsignal, number) != signal.SIG_DFL


def _is_fatal(number: int) -> bool:
    return number not in (0, *(getattr(signal, name, 0) for name in HARMLESS))


def _in_workers(simulated: Any, process: Process, original: Any, *arguments: Any) -> Any:
    __tracebackhide__ = True
    if current_worker_thread() is None:
        return original(*arguments)
    return simulated(_signals_of(process), original, *arguments)


def _set_handler(signals: _Signals, original: Any, number: int, handler: object) -> object:
    if current_worker_thread() is not signals.process.main:
        return original(number, handler)  # raises ValueError
    signals.listen()
    previous, signals.handlers[number] = _get_handler(signals, None, number), handler
    return previous


def _get_handler(signals: _Signals, _: object, number: int) -> object:
    default = signal.default_int_handler if number == signal.SIGINT else signal.SIG_DFL
    return signals.handlers.get(number, default)


def _set_timer(
    signals: _Signals, _: object, which: int, seconds: float, interval_s: float = 0.0
) -> tuple[float, float]:
    if which != signal.ITIMER_REAL:
        raise signals.process.cannot("set a CPU timer")
    signals.listen()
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
    is_simulated = number in signals.handlers or (
        _is_fatal(number) and not _has_real_handler(number)
    )
    if pid != os.getpid() or not is_simulated:
        kill(pid, number)
        return
    signals.pending.append(number)
    on_loop(signals.wait.cancel)
    if current_worker_thread() is signals.process.main or number not in signals.handlers:
        signals.deliver()

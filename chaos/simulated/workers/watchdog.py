"""Interrupts a worker that stops the whole simulation by spinning or by really blocking.

Invariant: a thread that gets any CPU time is judged by that alone, however slow the machine is.
"""

import ctypes
import sys
import threading
import time
import traceback
from typing import Final, Self

HANG_S: Final = 10.0
"""CPU seconds for which a worker may run without waiting for anything simulated."""
BLOCKED_FACTOR: Final = 3
"""It may block this much longer, since a declared service may be slow."""
PROGRESS_S: Final = 0.001
"""The CPU time in one tick that shows progress. Our own polling takes a tenth of that."""
TICK_S: Final = 0.1


class Hung(BaseException):
    """Raised in a worker that hangs. Its own `except Exception` must not catch this."""


class WorkerHung(AssertionError):
    """The error of a run in which a worker hung; the message has its stack."""

    def __init__(self, name: str, stack: str) -> None:
        super().__init__(
            f"{name} hangs: it has used {HANG_S:g} CPU seconds, or blocked for "
            f"{BLOCKED_FACTOR * HANG_S:g} seconds, without sleeping or using the cache. "
            "Workers and their threads run one at a time, so they cannot wait for each other in a "
            f"busy loop, or on a socket, a pipe or another real resource. Its stack:\n{stack}"
        )


def interrupt(thread: threading.Thread, error: type[BaseException]) -> None:
    """Raise an exception in a thread as soon as it runs Python code."""
    identity = ctypes.c_ulong(thread.ident or 0)
    ctypes.pythonapi.PyThreadState_SetAsyncExc(identity, ctypes.py_object(error))


class Watchdog:
    """Raises `Hung` in the thread that created it if `step` stays the same object for too long."""

    def __init__(self) -> None:
        self.step: object | None = None
        self._watched: Final = threading.current_thread()
        self._stopped: Final = threading.Event()
        self._thread: Final = threading.Thread(target=self._run, name="chaos watchdog", daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()

    def _run(self) -> None:
        """Count ticks instead of reading the wall clock, which also runs while we are stopped."""
        step, cpu_s, used_s, blocked_s = self.step, 0.0, 0.0, 0.0
        while not self._stopped.wait(TICK_S):
            before_s, cpu_s = cpu_s, time.process_time() - time.thread_time()
            if self.step is None or self.step is not step or _is_debugging():
                step, used_s, blocked_s = self.step, 0.0, 0.0
                continue
            used_s += cpu_s - before_s
            blocked_s = blocked_s + TICK_S if cpu_s - before_s < PROGRESS_S else 0.0
            if used_s >= HANG_S or blocked_s >= BLOCKED_FACTOR * HANG_S:
                step = None
                interrupt(self._watched, Hung)


def _is_debugging() -> bool:
    frames = sys._current_frames()  # noqa: SLF001 - documented
    del frames[threading.get_ident()]  # a reference cycle would keep the workers' objects alive
    stacks = map(traceback.walk_stack, frames.values())
    modules = {frame.f_globals.get("__name__") for stack in stacks for frame, _ in stack}
    return not modules.isdisjoint(("bdb", "pydevd"))

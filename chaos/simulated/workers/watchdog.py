"""Interrupts a worker that stops the whole simulation by spinning or by really blocking."""

import ctypes
import sys
import threading
import time
import traceback
from types import FrameType
from typing import Final, Self

HANG_S: Final = 10.0
"""Real seconds for which a worker may run without waiting for anything simulated."""
TICK_S: Final = 0.1


class Hung(BaseException):
    """Raised in a worker that hangs. Its own `except Exception` must not catch this."""


class WorkerHung(AssertionError):
    """The error of a run in which a worker hung; the message has its stack."""

    def __init__(self, name: str, stack: str) -> None:
        super().__init__(
            f"{name} hangs: it has not slept or used the cache for {HANG_S:g} real seconds. "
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
        """Add up CPU time and blocked time, but not the time lost to a busy machine."""
        step, places, cpu_s, waited_s = self.step, list[object](), 0.0, 0.0
        while not self._stopped.wait(TICK_S):
            before, cpu_before_s, cpu_s = places, cpu_s, time.process_time()
            if self.step is None or self.step is not step or _is_debugging():
                step, waited_s = self.step, 0.0
                continue
            places = [(frame.f_code, frame.f_lasti) for frame in _frames()]
            waited_s += TICK_S if places == before else cpu_s - cpu_before_s
            if waited_s >= HANG_S:
                waited_s = 0.0
                interrupt(self._watched, Hung)


def _frames() -> list[FrameType]:
    frames = sys._current_frames()  # noqa: SLF001 - documented
    del frames[threading.get_ident()]  # a reference cycle would keep the workers' objects alive
    return list(frames.values())


def _is_debugging() -> bool:
    stacks = map(traceback.walk_stack, _frames())
    modules = {frame.f_globals.get("__name__") for stack in stacks for frame, _ in stack}
    return not modules.isdisjoint(("bdb", "pydevd"))

"""Redirects clocks, randomness and threads to the simulation for the duration of a run.

A replacement acts only in the simulation's own threads, and calls the original anywhere else. So a
module that is imported during a run can keep a replacement without harm.
"""

import asyncio
import os
import random
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from contextvars import copy_context
from functools import partial, update_wrapper
from types import ModuleType
from typing import Any, Final

import outcome
import trio

from chaos.errors import NotPossible
from chaos.simulated.cluster import WALL_START_MS
from chaos.simulated.workers.points import (
    IN_SLEEP,
    NO_PLACE,
    NOT_THE_USERS,
    is_importing,
    point_here,
)
from chaos.simulated.workers.process import OWNER, Process
from chaos.simulated.workers.threads import WorkerThread, wait_at

NS_PER_S: Final = 10**9
UPTIME_S: Final = 100_000.0
"""The start of the monotonic clock. Programs commonly take 0 for a time long ago."""
KEEP_ORIGINALS: Final = (NOT_THE_USERS | {"_pytest", "freezegun", "time_machine"}) - {"trio"}
"""Packages in which names such as `from time import monotonic` are not replaced."""

_loop_thread: Final = threading.local()


def current_process() -> Process | None:
    """Return the calling worker's or scenario's process; None outside the simulation."""
    thread = threading.current_thread()
    if isinstance(thread, WorkerThread):
        return thread.process
    scenario: Process | None = getattr(_loop_thread, "scenario", None)
    return scenario and (OWNER.get() or scenario)


def is_application() -> bool:
    """Whether the caller is a worker or a simulated thread, rather than a node or the scenario."""
    return isinstance(threading.current_thread(), WorkerThread) or OWNER.get() is not None


class _Redirected:
    """Replaces a function. Like a builtin, it does not bind as a method."""

    def __init__(self, original: Callable[..., Any], simulated: Callable[..., Any]) -> None:
        update_wrapper(self, original)
        self._original, self._simulated = original, simulated

    def __call__(self, /, *args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        if (process := current_process()) is None:
            return self._original(*args, **kwargs)
        return self._simulated(process, self._original, *args, **kwargs)


class Patches(ExitStack):
    """Replacements that are undone on exit."""

    def set(self, owner: object, name: str, value: object) -> None:
        """Replace or add an attribute."""
        if name in vars(owner):
            self.callback(setattr, owner, name, vars(owner)[name])
        else:
            self.callback(delattr, owner, name)
        setattr(owner, name, value)

    def redirect(self, owner: object, name: str, simulated: Callable[..., Any]) -> None:
        """Replace a function, method or property with `simulated(process, original, ...)`."""
        original = getattr(owner, name)
        redirected = _Redirected(getattr(original, "fget", original), simulated)

        def method(*args: Any, **kwargs: Any) -> Any:
            __tracebackhide__ = True
            return redirected(*args, **kwargs)

        if isinstance(original, property):
            self.set(owner, name, property(redirected))
        else:
            self.set(owner, name, method if isinstance(owner, type) else redirected)

    def replace_imported(self, replacements: dict[int, object]) -> None:
        """Replace the objects with these ids wherever a module has imported them by name."""
        for name, module in list(sys.modules.items()):
            if type(module) is ModuleType and name.partition(".")[0] not in KEEP_ORIGINALS:
                for alias, value in list(vars(module).items()):
                    if id(value) in replacements:
                        self.set(module, alias, replacements[id(value)])


def simulate_runtime(patches: Patches, scenario: Process) -> None:
    """Redirect the standard library and trio."""
    patches.set(_loop_thread, "scenario", scenario)
    table: list[tuple[object, str, Callable[..., Any]]] = [
        (time, "time", wall_s),
        (time, "time_ns", lambda process, _: round(wall_s(process) * NS_PER_S)),
        (time, "monotonic", _uptime_s),
        (time, "monotonic_ns", lambda process, _: round(_uptime_s(process) * NS_PER_S)),
        (time, "perf_counter", _perf_counter),
        (time, "sleep", _sleep),
        (os, "urandom", _urandom),
        (random, "_urandom", _urandom),  # for SystemRandom and secrets
        (trio, "sleep", _trio_sleep),
        (trio.to_thread, "run_sync", _run_in_thread),
        (threading.Thread, "start", partial(_refuse, "start threads: use several workers")),
        (trio, "run", partial(_refuse, "call trio.run: make the async function the worker")),
        (asyncio.BaseEventLoop, "run_forever", partial(_refuse, "run asyncio: use real nodes")),
    ]
    replacements = {}
    for owner, name, simulated in table:
        original = getattr(owner, name)
        patches.redirect(owner, name, simulated)
        replacements[id(original)] = getattr(owner, name)
    patches.replace_imported(replacements)


def wall_s(process: Process, _original: object = None) -> float:
    """Return the simulated wall clock, which agrees with those of the nodes."""
    return WALL_START_MS / 1000 + process.simulation.world.now_s()


def _uptime_s(process: Process, _original: object = None) -> float:
    return UPTIME_S + process.simulation.world.now_s()


def _perf_counter(process: Process, original: Callable[[], float]) -> float:
    return _uptime_s(process) if is_application() else original()


def _sleep(process: Process, original: Callable[[float], None], seconds: float) -> None:
    if is_application() and seconds >= 0:
        wait_at(process, point_here(IN_SLEEP), seconds)
    else:
        original(seconds)


def _trio_sleep(process: Process, original: Callable[[float], Any], seconds: float) -> Any:
    if OWNER.get() is not None and (point := point_here(IN_SLEEP)).place != NO_PLACE:
        process.reach(point)
    return original(seconds)


def _urandom(process: Process, original: Callable[[int], bytes], size: int) -> bytes:
    return original(size) if is_importing() else process.entropy(size)


def _refuse(
    what: str, process: Process, original: Callable[..., Any], *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    if is_application():
        raise process.simulation.refuse(NotPossible(f"a simulated worker cannot {what}"))
    return original(*args, **kwargs)


async def _run_in_thread(
    process: Process,
    _original: object,
    function: Callable[..., Any],
    *arguments: Any,
    thread_name: str | None = None,
    abandon_on_cancel: bool = False,
    limiter: trio.CapacityLimiter | None = None,
) -> Any:
    """Simulate `trio.to_thread.run_sync`."""
    thread = WorkerThread(process, partial(function, *arguments), copy_context())
    thread.name = thread_name or thread.name
    slots = limiter or process.local(trio.CapacityLimiter, _default_limiter)
    results, done = [], trio.Event()

    async def serve() -> None:
        results.append(await outcome.acapture(thread.serve))
        slots.release_on_behalf_of(thread)
        done.set()

    await slots.acquire_on_behalf_of(thread)
    process.spawn(serve)
    with trio.CancelScope(shield=not abandon_on_cancel):
        await done.wait()
    return results[0].unwrap()


def _default_limiter() -> trio.CapacityLimiter:
    return trio.CapacityLimiter(trio.to_thread.current_default_thread_limiter().total_tokens)

"""Redirects randomness and threads to the simulation for the duration of a run.

A replacement acts only in the simulation's own threads, and calls the original anywhere else. So a
module that is imported during a run can keep a replacement without harm.
"""

import os
import sys
import threading
from collections.abc import Callable
from contextvars import copy_context
from functools import partial, update_wrapper
from types import BuiltinFunctionType, FrameType, ModuleType
from typing import Any, Final

import outcome
import trio

from chaos.simulated.workers.in_place import replace_builtin
from chaos.simulated.workers.points import (
    IN_SLEEP,
    NO_PLACE,
    NOT_THE_USERS,
    is_importing,
    point_here,
)
from chaos.simulated.workers.process import OWNER, Process
from chaos.simulated.workers.swaps import Swaps
from chaos.simulated.workers.threads import WorkerThread, current_worker_thread

KEEP_ORIGINALS: Final = NOT_THE_USERS - {"trio"}
"""Packages in which names such as `from trio import sleep` are not replaced."""

_loop_thread: Final = threading.local()


def current_process() -> Process | None:
    """Return the calling worker's or scenario's process; None outside the simulation."""
    if (thread := current_worker_thread()) is not None:
        return thread.process
    scenario: Process | None = getattr(_loop_thread, "scenario", None)
    return scenario and (OWNER.get() or scenario)


def current_worker() -> Process | None:
    """Like `current_process`, but None in the scenario too."""
    process = current_process()
    return process if process and process.environment else None


def is_application() -> bool:
    """Whether the caller is a worker or a simulated thread, rather than a node or the scenario."""
    return current_worker_thread() is not None or OWNER.get() is not None


def caller_frame() -> FrameType:
    """In a replacement, return the frame that has called the redirected function."""
    frame = sys._getframe(2)  # noqa: SLF001 - documented
    while frame.f_globals is globals() and frame.f_back is not None:
        frame = frame.f_back
    return frame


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


class Patches(Swaps):
    """Replacements that are undone on exit."""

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
            binds = isinstance(owner, type) and hasattr(original, "__get__")
            self.set(owner, name, method if binds else redirected)

    def redirect_builtin(self, owner: object, name: str, simulated: Callable[..., Any]) -> None:
        """Like `redirect` for a C function, including the references that were stored earlier."""
        function = getattr(owner, name)
        if type(function) is BuiltinFunctionType:
            self.depend_on(owner, name)
            replace_builtin(self, function, partial(_Redirected, simulated=simulated))
        else:  # a mock
            self.redirect(owner, name, simulated)

    def replace_imported(self, replacements: dict[int, object]) -> None:
        """Replace the objects with these ids wherever a module has imported them by name."""
        for name, module in list(sys.modules.items()):
            if type(module) is ModuleType and name.partition(".")[0] not in KEEP_ORIGINALS:
                if replacements.keys().isdisjoint(map(id, list(vars(module).values()))):
                    continue  # much faster than the loop, and true of nearly all modules
                for alias, value in list(vars(module).items()):
                    if id(value) in replacements:
                        self.set(module, alias, replacements[id(value)])


def enter_simulation(patches: Patches, scenario: Process) -> None:
    """Make the replacements act in the calling thread, which runs the event loop."""
    patches.set(_loop_thread, "scenario", scenario)


def simulate_runtime(patches: Patches) -> None:
    """Redirect the standard library and trio."""
    patches.redirect_builtin(os, "urandom", _urandom)
    table: list[tuple[object, str, Callable[..., Any]]] = [
        (trio, "sleep", _trio_sleep),
        (trio.to_thread, "run_sync", _run_in_thread),
        (trio.from_thread, "run", _run_on_loop),
        (trio.from_thread, "run_sync", _call_on_loop),
        (trio.from_thread, "check_cancelled", _check_cancelled),
        (trio, "run", partial(_refuse, "call trio.run: make the async function the worker")),
    ]
    replacements = {}
    for owner, name, simulated in table:
        original = getattr(owner, name)
        patches.redirect(owner, name, simulated)
        replacements[id(original)] = getattr(owner, name)
    patches.replace_imported(replacements)


def _trio_sleep(process: Process, original: Callable[[float], Any], seconds: float) -> Any:
    if OWNER.get() is None:
        return original(seconds)
    if (point := point_here(IN_SLEEP)).place != NO_PLACE:
        process.reach(point)
    lead_s = process.simulation.seen_s() - process.simulation.world.now_s()
    return original(seconds + lead_s if seconds > 0 else seconds)


def _urandom(process: Process, original: Callable[[int], bytes], size: int) -> bytes:
    return original(size) if is_importing() else process.entropy(size)


def _refuse(
    what: str, process: Process, original: Callable[..., Any], *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    if is_application():
        raise process.cannot(what)
    return original(*args, **kwargs)


class _TrioThread(WorkerThread):
    """A thread of `trio.to_thread.run_sync`.

    Attributes:
        cancelled: what the task that waits for this thread has been cancelled with.
        call: the scope of the thread's latest `trio.from_thread.run`.
    """

    cancelled: trio.Cancelled | None = None
    call: trio.CancelScope | None = None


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
    thread = _TrioThread(process, partial(function, *arguments), copy_context())
    thread.name = thread_name or thread.name
    slots = limiter or process.local(trio.CapacityLimiter, _default_limiter)
    results, done = [], trio.Event()

    async def serve() -> None:
        results.append(await outcome.acapture(thread.serve))
        slots.release_on_behalf_of(thread)
        done.set()

    await slots.acquire_on_behalf_of(thread)
    process.spawn(serve)
    try:
        await done.wait()
    except trio.Cancelled as cancelled:
        thread.cancelled = cancelled
        if thread.call is not None:
            thread.call.cancel()
        if abandon_on_cancel:
            raise
        with trio.CancelScope(shield=True):
            await done.wait()
    return results[0].unwrap()


def _run_on_loop(
    _: Process, original: Callable[..., Any], function: Any, *arguments: Any, **options: Any
) -> Any:
    """Simulate `trio.from_thread.run`, which is cancelled with the task that waits."""
    thread = current_worker_thread()
    if not isinstance(thread, _TrioThread):
        return original(function, *arguments, **options)

    async def run() -> "outcome.Outcome[Any]":
        with trio.CancelScope() as thread.call:
            if thread.cancelled is not None:
                thread.call.cancel()
            return outcome.Value(await function(*arguments))
        assert thread.cancelled is not None, "only the waiting task cancels the call"
        return outcome.Error(thread.cancelled)

    return thread.ask(run).unwrap()


def _call_on_loop(
    _: Process, original: Callable[..., Any], function: Any, *arguments: Any, **options: Any
) -> Any:
    """Simulate `trio.from_thread.run_sync`."""
    thread = current_worker_thread()
    if not isinstance(thread, _TrioThread):
        return original(function, *arguments, **options)
    return thread.ask(partial(outcome.capture, function, *arguments)).unwrap()


def _check_cancelled(_: Process, original: Callable[[], None]) -> None:
    thread = current_worker_thread()
    if not isinstance(thread, _TrioThread):
        original()
    elif thread.cancelled is not None:
        raise thread.cancelled


def _default_limiter() -> trio.CapacityLimiter:
    return trio.CapacityLimiter(trio.to_thread.current_default_thread_limiter().total_tokens)

"""Ends a worker as Python ends a process.

Invariant: the cleanup code of a simulated process runs in the simulation, or never.

When a worker exits, its `atexit` handlers and finalizers run in its main thread. A kill drops them.
Objects that outlive the run, such as those in globals, lose their `__del__` and their pending
`finally` blocks, which would otherwise run when the application's clients are real again.
"""

import atexit
import ctypes
import gc
import logging
import sys
import traceback
import weakref
from collections.abc import Callable
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from itertools import compress
from multiprocessing import util
from types import AsyncGeneratorType, CoroutineType, FrameType, FunctionType, GeneratorType
from typing import Any, Final

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import declarations
from chaos.simulated.workers.patches import Patches, caller_frame
from chaos.simulated.workers.points import NOT_THE_USERS, is_importing, is_users
from chaos.simulated.workers.process import Process, Simulation, is_failed_check
from chaos.simulated.workers.threads import is_unwinding

_FRAMES: Final = {
    GeneratorType: "gi_frame",
    CoroutineType: "cr_frame",
    AsyncGeneratorType: "ag_frame",
}
_OF_THE_INTERPRETER: Final = (vars(util)["_exit_function"], logging.shutdown)
"""These would clean up for pytest too. Libraries such as billiard register them again."""
_FINALIZED: Final = 1
"""A flag in the last word of CPython's `PyGC_Head`, which precedes the object."""


class ExitHandlers:
    """What a process has registered, oldest first."""

    def __init__(self, process: Process) -> None:
        self.functions: Final[list[partial[Any]]] = []
        self.weak: Final[list[Any]] = []
        self.prioritized: Final[list[tuple[int, util.Finalize]]] = []
        process.at_exit.callback(self.functions.clear)

    def __bool__(self) -> bool:
        return bool(self.functions or self.weak or self.prioritized)

    def run(self) -> None:
        """Call them in Python's order. Like Python, print their errors, except failed checks."""
        __tracebackhide__ = True
        self.prioritized.sort(key=lambda each: each[0])
        finalizers: list[Any] = [each for _, each in self.prioritized]
        finalizers += [each for each in self.weak if each.atexit]
        for handler in reversed(finalizers + self.functions):
            try:
                handler()
            except (Exception, SystemExit) as error:
                if is_failed_check(error):
                    raise
                traceback.print_exc()


def exit_handlers(process: Process) -> ExitHandlers:
    """Return the exit handlers of a process."""
    return process.local(ExitHandlers, partial(ExitHandlers, process))


def simulate_exits(patches: Patches) -> None:
    """Keep the application's exit handlers and finalizers by process."""
    patches.redirect_builtin(atexit, "register", _register)
    patches.redirect_builtin(atexit, "unregister", _unregister)
    patches.redirect(weakref.finalize, "__init__", _create_weak)
    patches.redirect(util.Finalize, "__init__", _create_prioritized)
    patches.redirect(sys, "unraisablehook", _report_unraisable)


def _report_unraisable(_: Process, report: Callable[[Any], None], unraisable: Any) -> None:
    if not is_unwinding():  # otherwise a killed worker's `__del__` has failed, as it must
        report(unraisable)


def _register(process: Process, register: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
    if not is_users(caller_frame()):
        return register(function, *args, **kwargs)
    # An import happens only in the first of several runs.
    if not is_importing() and function not in _OF_THE_INTERPRETER:
        exit_handlers(process).functions.append(partial(partial(_call, function), *args, **kwargs))
    return function


def _call(function: Callable[..., object], /, *args: Any, **kwargs: Any) -> None:
    __tracebackhide__ = True
    function(*args, **kwargs)


def _unregister(process: Process, unregister: Any, function: Any) -> None:
    functions = exit_handlers(process).functions
    functions[:] = [each for each in functions if each.args[0] != function]
    if process.environment is None:
        unregister(function)


def _create_weak(process: Process, create: Any, new: Any, /, *args: Any, **kwargs: Any) -> None:
    create(new, *args, **kwargs)
    if is_users(caller_frame()):
        _drop_at_exit(process, new.detach)
        if not is_importing():
            exit_handlers(process).weak.append(new)


def _create_prioritized(process: Process, create: Any, new: Any, *args: Any, **kwargs: Any) -> None:
    create(new, *args, **kwargs)
    if is_users(caller_frame()):
        priority = vars(new)["_key"][0]
        _drop_at_exit(process, new.cancel)
        if priority is not None and not is_importing():
            exit_handlers(process).prioritized.append((priority, new))


def _drop_at_exit(process: Process, drop: Callable[[], object]) -> None:
    if process.is_alive:
        process.at_exit.callback(drop)
    else:  # it is being unwound
        drop()


class Leftovers:
    """Finds the objects with cleanup code that a run creates, and disarms those that outlive it.

    New objects are in the garbage collector's youngest generation until its next pass.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._simulation: Final = simulation
        self._older: Final = {id(each): each for each in _with_cleanup(gc.get_objects(0))}
        self._new: Final = set[int]()
        gc.callbacks.append(self._note)
        simulation.after_run.callback(self._disarm)

    def _note(self, phase: str, _: object = None) -> None:
        if phase == "start":
            self._new.update(map(id, _with_cleanup(gc.get_objects(0))))

    def _disarm(self) -> None:
        with Patches() as patches:
            patches.callback(gc.callbacks.remove, self._note)
            patches.set(sys, "unraisablehook", lambda _: None)  # the requests of ended workers fail
            if any(declarations(self._simulation)):  # let garbage close its real connections
                gc.collect()
            is_young = not self._new
            if not is_young:
                self._note("start")
            for each in _with_cleanup(gc.get_objects(0 if is_young else None)):
                if id(each) not in self._older and (is_young or id(each) in self._new):
                    if _is_unstarted(each):
                        self._simulation.on_unstarted(each)
                    _mark_finalized(each)
            self._older.clear()


def _with_cleanup(objects: list[Any]) -> list[Any]:
    """Return the application's objects that have a `__del__`, and its unfinished generators."""
    types = list(map(type, objects))
    kinds = {*filter(_has_del, set(types)), *_FRAMES}
    found = compress(objects, map(kinds.__contains__, types))
    return [each for each in found if type(each) not in _FRAMES or _is_suspended(each)]


def _has_del(kind: type) -> bool:
    method = getattr(kind, "__del__", None)
    is_python = isinstance(method, FunctionType)
    return is_python and str(method.__module__).partition(".")[0] not in NOT_THE_USERS


def _is_suspended(generator: object) -> bool:
    frame: FrameType | None = getattr(generator, _FRAMES[type(generator)])
    return frame is not None and (is_users(frame) or _is_unstarted(generator))


def _is_unstarted(value: object) -> bool:
    return type(value) is CoroutineType and getcoroutinestate(value) == CORO_CREATED


def _mark_finalized(target: object) -> None:
    """Make CPython skip an object's finalizer. Unlike leaking the object, this frees its memory."""
    _gc_flags(target).value |= _FINALIZED
    if not gc.is_finalized(target):
        raise NotPossible("the simulator relies on the layout of PyGC_Head, which has changed")


def _gc_flags(target: object) -> ctypes.c_size_t:
    return ctypes.c_size_t.from_address(id(target) - ctypes.sizeof(ctypes.c_size_t))

"""Runs the threads that workers start.

An application's `Thread` really starts, so its name, ident and thread locals are its own, but it
takes turns like any `WorkerThread`. As after a fork, a worker sees no threads of other workers.
"""

import itertools
import math
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import trio

from chaos.simulated.workers.boundary import THREADS, is_declared, record_real_thread
from chaos.simulated.workers.exits import exit_handlers
from chaos.simulated.workers.green_threads import detect_green_threads
from chaos.simulated.workers.locks import release_all, simulate_locks
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import is_importing
from chaos.simulated.workers.pools import Pools
from chaos.simulated.workers.process import Process, is_failed_check
from chaos.simulated.workers.threads import (
    RunOver,
    WorkerThread,
    current_worker_thread,
    is_unwinding,
    on_loop,
    unsimulated,
)
from chaos.simulated.workers.waits import wait_until, wake

THREADS_MAX: Final = 1000
"""The limit for the living threads of one worker."""
_MULTIPROCESSING: Final = "use multiprocessing: use several workers, or a ThreadPoolExecutor"
_NUMBER: Final = "_chaos_number"

_started: Final[dict[int, WorkerThread]] = {}
"""The application's threads that have not ended, by the id of their `real`."""


def simulate_threading(patches: Patches) -> None:
    """Redirect threads and their locks."""
    detect_green_threads(patches)
    patches.callback(release_all)
    patches.callback(_started.clear)
    patches.reuse(_redirect_threads)


def _redirect_threads(patches: Patches) -> None:
    simulate_locks(patches)
    table: list[tuple[object, str, Callable[..., Any]]] = [
        (threading.Thread, "start", _start),
        (threading.Thread, "join", _join),
        (threading.Thread, "is_alive", _is_alive),
        (threading, "enumerate", _enumerate),
        (threading, "main_thread", _main_thread),
        (threading, "active_count", lambda *_: len(threading.enumerate())),
        (threading, "excepthook", _excepthook),
        (threading, "_counter", partial(_count, "threads", 1)),
        (ProcessPoolExecutor, "submit", _submit_to_processes),
        (ThreadPoolExecutor, "_counter", partial(_count, "pools", 0)),
    ]
    for owner, name, simulated in table:
        patches.redirect(owner, name, simulated)
    for kind in (threading.Thread, Future):  # sets of them must have the same order in a replay
        patches.redirect(kind, "__init__", _number)
        patches.set(kind, "__hash__", lambda each: vars(each).get(_NUMBER, object.__hash__(each)))


def shut_down(process: Process) -> None:
    """Do what Python does at exit: wait for pools and non-daemon threads, and run exit handlers."""
    __tracebackhide__ = True
    process.main.has_ended = True
    wake(process.main)  # a thread may be joining it
    process.local(Pools, Pools).shut_down()
    while threads := threads_to_join(process):
        _wait_for(process, threads[0], math.inf)
    exit_handlers(process).run()


def threads_to_join(process: Process) -> list[WorkerThread]:
    """Return the threads for which a process waits before it exits."""
    pooled = process.local(Pools, Pools).threads()
    own = [each for each in process.threads if each.real is not each]
    return [each for each in own if not each.real.daemon or each.real in pooled]


def _main_thread(process: Process, real: Callable[[], threading.Thread]) -> Any:
    """Return the worker's first thread. An async worker runs in the real main thread."""
    return process.main if process.main in process.threads else real()


def _count(what: str, first: int, process: Process, count: Callable[[], int]) -> int:
    if process.environment is None:
        return count()
    return next(process.local((_count, what), partial(itertools.count, first)))


def _number(process: Process, create: Any, new: object, /, *args: Any, **kwargs: Any) -> None:
    if process.environment is not None:
        vars(new).setdefault(_NUMBER, _count("hashes", 1, process, int))
    create(new, *args, **kwargs)


def _start(process: Process, start: Callable[..., None], real: threading.Thread) -> None:
    __tracebackhide__ = True
    if process.environment is None:  # the scenario or a node
        return start(real)
    if real.ident is not None:
        raise RuntimeError("threads can only be started once")
    if is_unwinding():
        raise RunOver
    if why := _why_not(process, real):
        raise process.cannot(why)
    thread = WorkerThread(process, partial(_run, process, real, real.run), None)
    _started[id(real)], thread.real = thread, real
    thread.launch(start)
    on_loop(partial(process.spawn, partial(_serve, thread)))
    if current_worker_thread() is not None:
        on_loop(trio.lowlevel.checkpoint)  # the seed decides which of the two continues first
    return None


def _submit_to_processes(
    process: Process, submit: Any, pool: Any, /, *args: Any, **kwargs: Any
) -> Any:
    """Refuse the job, since no guard reaches another process. A running pool can be declared."""
    __tracebackhide__ = True
    is_accepted = vars(pool)["_processes"] and is_declared(process, THREADS)
    if process.environment is not None and not is_accepted:
        raise process.cannot(_MULTIPROCESSING)
    return submit(pool, *args, **kwargs)


def _why_not(process: Process, thread: threading.Thread) -> str:
    if str(getattr(vars(thread).get("_target"), "__module__", "")).startswith("multiprocessing."):
        return _MULTIPROCESSING
    if is_importing():
        return "start a thread while it imports a module, which only the first seed would do"
    if len(process.threads) >= THREADS_MAX:
        return f"have more than {THREADS_MAX:,} threads"
    return ""


def _run(process: Process, real: threading.Thread, run: Callable[[], None]) -> None:
    """Fail the run after an uncaught exception, unless a hook set during the run handles it."""
    __tracebackhide__ = True
    try:
        run()
    except BaseException as error:
        if isinstance(error, SystemExit) or is_unwinding():
            return
        threading.excepthook(threading.ExceptHookArgs([*sys.exc_info(), real]))
        is_check = is_failed_check(error) or not isinstance(error, Exception)
        if is_check or real in process.local(_excepthook, list[object]):
            raise


def _excepthook(process: Process, hook: Callable[[Any], object], arguments: Any) -> None:
    """Stand in for the hook from before the run, and note which threads have reached it."""
    if current_worker_thread() is None:
        hook(arguments)
    else:
        process.local(_excepthook, list[object]).append(arguments.thread)


async def _serve(thread: WorkerThread) -> None:
    __tracebackhide__ = True
    try:
        await thread.serve()
    except BaseException as error:
        await trio.lowlevel.checkpoint_if_cancelled()  # errors while unwinding do not count
        if thread.process.restarts_after(error):
            return
        error.add_note(f"raised in {thread.describe()}")
        raise
    del _started[id(thread.real)]
    wake(thread)


def _is_alive(process: Process, is_alive: Callable[..., bool], real: threading.Thread) -> bool:
    if (thread := real if isinstance(real, WorkerThread) else _started.get(id(real))) is None:
        return unsimulated(is_alive, real)
    is_visible = thread.process is process or process.environment is None
    return is_visible and thread.process.is_alive and not thread.has_ended


def _join(process: Process, join: Any, real: threading.Thread, timeout: Any = None) -> None:
    __tracebackhide__ = True
    thread = real if isinstance(real, WorkerThread) else _started.get(id(real))
    if thread is None or real is threading.current_thread():
        if thread is None and real.is_alive():
            record_real_thread(process)
        unsimulated(join, real, timeout)
    elif real.is_alive():
        _wait_for(process, thread, math.inf if timeout is None else max(timeout, 0))


def _wait_for(process: Process, thread: WorkerThread, timeout_s: float) -> None:
    __tracebackhide__ = True
    wait_until(process, thread, lambda: thread.has_ended, timeout_s, lambda: thread)


def _enumerate(process: Process, list_all: Callable[[], list[Any]]) -> list[threading.Thread]:
    if process.environment is None:
        return list_all()
    return [each.real for each in process.threads if each.real is not each or each is process.main]

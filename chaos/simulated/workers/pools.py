"""Gives each worker an empty copy of a `ThreadPoolExecutor`, whose threads are then simulated.

The original is never used, so it still works for other workers, in later seeds and after the test.
"""

import copy
import logging
import queue
import threading
import traceback
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures import thread as standard_pools
from functools import partial
from typing import Any, Final

from chaos.simulated.workers.boundary import record_real_thread
from chaos.simulated.workers.escapes import ESCAPES_KEPT, NEVER_RETRIEVED, Escape
from chaos.simulated.workers.origins import called_from_here
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import point_in
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import (
    RunOver,
    current_worker_thread,
    is_unwinding,
    unsimulated,
)


class Pools:
    """The copies of one process. They outlive garbage collection, whose timing could vary."""

    def __init__(self) -> None:
        self._copies: Final[dict[int, tuple[ThreadPoolExecutor, ThreadPoolExecutor]]] = {}
        self._is_exiting = False

    def copy_of(self, pool: ThreadPoolExecutor) -> ThreadPoolExecutor:
        """Return this process's copy. A copy is its own copy."""
        if id(pool) not in self._copies:
            own = copy.copy(pool)
            fields = vars(own)
            fields.update(_work_queue=queue.SimpleQueue(), _threads=set())
            fields.update(_idle_semaphore=threading.Semaphore(0))
            fields["_shutdown"] |= self._is_exiting
            self._copies[id(pool)] = self._copies[id(own)] = pool, own
        return self._copies[id(pool)][1]

    def threads(self) -> set[threading.Thread]:
        """Return the threads that the copies have started."""
        return {each for _, own in self._copies.values() for each in vars(own)["_threads"]}

    def shut_down(self) -> None:
        """Let the threads end after the remaining work, and accept no more."""
        self._is_exiting = True
        for _, own in [*self._copies.values()]:
            ThreadPoolExecutor.shutdown(own, wait=False)


def simulate_pools(patches: Patches) -> None:
    """Redirect the pools, and warn of the exceptions that no code takes from their futures."""
    unread: dict[Future[Any], Process] = {}
    patches.callback(_report_unread, unread)
    patches.redirect(ThreadPoolExecutor, "submit", partial(_submit, unread))
    patches.redirect(ThreadPoolExecutor, "shutdown", _use)
    patches.redirect(Future, "set_exception", _set_exception)
    for name in ("result", "exception"):
        patches.redirect(Future, name, partial(_read, unread))
    patches.redirect(Future, "cancel", partial(_cancel, unread))
    logger = logging.getLogger("concurrent.futures")
    logger.addFilter(_is_not_unwinding)
    patches.callback(logger.removeFilter, _is_not_unwinding)


def _use(process: Process, use: Any, pool: Any, /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return use(pool, *args, **kwargs)
    if current_worker_thread() is None and vars(pool)["_threads"]:
        record_real_thread(process)  # trio code may block on the result, which needs real threads
        return unsimulated(partial(use, pool, *args, **kwargs))
    return use(process.local(Pools, Pools).copy_of(pool), *args, **kwargs)


def _submit(
    unread: Any, process: Process, submit: Any, pool: Any, job: Any, /, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return submit(pool, job, *args, **kwargs)
    future = _use(process, submit, pool, called_from_here(job), *args, **kwargs)
    unread[future] = process
    for each in process.threads:  # Python joins these at exit, and one may ignore `RunOver`
        vars(standard_pools)["_threads_queues"].pop(each.real, None)
    return future


def _set_exception(_: Process, set_exception: Any, future: Any, exception: Any) -> None:
    """End a pool's thread that has caught `RunOver`, or it would run a killed worker's next job."""
    if is_unwinding():
        raise RunOver
    set_exception(future, exception)


def _read(unread: Any, _: Process, read: Any, future: Any, /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    try:
        return read(future, *args, **kwargs)
    finally:
        if future.done():
            unread.pop(future, None)


def _cancel(unread: Any, _: Process, cancel: Any, future: Any) -> Any:
    """Expect no read even if the job is running, as when `map` cancels the rest after an error."""
    unread.pop(future, None)
    return cancel(future)


def _report_unread(unread: dict[Future[Any], Process]) -> None:
    for future, process in [*unread.items()]:
        error = future.exception() if future.done() and not future.cancelled() else None
        world: Any = process.simulation.world
        was_restarted = world.supervisor.workers[process.name].process is not process
        if error is None or was_restarted:
            continue
        point = point_in("", reversed(list(traceback.walk_tb(error.__traceback__))))
        what = f"a pool job's {type(error).__name__}"
        remedy = "Call the future's `result`, iterate over `map`, or catch the error in the job."
        escape = Escape(what, point.place, point.source, remedy, NEVER_RETRIEVED)
        if escape not in (escapes := process.simulation.escapes) and len(escapes) < ESCAPES_KEPT:
            escapes.append(escape)


def _is_not_unwinding(_record: logging.LogRecord) -> bool:
    """Keep a pool's thread from logging `RunOver` as a critical error."""
    return not is_unwinding()

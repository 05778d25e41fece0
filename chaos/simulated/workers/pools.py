"""Gives each worker an empty copy of a `ThreadPoolExecutor`, whose threads are then simulated.

The original is never used, so it still works for other workers, in later seeds and after the test.
"""

import copy
import logging
import queue
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures import thread as standard_pools
from functools import partial
from typing import Any, Final

from chaos.simulated.workers.boundary import record_real_thread
from chaos.simulated.workers.origins import called_from_here
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.process import Process, Simulation
from chaos.simulated.workers.threads import (
    RunOver,
    current_worker_thread,
    is_unwinding,
    unsimulated,
)

READ_IT: Final = "Call the future's `result`, iterate over `map`, or catch the error in the job."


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


def simulate_pools(patches: Patches, simulation: Simulation) -> None:
    """Redirect the pools, and warn of the exceptions that no code takes from their futures."""
    patches.callback(_report_unread, simulation)
    patches.reuse(_redirect_pools)
    logger = logging.getLogger("concurrent.futures")
    logger.addFilter(_is_not_unwinding)
    patches.callback(logger.removeFilter, _is_not_unwinding)


def _redirect_pools(patches: Patches) -> None:
    patches.redirect(ThreadPoolExecutor, "submit", _submit)
    patches.redirect(ThreadPoolExecutor, "shutdown", _use)
    patches.redirect(Future, "set_exception", _set_exception)
    for name in ("result", "exception", "_get_snapshot"):  # asyncio uses the last
        patches.redirect(Future, name, _read)
    patches.redirect(Future, "cancel", _cancel)
    patches.redirect(Future, "add_done_callback", _add_callback)


def _use(process: Process, use: Any, pool: Any, /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return use(pool, *args, **kwargs)
    if current_worker_thread() is None and vars(pool)["_threads"]:
        record_real_thread(process)  # trio code may block on the result, which needs real threads
        return unsimulated(partial(use, pool, *args, **kwargs))
    return use(process.local(Pools, Pools).copy_of(pool), *args, **kwargs)


def _submit(
    process: Process, submit: Any, pool: Any, job: Any, /, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return submit(pool, job, *args, **kwargs)
    future = _use(process, submit, pool, called_from_here(job), *args, **kwargs)
    process.simulation.unread[future] = process, "a pool job"
    for each in process.threads:  # Python joins these at exit, and one may ignore `RunOver`
        vars(standard_pools)["_threads_queues"].pop(each.real, None)
    return future


def _set_exception(_: Process, set_exception: Any, future: Any, exception: Any) -> None:
    """End a pool's thread that has caught `RunOver`, or it would run a killed worker's next job."""
    if is_unwinding():
        raise RunOver
    set_exception(future, exception)


def _read(process: Process, read: Any, future: Any, /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    try:
        return read(future, *args, **kwargs)
    finally:
        if future.done():
            process.simulation.unread.pop(future, None)


def _cancel(process: Process, cancel: Any, future: Any) -> Any:
    """Expect no read even if the job is running, as when `map` cancels the rest after an error."""
    process.simulation.unread.pop(future, None)
    return cancel(future)


def _add_callback(process: Process, add: Any, future: Any, fn: Any) -> None:
    """Warn of an exception in a callback, which the future only logs."""

    def call(done: object) -> None:
        try:
            fn(done)
        except Exception as error:
            if process.is_alive:
                process.simulation.warn_unretrieved("a future callback", error, "Handle it there.")
            raise

    add(future, fn if process.environment is None else call)


def _report_unread(simulation: Simulation) -> None:
    world: Any = simulation.world
    for future, (process, owner) in [*simulation.unread.items()]:
        error = future.exception() if future.done() and not future.cancelled() else None
        was_restarted = world.supervisor.workers[process.name].process is not process
        if error is not None and not was_restarted:
            simulation.warn_unretrieved(owner, error, READ_IT)


def _is_not_unwinding(_record: logging.LogRecord) -> bool:
    """Keep a pool's thread from logging `RunOver` as a critical error."""
    return not is_unwinding()

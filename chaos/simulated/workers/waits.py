"""Lets a worker's thread wait for a lock, a queue or another thread, and detects deadlocks.

Invariant: a wait is registered before each attempt, so no `wake` is lost, even from a real thread.

`wake` only makes the waiting threads try again, in an order that the seed decides. It never passes
control, because finalizers release locks and fill queues at any moment.
"""

import math
import sys
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from actors.testing import Deadlock
from chaos.simulated.workers.boundary import THREADS, is_declared, record_real_thread
from chaos.simulated.workers.patches import current_process
from chaos.simulated.workers.points import IN_SLEEP, NO_PLACE, is_importing, is_users, point_here
from chaos.simulated.workers.process import OWNER, Process
from chaos.simulated.workers.signals import signals_of
from chaos.simulated.workers.threads import (
    STEP_S,
    WorkerThread,
    block_on,
    current_worker_thread,
    unsimulated,
    visit,
)
from chaos.simulated.workers.watchdog import Watchdog

DEADLOCK_S: Final = 5.0
"""Virtual seconds between two checks for a deadlock. Two in a row must see it."""
REAL_WAIT_S: Final = 5.0
"""Real seconds for which a thread outside the simulation is awaited."""
_OURS: Final = ("actors.", "chaos.", "cluster.", "execnet.")
"""Modules whose threads never end a worker's wait."""


@attrs.define(eq=False)
class _Wait:
    """One call of `wait_until`, at a depth of the thread's signal handlers."""

    resource: object
    holder: Callable[[], WorkerThread | None]
    end_s: float
    depth: int
    woken: trio.Event = attrs.field(factory=trio.Event)
    token: trio.lowlevel.TrioToken | None = None
    is_woken: bool = False
    has_real_waker: bool = False

    async def park(self, process: Process) -> None:
        self.token = trio.lowlevel.current_trio_token()
        if self.end_s == math.inf:
            process.local(Deadlock, partial(process.spawn, partial(_detect_deadlocks, process)))
        if not self.is_woken:
            with trio.move_on_at(self.end_s):
                await self.woken.wait()


_waits: Final[dict[WorkerThread, _Wait]] = {}


def wait_until(
    process: Process,
    resource: object,
    attempt: Callable[[], bool],
    timeout_s: float,
    holder: Callable[[], WorkerThread | None] = lambda: None,
) -> bool:
    """Repeat an attempt after each `wake(resource)`, and return whether it succeeded in time.

    `holder` returns the thread that must act to end the wait, if that is known.
    """
    __tracebackhide__ = True
    thread = current_worker_thread()
    if timeout_s and _has_competitor(process, resource) and can_wait():
        block_on(process, trio.lowlevel.checkpoint)  # or a loop around a lock would starve it
    if (has_succeeded := attempt()) or not timeout_s:
        return has_succeeded
    if _needs_real_time(process):
        record_real_thread(process)
        has_succeeded = _really_wait(attempt, timeout_s)
        if has_succeeded or (timeout_s <= REAL_WAIT_S and not can_wait()):
            return has_succeeded
    if thread is None:
        block_on(process, trio.lowlevel.checkpoint)  # raises
    assert thread is not None, "only threads can block"
    now_s = process.simulation.world.now_s
    end_s, interrupted = process.simulation.seen_s() + max(timeout_s, STEP_S), _waits.get(thread)
    wait = _waits[thread] = _Wait(resource, holder, end_s, len(thread.levels))
    try:
        if timeout_s < math.inf and (point := point_here(IN_SLEEP)).place != NO_PLACE:
            visit(process, point)
        while not (has_succeeded := attempt()) and now_s() < wait.end_s:
            block_on(process, partial(wait.park, process))
            wait.woken, wait.is_woken = trio.Event(), False
    finally:
        _waits.pop(thread, None)
        if interrupted is not None:  # by the caller, a signal handler
            _waits[thread] = interrupted
            wake(interrupted.resource)
    if wait.has_real_waker:
        record_real_thread(process)
    return has_succeeded


def wake(resource: object) -> None:
    """Make the threads that wait for something try again. Any thread may call this."""
    for wait in [each for each in _waits.copy().values() if each.resource is resource]:
        wait.is_woken = True
        if (thread := current_worker_thread()) is not None:
            thread.deferred.append(wait.woken.set)
        elif current_process() is not None:
            wait.woken.set()
        else:
            wait.has_real_waker = True
            if wait.token is not None:
                with suppress(trio.RunFinishedError):
                    wait.token.run_sync_soon(wait.woken.set)


def can_wait() -> bool:
    """Whether the caller can wait in virtual time."""
    return current_worker_thread() is not None and not is_importing()


def _has_competitor(process: Process, resource: object) -> bool:
    waits = map(_waits.get, process.threads)
    return any(each and each.resource is resource and each.is_woken for each in waits)


def _needs_real_time(process: Process) -> bool:
    """Whether a real thread is the likeliest to end a wait, which virtual time would cut short."""
    caller = current_worker_thread()
    if not can_wait():
        return all(each is caller for each in process.threads)
    is_alone = process.is_alive and all(each.real is each for each in process.threads)
    return is_alone and is_declared(process, THREADS) and _has_real_threads()


def _has_real_threads() -> bool:
    for top in sys._current_frames().values():  # noqa: SLF001 - documented
        modules = [frame.f_globals.get("__name__", "") for frame, _ in traceback.walk_stack(top)]
        # Any thread may be calling one of this package's replacements.
        callers = [each for each in modules if not each.startswith(f"{__package__}.")]
        is_ours = {WorkerThread.__module__, Watchdog.__module__}.intersection(modules)
        if not is_ours and not any(each.startswith(_OURS) for each in callers):
            return True
    return False


def _really_wait(attempt: Callable[[], bool], timeout_s: float) -> bool:
    for _ in range(math.ceil(min(timeout_s, REAL_WAIT_S) / STEP_S)):
        unsimulated(lambda: threading.Event().wait(STEP_S))
        if attempt():
            return True
    return False


async def _detect_deadlocks(process: Process) -> None:
    """Fail the run if threads wait for each other, or if nothing is left that could wake them."""
    before: list[trio.Event] = []
    while True:
        await trio.sleep(DEADLOCK_S)
        await trio.lowlevel.checkpoint_if_cancelled()  # another worker has just reported it
        cycle = _cycle_in(process)
        stuck = cycle or _all_if_stuck(process)
        events = [_waits[each].woken for each in stuck]
        if events and events == before and (cycle or not _is_woken_by_real_thread(stuck)):
            raise Deadlock(f"deadlock in {', '.join(each.describe() for each in stuck)}")
        before = events


def _is_stuck(thread: WorkerThread) -> bool:
    wait = _waits.get(thread)
    if wait is None or wait.is_woken or wait.depth != len(thread.levels):
        return False
    return wait.end_s == signals_of(thread.process).alarm_s == math.inf


def _cycle_in(process: Process) -> list[WorkerThread]:
    """Return threads that wait for each other. A condition's waiter seems to wait for itself."""
    for first in process.threads:
        path, thread = [], first
        while thread is not None and _is_stuck(thread) and thread not in path:
            path.append(thread)
            thread = _waits[thread].holder()
        if thread is first and len(path) > 1:
            return path
    return []


def _all_if_stuck(process: Process) -> list[WorkerThread]:
    """Return all threads if none can continue, and the scenario only waits for a worker."""
    world: Any = process.simulation.world
    scenario: Any = process.simulation.nursery.parent_task
    calls = {frame.f_code.co_qualname for frame, _ in scenario.iter_await_frames()}
    deadline = scenario._cancel_status.effective_deadline()  # noqa: SLF001 - no public way to tell
    if "SimulatedWorker.wait" not in calls or scenario.child_nurseries[1:] or deadline < math.inf:
        return []
    workers, tasks = world.supervisor.workers.values(), process.simulation.nursery.child_tasks
    if any(each.will_restart for each in workers) or any(map(_is_of_scenario, tasks)):
        return []
    living = [each.process for each in workers if each.process.is_alive]
    threads = [thread for each in living for thread in each.threads]
    has_only_threads = all(each.main in each.threads for each in living)
    return threads if has_only_threads and all(map(_is_stuck, threads)) else []


def _is_of_scenario(task: trio.lowlevel.Task) -> bool:
    """Whether a task runs code that the scenario has passed to `world.spawn`."""
    frames = task.iter_await_frames()
    return task.context.get(OWNER) is None and any(is_users(frame) for frame, _ in frames)


def _is_woken_by_real_thread(threads: list[WorkerThread]) -> bool:
    return _has_real_threads() and _really_wait(lambda: not all(map(_is_stuck, threads)), math.inf)

"""Virtual time: a clock that jumps forward when no task can run, and seeded, repeatable runs.

trio asks its clock how long to sleep only when no task can run. This clock then fires the next
timer or jumps to the next deadline, and returns 0. Timers are plain calls from a heap, so a
simulated network needs no task per message. With neither a timer nor a deadline, the run is
deadlocked. The clock then reports the waiting tasks at once, instead of hanging.

Do not wait for real threads, sockets or files, because the clock treats such a run as idle.
`trio.testing.wait_all_tasks_blocked` does not work here. Sleep briefly instead, which takes no real
time.
"""

import functools
import gc
import heapq
import math
import signal
import threading
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from types import FrameType
from typing import Any, Final, Protocol

import attrs
import trio

from actors.testing._scheduler import seeded_scheduler
from actors.testing._signals import PostponedSignals, postponed_signals
from actors.testing._stuck import describe_tasks

HORIZON_S: Final = 3600.0
INTERRUPTED_S: Final = 60.0  # virtual time allowed for cleanup after Ctrl-C
IDLE_PASSES: Final = 3  # consecutive idle event loop iterations that indicate a deadlock
ABANDON_PASSES: Final = 300
SPIN_PASSES: Final = 200_000  # event loop iterations at one instant that indicate a busy loop


class Machine(Protocol):
    """A simulated machine whose work takes virtual time; see `VirtualClock.follow`."""

    @property
    def busy_until(self) -> float:
        """The virtual time at which the machine finishes its current work. Never decreases."""


_MACHINE: Final[ContextVar[Machine | None]] = ContextVar("machine", default=None)


class InterruptWatch(trio.abc.Instrument):
    """Reports Ctrl-C during the run, unless the program has its own SIGINT handler.

    Ctrl-C may arrive while trio starts a task. That task then never runs, and the resulting error
    would hide the fact that the run was interrupted.

    Args:
        told: Called on Ctrl-C, before trio's handler. It runs in a signal handler, and may
            therefore interrupt any code.
    """

    def __init__(self, told: Callable[[], None]) -> None:
        self._told = told
        self._is_for_trio = (
            threading.current_thread() is threading.main_thread()
            and signal.getsignal(signal.SIGINT) is signal.default_int_handler
        )
        self._handler: Any = None
        """trio's SIGINT handler."""

    def before_run(self) -> None:
        """Wrap trio's SIGINT handler, which is installed by now."""
        if self._is_for_trio:
            # Save the handler before installing `_note`, which calls it.
            self._handler = signal.getsignal(signal.SIGINT)
            signal.signal(signal.SIGINT, self._note)

    def after_run(self) -> None:
        """Restore trio's handler, so that trio finds and removes it."""
        if self._is_for_trio:
            signal.signal(signal.SIGINT, self._handler)

    def _note(self, number: int, frame: FrameType | None) -> None:
        self._told()
        self._handler(number, frame)


class Deadlock(AssertionError):
    """All tasks wait, with no timer or deadline left."""


class HorizonPassed(AssertionError):
    """The run exceeded `horizon_s` virtual seconds."""


class Spinning(AssertionError):
    """Tasks keep running without virtual time advancing."""


@attrs.define(eq=False)
class TimerHandle:
    """A `VirtualClock` timer."""

    when: float
    fn: Callable[[], None] | None

    def cancel(self) -> None:
        """Cancel the timer, unless it has fired."""
        self.fn = None


class ClockAlarm:
    """An alarm based on a `VirtualClock` timer, which costs a tenth as much as a cancel scope."""

    def __init__(self, clock: "VirtualClock") -> None:
        self.due = math.inf
        self._clock = clock
        self._timer: TimerHandle | None = None
        self._task: trio.lowlevel.Task | None = None

    def move(self, due: float) -> None:
        """Change the due time of the current `wait`."""
        self.due = due
        if self._task is not None:
            self._set()

    async def wait(self, due: float) -> None:
        """Sleep until `due`."""
        self.due, self._task = due, trio.lowlevel.current_task()
        self._set()
        await trio.lowlevel.wait_task_rescheduled(self._leave)

    def _set(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None if self.due == math.inf else self._clock.call_at(self.due, self._ring)

    def _ring(self) -> None:
        task, self._task, self._timer = self._task, None, None
        assert task is not None, "it rings for whoever waits"
        trio.lowlevel.reschedule(task)

    def _leave(self, _: object) -> trio.lowlevel.Abort:
        self._task, self.due = None, math.inf
        self._set()
        return trio.lowlevel.Abort.SUCCEEDED


class VirtualClock(trio.abc.Clock, trio.abc.Instrument):
    """A clock that starts at 0 and advances only when no task can run.

    Attributes:
        jumps: Counts time jumps and fired timers.
    """

    def __init__(self, *, horizon_s: float = HORIZON_S) -> None:
        self.jumps = 0
        self.interrupted = False
        self.failure: BaseException | None = None
        self._now = 0.0
        self._horizon_s = horizon_s
        self._heap: list[tuple[float, int, TimerHandle]] = []
        self._count = 0
        self._passes = 0
        self._idle = 0
        self._scope: trio.CancelScope | None = None
        self._signals = PostponedSignals()

    # Called by trio.

    def start_clock(self) -> None:
        """Do nothing; trio requires this method."""

    def current_time(self) -> float:
        """Return the virtual time.

        A task on a busy simulated machine gets the time at which the machine's work ends instead.
        """
        machine = _MACHINE.get()
        if machine is None or machine.busy_until <= self._now:
            return self._now
        return machine.busy_until

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Fire the next timer or jump to the deadline. Return 0, so that trio never sleeps."""
        while self._heap and self._heap[0][2].fn is None:
            heapq.heappop(self._heap)
        due = self._heap[0][0] if self._heap else math.inf
        when = min(due, deadline)
        if when == math.inf:
            self._count_idle_pass()
        elif when > self._horizon_s:
            # Cancel the run, then lift the limit, because cleanup may need more virtual time.
            what = f"still running after {self._horizon_s:g} virtual seconds"
            self._fail_once(HorizonPassed(f"{what}:\n{describe_tasks()}"))
            self._horizon_s = math.inf
        else:
            self.jumps += 1
            self._idle = 0
            if when > self._now:
                self._now, self._passes = when, 0
            if due <= deadline:
                self._fire(heapq.heappop(self._heap)[2])
        return 0.0

    def before_io_wait(self, timeout: float) -> None:  # noqa: ARG002  # trio's signature
        """Count event loop iterations at the same instant, to detect tasks or timers that spin."""
        self._passes += 1
        if self._signals.error is not None:
            self._fail_once(self._signals.error)
        if self._passes == SPIN_PASSES:
            what = f"still busy at {self._now:.6f} s after {SPIN_PASSES} passes of the event loop"
            self._fail_once(Spinning(f"{what}:\n{describe_tasks()}"))

    # Called by the simulated world.

    def call_at(self, when: float, fn: Callable[[], None]) -> TimerHandle:
        """Call `fn` at a virtual time. Calls due at the same time run in the order scheduled.

        `fn` runs outside any task and must not block. If it raises, the run ends.
        """
        handle = TimerHandle(when, fn)
        self._count += 1
        heapq.heappush(self._heap, (when, self._count, handle))
        return handle

    def call_later(self, delay_s: float, fn: Callable[[], None]) -> TimerHandle:
        """Like `call_at`, after `delay_s` seconds."""
        return self.call_at(self.current_time() + delay_s, fn)

    def follow(self, machine: Machine) -> None:
        """Make the calling task and its descendants use a machine's time.

        Virtual time does not advance while a task runs. A machine therefore does its work
        instantly, and its tasks see a later time than other tasks until that work would have ended.
        """
        _MACHINE.set(machine)

    def skip(self, seconds: float) -> None:
        """Advance the time and the horizon. Timers and deadlines in between fire late."""
        self._now += seconds
        self.extend_horizon(seconds)

    def extend_horizon(self, seconds: float) -> None:
        """Let the run last longer."""
        self._horizon_s += seconds

    def alarm(self) -> ClockAlarm:
        """Return an alarm that needs no cancel scope; see `actors._runtime.alarm`."""
        return ClockAlarm(self)

    def interrupt(self) -> None:
        """Record Ctrl-C, and limit the remaining virtual time to `INTERRUPTED_S`."""
        self.interrupted = True
        self._horizon_s = min(self._horizon_s, self._now + INTERRUPTED_S)

    def guard(self, scope: trio.CancelScope, signals: PostponedSignals | None = None) -> None:
        """Set the scope to cancel if the run must be aborted, or a signal handler has raised."""
        self._scope, self._signals = scope, signals or self._signals

    def _fire(self, handle: TimerHandle) -> None:
        fn, handle.fn = handle.fn, None
        assert fn is not None, "a cancelled timer was at the top of the heap"
        try:
            fn()
        except Exception as error:  # noqa: BLE001  # no task is running; `run_virtual` raises it
            self._fail_once(error)

    def _fail_once(self, failure: BaseException) -> None:
        if self.failure is None:
            self.failure = failure
            if self._scope is not None:
                self._scope.cancel(f"virtual run aborted: {type(failure).__name__}")

    def _count_idle_pass(self) -> None:
        """Report a deadlock if there is no timer and no deadline for several loop iterations.

        One iteration is not enough, because trio itself may have a pending wake-up.
        """
        self._idle += 1
        if self._idle == IDLE_PASSES:
            self._fail_once(
                Deadlock(f"nothing can happen after {self._now:.6f} s:\n{describe_tasks()}")
            )
        elif self._idle > ABANDON_PASSES:
            assert self.failure is not None, "passes were counted without a verdict"
            raise self.failure  # some tasks ignore cancellation, so abort trio's loop


def run_virtual[R](
    async_fn: Callable[..., Awaitable[R]],
    *args: object,
    seed: int = 0,
    horizon_s: float = HORIZON_S,
) -> R:
    """Run a function in virtual time, reproducibly for each seed.

    This seeds trio's scheduler and disables the garbage collector, whose timing varies. Derive all
    other randomness from the seed. Raises `Deadlock`, `HorizonPassed` or `Spinning` if the run is
    stuck. Ctrl-C always raises a bare `KeyboardInterrupt`, even if it caused other errors. The
    exception of another signal handler, such as a test timeout, cancels the run and is then raised.
    """
    clock = VirtualClock(horizon_s=horizon_s)
    interrupts = InterruptWatch(clock.interrupt)
    was_gc_enabled = gc.isenabled()
    gc.disable()
    try:
        with postponed_signals() as signals, seeded_scheduler(seed):
            main = functools.partial(_guarded, clock, signals, async_fn, args)
            return trio.run(main, clock=clock, instruments=[clock, interrupts])
    except KeyboardInterrupt:
        raise
    except BaseException as error:  # re-raised with a note of the seed
        if clock.interrupted or _is_interrupt(error):
            raise KeyboardInterrupt from error
        failure = error
        if isinstance(error, trio.TrioInternalError) and clock.failure is not None:
            failure = clock.failure  # raised inside trio's loop, see `_count_idle_pass`
        failure.add_note(f"virtual run with seed {seed}")
        raise failure from failure.__cause__
    finally:
        if was_gc_enabled:
            gc.enable()


def _is_interrupt(error: BaseException) -> bool:
    return isinstance(error, BaseExceptionGroup) and error.subgroup(KeyboardInterrupt) is not None


async def _guarded[R](
    clock: VirtualClock,
    signals: PostponedSignals,
    async_fn: Callable[..., Awaitable[R]],
    args: tuple[object, ...],
) -> R:
    with trio.CancelScope() as scope:
        clock.guard(scope, signals)
        try:
            result = await async_fn(*args)
        except Exception as error:
            if clock.failure is not None and error is not clock.failure:
                clock.failure.__context__ = error
                raise clock.failure from error
            raise
    if clock.failure is not None:
        raise clock.failure
    return result


def virtual[**P](
    *, seed: int = 0, horizon_s: float = HORIZON_S
) -> Callable[[Callable[P, Awaitable[None]]], Callable[P, None]]:
    """Decorate an async test to run with `run_virtual`."""

    def decorate(test: Callable[P, Awaitable[None]]) -> Callable[P, None]:
        @functools.wraps(test)
        def run(*args: P.args, **kwargs: P.kwargs) -> None:
            run_virtual(functools.partial(test, *args, **kwargs), seed=seed, horizon_s=horizon_s)

        return run

    return decorate

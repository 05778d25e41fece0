"""A simulated process: a group of trio tasks that are paused and killed together.

Invariant: until the run is over, no task of a paused or killed process takes a step.

Every task of a process runs behind a `_Gate`. Suppose that a lock holder is paused, and its renewal
timer fires. Trio wakes the task, but the gate keeps the wake-up and parks the task again, so the
lock expires. A kill is a pause that lasts for the rest of the run, and also resets the process's
connections. Nothing is raised in the application, so its `finally` blocks do not run.
"""

import math
import random
import traceback
from collections.abc import Awaitable, Callable, Hashable
from contextlib import ExitStack
from contextvars import Context, ContextVar
from typing import Any, Final

import attrs
import trio

from chaos.errors import NotPossible
from chaos.simulated.cluster import SimulatedCluster
from chaos.simulated.workers.escapes import ESCAPES_KEPT, NEVER_RETRIEVED, Escape
from chaos.simulated.workers.points import Point, format_stack, point_in
from chaos.simulated.workers.watchdog import Hung, Watchdog, WorkerHung
from chaos.world import World
from cluster.client.drivers.on_trio import TrioDriver
from cluster.client.near.shared_table import PlainMemory
from cluster.environment import SimulatedEnvironment, random_stream

POINTS_KEPT: Final = 20_000
DRIVER_TASKS: Final = f"{TrioDriver.__module__}.{TrioDriver.__qualname__}."
"""Begins the names of the tasks that run a client's connections and timers."""

OWNER: Final = ContextVar["Process | None"]("process", default=None)
"""The process of the current task, which its child tasks inherit."""


@attrs.define(eq=False)
class LocalState:
    """Something that has its own instances of the state which applications keep in globals."""

    _locals: dict[Hashable, Any] = attrs.field(factory=dict, init=False, repr=False)

    def local[T](self, key: Hashable, create: Callable[[], T]) -> T:
        """Return this scope's own instance of something, creating it on first use."""
        if key not in self._locals:
            self._locals[key] = create()
        found: T = self._locals[key]
        return found


@attrs.define(eq=False)
class OutsideRules(LocalState):
    """What a run, or the fixtures around it, may use outside the simulation.

    Attributes:
        known_services: the services that the test has declared, or that have been reported.
        refusal: the first error that `refuse` has returned.
    """

    known_services: set[str] = attrs.field(factory=set, init=False)
    refusal: Exception | None = attrs.field(default=None, init=False)

    def refuse(self, error: Exception) -> Exception:
        """Return an error to raise. It fails the test even if the application catches it."""
        self.refusal = self.refusal or error
        return error


@attrs.define(eq=False)
class Simulation(OutsideRules):
    """What the processes of one run share.

    Attributes:
        points: the first visits of fault points, each with its client's name.
        escapes: the first distinct real services and threads that workers have used undeclared.
        unread: the threads' futures that nobody has read, with their process and kind of work.
        blockers: for the PostgreSQL process of each waiting worker, those that block it.
        fixture_keys: those that fixtures have stored, and whether the test has named that fixture.
        pauses: the number of worker pauses in progress.
        on_point: may inject a fault at a point, and returns whether it did.
        start_delay_s: varies the order in which workers start.
        on_unstarted: is called with each coroutine that outlives the run without having started.
        near_memories: the shared near caches, as if all workers were on one host.
        read_s: the virtual time that the latest read of a worker's clock has returned.
        after_run: closed when the event loop has ended, while the patches still apply.
    """

    world: World
    cluster: SimulatedCluster
    nursery: trio.Nursery
    points: list[tuple[str, Point]] = attrs.field(factory=list)
    escapes: list[Escape] = attrs.field(factory=list)
    unread: dict[Any, tuple["Process", str]] = attrs.field(factory=dict)
    blockers: dict[int, list[int]] = attrs.field(factory=dict)
    fixture_keys: dict[str, bool] = attrs.field(factory=dict)
    pauses: int = 0
    on_point: Callable[[str, Point], bool] | None = None
    start_delay_s: Callable[[str], float] | None = None
    on_unstarted: Callable[[Any], object] = lambda _: None
    near_memories: dict[Hashable, PlainMemory] = attrs.field(factory=dict)
    read_s: float = -math.inf
    after_run: ExitStack = attrs.field(factory=ExitStack)

    def seen_s(self) -> float:
        """Return the time as workers see it, from which their waits count; see `clocks`."""
        return max(self.world.now_s(), self.read_s)

    def warn_unretrieved(self, owner: str, error: BaseException, remedy: str) -> None:
        """Record an exception that the application has never seen."""
        point = point_in("", reversed(list(traceback.walk_tb(error.__traceback__))))
        what = f"{owner}'s {type(error).__name__}"
        escape = Escape(what, point.place, point.source, remedy, NEVER_RETRIEVED)
        if escape not in self.escapes and len(self.escapes) < ESCAPES_KEPT:
            self.escapes.append(escape)

    def reach(self, client: str, point: Point) -> bool:
        """Record a visit of a fault point, and return whether a fault has struck."""
        if len(self.points) < POINTS_KEPT:
            self.points.append((client, attrs.evolve(point, at_s=self.world.now_s())))
        return self.on_point is not None and self.on_point(client, point)


class Process(LocalState):
    """One life of a worker. The scenario has a process too, without an `environment`.

    Attributes:
        at_exit: releases the resources that the operating system would release.
        threads: the `WorkerThread`s that have been started and have not ended.
        main: the thread that runs the worker's function, and later waits for the other threads.
        last_stacks: where its threads were waiting when the run ended.
        is_declared: whether the test has declared that an uncaught error restarts the worker.
        restarts_after: crashes and restarts it after such an error, and returns whether it has.
        is_async: whether its trio tasks run the application's code.
        held: the tasks that are paused on their own, once per pause.
    """

    def __init__(
        self, simulation: Simulation, name: str, environment: SimulatedEnvironment | None = None
    ) -> None:
        super().__init__()
        seed = simulation.world.seed if environment is None else environment.seed
        self.simulation: Final = simulation
        self.name: Final = name
        self.environment: Final = environment
        self.entropy: Final = random_stream(seed, "urandom").randbytes
        self._random_state = random_stream(seed, "random").getstate()
        self._outer_random_state: tuple[Any, ...] | None = None
        self.at_exit: Final = ExitStack()
        self.threads: Final[list[Any]] = []
        self.main: Any = None
        self.last_stacks: Final[list[str]] = []
        self.is_declared: Callable[[BaseException], bool] = lambda _: False
        self.restarts_after: Callable[[BaseException], bool] = lambda _: False
        self.has_reached_point = self.is_async = False
        self.ended: Final = trio.Event()
        self.held: Final[list[trio.lowlevel.Task]] = []
        self.is_alive = True
        self.is_stopped = False
        self.parked: Final[list[trio.lowlevel.Task]] = []
        self._pauses = 0

    def spawn(
        self, function: Callable[[], Awaitable[object]], context: Context | None = None
    ) -> None:
        """Start a task in this process, without the caller's context variables."""
        context = Context() if context is None else context
        context.run(OWNER.set, self)
        context.run(lambda: self.simulation.nursery.start_soon(function, name=self.name))

    def enter_random(self) -> None:
        """Give the `random` module this process's state, before the application's code runs."""
        if self._outer_random_state is None:
            self._outer_random_state = random.getstate()
            random.setstate(self._random_state)

    def leave_random(self) -> None:
        """Undo `enter_random` after a task's step. Both are slow, so most steps skip them."""
        if self._outer_random_state is not None:
            self._random_state = random.getstate()
            random.setstate(self._outer_random_state)
            self._outer_random_state = None

    def reach(self, point: Point) -> bool:
        """Like `Simulation.reach`, but only for a living worker."""
        is_target = self.is_alive and self.environment is not None
        self.has_reached_point = True
        return is_target and self.simulation.reach(self.name, point)

    def cannot(self, what: str) -> Exception:
        """Refuse something that is not simulated; see `Simulation.refuse`."""
        return self.simulation.refuse(NotPossible(f"a simulated worker cannot {what}"))

    def pause(self, task: trio.lowlevel.Task | None = None) -> Callable[[], None]:
        """Stop one task, or all, until the returned function is called. Pauses can overlap."""

        def resume() -> None:
            self.simulation.pauses -= 1
            if task is None:
                self._pauses -= 1
            elif task in self.held:
                self.held.remove(task)
            if self.is_alive and not self._pauses:
                self._unpark()

        self.simulation.pauses += 1
        if task is None:
            self._pauses += 1
            self.is_stopped = True
        else:
            self.held.append(task)
        return resume

    def release(self) -> None:
        """Let all tasks run again, to cancel them at the end of the run."""
        self.held.clear()
        self._unpark()

    def _unpark(self) -> None:
        self.is_stopped = False
        while self.parked:
            trio.lowlevel.reschedule(self.parked.pop())

    def must_stop(self) -> bool:
        """Whether the current task, which belongs to this process, is paused or killed."""
        return self.is_stopped or (bool(self.held) and trio.lowlevel.current_task() in self.held)

    def kill(self) -> None:
        """End the process without running any more of its code. This is idempotent."""
        if self.is_alive:
            self.is_alive, self.is_stopped = False, True
            if self.environment is not None:
                self.simulation.cluster.network.kill(self.name)
            self.ended.set()
            self.at_exit.close()


def is_failed_check(error: BaseException) -> bool:
    """Whether an error contains an assertion, which no fault, hook or restart may hide."""
    return BaseExceptionGroup("", [error]).subgroup(AssertionError) is not None


def has_timeout(task: Any) -> bool:
    """Whether a task was started by `Process.spawn`, and is waiting with a deadline."""
    process = task.context.get(OWNER)
    is_spawned = process is not None and task.name == process.name
    return is_spawned and math.isfinite(task._cancel_status.effective_deadline())  # noqa: SLF001 - no public way


class Gates(trio.abc.Instrument):
    """Puts each new task of a process behind a gate."""

    def __init__(self, watchdog: Watchdog) -> None:
        self._watchdog: Final = watchdog

    def task_spawned(self, task: trio.lowlevel.Task) -> None:
        """Replace the task's coroutine before its first step."""
        if (process := task.context.get(OWNER)) is not None:
            gate: Any = _Gate(process, task, self._watchdog)
            task.coro = gate


class _Gate:
    """A coroutine proxy that postpones steps while its process is stopped."""

    def __init__(self, process: Process, task: trio.lowlevel.Task, watchdog: Watchdog) -> None:
        self._process: Final = process
        self._coroutine: Final[Any] = task.coro
        self._is_driver: Final = task.name.startswith(DRIVER_TASKS)
        self._watchdog: Final = watchdog
        self._postponed: Final[list[object]] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._coroutine, name)

    def send(self, wake_up: object) -> object:
        process = self._process
        if self._postponed:
            wake_up = self._postponed.pop()
        if process.must_stop():
            self._postponed.append(wake_up)
            process.parked.append(trio.lowlevel.current_task())
            wait = trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)  # noqa: ASYNC105 - started below
            return wait.send(None)
        if process.is_async and not self._is_driver:  # a driver has generators of its own
            process.enter_random()
        self._watchdog.step = object()
        try:
            return self._coroutine.send(wake_up)
        except Hung as error:
            stack = format_stack(traceback.walk_tb(error.__traceback__))
            raise WorkerHung(process.name, stack) from None
        finally:
            self._watchdog.step = None
            process.leave_random()

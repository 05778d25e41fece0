"""Starts, kills and restarts the workers of a simulated world."""

import decimal
import inspect
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import Context, copy_context
from functools import partial
from importlib import _bootstrap
from typing import Any, Final

import trio

from chaos.errors import ScenarioError
from chaos.simulated.cluster import WALL_START_MS
from chaos.simulated.workers.boundary import detect_escapes, guard_threads
from chaos.simulated.workers.clients import simulate_clients
from chaos.simulated.workers.clocks import simulate_clock
from chaos.simulated.workers.concurrency import shut_down, simulate_threading, threads_to_join
from chaos.simulated.workers.connections import guard_connections
from chaos.simulated.workers.event_loops import simulate_anyio, simulate_asyncio
from chaos.simulated.workers.exits import Leftovers, exit_handlers, simulate_exits
from chaos.simulated.workers.patches import Patches, enter_simulation, simulate_runtime
from chaos.simulated.workers.points import is_importing
from chaos.simulated.workers.pools import simulate_pools
from chaos.simulated.workers.private_names import check_support
from chaos.simulated.workers.process import OWNER, Gates, Process, Simulation, is_failed_check
from chaos.simulated.workers.redis.addresses import Addresses
from chaos.simulated.workers.redis.redis_py import simulate_redis_py
from chaos.simulated.workers.redis.server import RedisServer
from chaos.simulated.workers.signals import signals_of, simulate_signals
from chaos.simulated.workers.threads import WorkerThread, on_loop
from chaos.simulated.workers.watchdog import Hung, Watchdog
from chaos.simulated.workers.world_calls import serve_world_calls
from chaos.world import Worker, World
from chaos.world.workers import Errors
from cluster.client.drivers.limits import FRAME_BYTES_MAX
from cluster.environment import SimulatedEnvironment, random_stream
from cluster.errors import ClusterError
from cluster.net.interface import ConnectionLimits
lazy from chaos.simulated.workers.celery import simulate_celery
lazy from chaos.simulated.workers.django import simulate_django
lazy from chaos.simulated.workers.sqlalchemy import simulate_sqlalchemy

RESTART_S: Final = 1.0
"""The time between an error that `restart_on` declares and the restart."""
RESTARTS_MAX: Final = 50


class SimulatedWorker(Worker):
    """A function and the processes that have run it, of which only the last can be alive."""

    def __init__(
        self, simulation: Simulation, function: Callable[[], Any], restart_on: Errors
    ) -> None:
        self.name = simulation.world.new_client()
        self.lives: Final[list[Process]] = []
        self.will_restart = False
        """Whether `wait` continues after a kill."""
        self.unnoticed_exit_s: float | None = None
        """When it exited by itself, unless the test has waited for that."""
        self._simulation: Final = simulation
        self._function: Final = function
        self._restart_on: Final = restart_on
        self.restarts = list[int]()
        """The numbers of the world's events at which an error of `restart_on` has ended it."""
        self._context: Final = _test_context(simulation)
        self._ended = trio.Event()
        self._result: Any = None
        self._error: BaseException | None = None
        self.start()

    def __repr__(self) -> str:
        return f"<worker {self.name}>"

    @property
    def process(self) -> Process:
        """The latest process."""
        return self.lives[-1]

    def start(self) -> None:
        """Run the function from its beginning in a new process."""
        cluster = self._simulation.cluster
        seed = random_stream(cluster.seed, f"{self.name}/{len(self.lives)}").getrandbits(64)
        limits = ConnectionLimits(frame_bytes_max=FRAME_BYTES_MAX)
        transport = cluster.network.transport(self.name, limits)
        environment = SimulatedEnvironment(seed, transport, cluster.clock, WALL_START_MS)
        self.lives.append(process := Process(self._simulation, self.name, environment))
        self._result, self._error, self.will_restart = None, None, False
        self.unnoticed_exit_s = None
        if self._ended.is_set():
            self._ended = trio.Event()
        process.is_declared = partial(_is_declared, kinds=self._restart_on)
        process.restarts_after = partial(self._restart_after, process)
        process.spawn(partial(self._live, process), self._new_context())

    def kill(self) -> None:
        """End the current process."""
        self.process.kill()
        if not self.will_restart:
            self._ended.set()

    def send_signal(self, number: int) -> None:
        """See `Worker.send_signal`."""
        if number not in signal.Signals.__members__.values():
            raise ScenarioError(
                f"send_signal: pass a signal such as signal.SIGTERM, not {number!r}"
            )
        if self.process.is_alive:
            text = f"send {signal.Signals(number).name} to {self.name}"
            self._simulation.world.event("fault", text, self.name)
            on_loop(partial(signals_of(self.process).send, number))

    async def exited(self, grace_s: float) -> None:
        """Wait until the current process has ended, and kill it if that takes too long."""
        process = self.process
        with trio.move_on_after(grace_s):
            await process.ended.wait()
        if process.is_alive:
            await self._simulation.world.crash(self.name)

    async def wait(self) -> Any:
        """See `Worker.wait`."""
        __tracebackhide__ = True
        await self._ended.wait()
        self.unnoticed_exit_s = None
        if self._error is not None:
            raise self._error
        return self._result

    async def _live(self, process: Process) -> None:
        __tracebackhide__ = True
        try:
            self._result = await self._call(process)
        except Hung:
            raise
        except BaseException as error:
            await trio.lowlevel.checkpoint_if_cancelled()  # errors while unwinding do not count
            if not process.is_alive or self._restart_after(process, error):
                return
            if not _is_exit(process, error):
                self._explain(error)
                if not self._ended.statistics().tasks_waiting:
                    raise
                self._error, self.will_restart = error, False  # a restart would discard it
        self.unnoticed_exit_s = self._simulation.world.now_s()
        self.kill()  # background threads and tasks end with the process

    def _explain(self, error: BaseException) -> None:
        error.add_note(f"raised in worker {self.name}")
        if not self.process.has_reached_point and not self._ended.statistics().tasks_waiting:
            error.add_note(f"Worker {self.name} failed to start: it made no request or sleep.")
        if isinstance(error, ClusterError) and self._simulation.on_point is not None:
            error.add_note("Faults make calls fail. If that is acceptable, catch ClusterError.")

    async def _call(self, process: Process) -> Any:
        """Call the function in a thread. An async one only returns its coroutine there."""
        __tracebackhide__ = True
        if self._simulation.start_delay_s is not None:
            await trio.sleep(self._simulation.start_delay_s(self.name))
        main = WorkerThread(process, partial(self._main, process), self._new_context())
        if inspect.iscoroutine(result := await main.serve()):
            process.is_async = True
            try:
                result = await signals_of(process).interruptible(result)
            except BaseException as error:
                if _is_exit(process, error):
                    await self._shut_down_async(process)
                raise
            await self._shut_down_async(process)
        if self._simulation.read_s > trio.current_time():  # see `clocks`
            await trio.sleep_until(self._simulation.read_s)
        return result

    def _main(self, process: Process) -> Any:
        __tracebackhide__ = True
        try:
            result = self._function()
        except BaseException as error:
            if _is_exit(process, error):
                shut_down(process)
            raise
        if not inspect.iscoroutine(result):
            shut_down(process)
        return result

    async def _shut_down_async(self, process: Process) -> None:
        __tracebackhide__ = True
        if threads_to_join(process) or exit_handlers(process):
            process.main = WorkerThread(process, partial(shut_down, process), self._new_context())
            await process.main.serve()

    def _new_context(self) -> Context:
        context = self._context.copy()
        context.run(lambda: decimal.setcontext(decimal.getcontext().copy()))  # it is mutable
        return context

    def _restart_after(self, process: Process, error: BaseException) -> bool:
        """See `Process.restarts_after`. Call this in the event loop's thread."""
        if not process.is_alive or not process.is_declared(error):
            return False
        if len(self.lives) == 1 and not process.has_reached_point and not self._has_faults():
            return False  # it has failed to start
        if len(self.restarts) == RESTARTS_MAX:
            error.add_note(f"Worker {self.name} has already been restarted {RESTARTS_MAX} times.")
            return False
        world: Any = self._simulation.world
        world.event("phase", f"{self.name} ends with {type(error).__name__}", self.name)
        was_due, self.will_restart = self.will_restart, True
        self.restarts.append(len(world.events))
        world.kill_client(self.name)
        if not was_due:  # otherwise a fault is waiting to restart it
            Context().run(world.spawn, self._restart, process)
        return True

    def _has_faults(self) -> bool:
        return any(each.kind != "phase" for each in self._simulation.world.events)

    async def _restart(self, process: Process) -> None:
        await trio.sleep(RESTART_S)
        if self.will_restart and self.process is process:
            await self._simulation.world.restart(self.name)


def _test_context(simulation: Simulation) -> Context:
    """Return the context variables of the test, even if a worker's thread is the caller."""
    scenario: Any = simulation.nursery.parent_task
    context: Context = scenario.context.copy()
    for variable, value in copy_context().items():
        context.run(variable.set, value)
    context.run(OWNER.set, None)
    return context


def _is_exit(process: Process, error: BaseException) -> bool:
    """Whether an exception ends a process in an orderly way, which is no failure."""
    if signals_of(process).was_signalled:
        return _consists_of(error, (SystemExit, KeyboardInterrupt))
    return isinstance(error, SystemExit) and not error.code


def _is_declared(error: BaseException, kinds: Errors) -> bool:
    return _consists_of(error, kinds) and not is_failed_check(error)


def _consists_of(error: BaseException, kinds: Errors) -> bool:
    if isinstance(error, BaseExceptionGroup) and not isinstance(error, kinds):
        return all(_consists_of(each, kinds) for each in error.exceptions)
    return isinstance(error, kinds)


def _simulate_stateless(patches: Patches, world: type[World]) -> None:
    simulate_runtime(patches)
    serve_world_calls(patches, world)
    simulate_signals(patches)
    simulate_exits(patches)


class WorkerSupervisor:
    """The workers of one run.

    Attributes:
        patches: must be closed after the event loop has ended.
        redis: the simulated Redis, if the scenario has asked for it.
    """

    def __init__(self, simulation: Simulation) -> None:
        self.simulation: Final = simulation
        self.workers: Final[dict[str, SimulatedWorker]] = {}
        self.patches: Final = Patches()
        self.is_active = False
        self.redis: RedisServer | None = None
        self._adapters: Final[dict[str, Callable[[Patches], None]]] = {
            "anyio": lambda patches: patches.reuse(simulate_anyio),
            "django.conf": lambda patches: simulate_django(patches),  # noqa: PLW0108 - a lazy import
            "sqlalchemy": lambda patches: simulate_sqlalchemy(patches),  # noqa: PLW0108 - a lazy import
        }
        """Those that wait for the application to import their module."""
        self._unfinished: list[Process] = []

    def activate(self) -> None:
        """Start redirecting application code to the simulation. This is idempotent."""
        if not self.is_active:
            check_support()
            self.is_active = True
            scenario = Process(self.simulation, "the scenario")
            self.patches.push(scenario.at_exit)
            trio.lowlevel.add_instrument(Gates(self.patches.enter_context(Watchdog())))
            guard_connections(self.patches)
            guard_threads(self.patches, self.simulation)
            enter_simulation(self.patches, scenario)
            simulate_clock(self.patches, self.simulation.seen_s)
            simulate_threading(self.patches)
            simulate_pools(self.patches, self.simulation)
            self.patches.reuse(_simulate_stateless, type(self.simulation.world))
            simulate_asyncio(self.patches)
            Leftovers(self.simulation)
            simulate_clients(self.patches)
            self.patches.reuse(detect_escapes)
            self.patches.redirect(_bootstrap, "_find_and_load", self._import)
        self._adapt()

    def _adapt(self) -> None:
        # They are removed first, because checking and adapting import modules too.
        due = [self._adapters.pop(name) for name in [*self._adapters] if name in sys.modules]
        check_support()
        for adapt in due:
            adapt(self.patches)

    def _import(self, _: Process, load: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """Adapt a library that is imported during the run, so that the first run is like others."""
        __tracebackhide__ = True
        module = load(*args, **kwargs)
        if any(name in sys.modules for name in self._adapters) and not is_importing():
            on_loop(self._adapt)
        return module

    def simulate_redis(self, addresses: Addresses = True) -> None:
        """Send Redis connections to in-memory servers, or to the ordered port of the nodes."""
        self.activate()
        self.redis = RedisServer(self.simulation, self.patches, addresses)
        simulate_redis_py(self.patches)
        self._adapters["celery"] = lambda patches: simulate_celery(patches, self.simulation)

    def start(self, function: Any, *arguments: Any, restart_on: Errors = ()) -> SimulatedWorker:
        """Start a new worker."""
        is_generator = inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
        if is_generator or not callable(function):
            raise ScenarioError(
                f"a worker needs a function followed by its arguments, not {function!r:.80}"
            )
        kinds: Any = restart_on if isinstance(restart_on, tuple) else (restart_on,)
        if not all(isinstance(each, type) and issubclass(each, BaseException) for each in kinds):
            raise ScenarioError(
                f"restart_on must be an exception class or a tuple of them, not {restart_on!r:.80}"
            )
        self.activate()
        worker = SimulatedWorker(self.simulation, partial(function, *arguments), restart_on)
        self.workers[worker.name] = worker
        return worker

    @contextmanager
    def checked(self) -> Iterator[None]:
        """Fail a scenario that would otherwise pass without having run all of its code."""
        try:
            yield
        except Exception as error:
            if self.simulation.refusal is None:  # otherwise that is the likely cause
                self._note_exits(error)
                raise
        if self.simulation.refusal is not None:
            raise self.simulation.refusal
        for name, worker in self.workers.items():
            if not worker.process.is_stopped:
                raise ScenarioError(
                    f"worker {name} is still running at the end: `await worker.wait()`, or "
                    "`await world.crash(worker.name)`"
                )

    def _note_exits(self, error: Exception) -> None:
        """Point at servers that have logged an error and returned, as Celery's worker does."""
        for name, worker in self.workers.items():
            is_asked = signals_of(worker.process).was_signalled
            if worker.unnoticed_exit_s is not None and not is_asked:
                error.add_note(
                    f"Worker {name} had already exited at {worker.unnoticed_exit_s:.3f} s. If it "
                    "should have kept running, it has failed to start or given up: see its log."
                )

    def end(self) -> None:
        """Kill all processes, and release their tasks, which must be cancelled already."""
        lives = [process for worker in self.workers.values() for process in worker.lives]
        self._unfinished = [process for process in lives if process.is_alive]
        self.patches.push(self.simulation.after_run)  # last, so that it is closed first
        with ExitStack() as stack:  # every task is released, even if an exit callback fails
            for process in lives:
                stack.callback(process.release)
                stack.callback(process.kill)

    def explain_waits(self, message: str) -> Iterator[str]:
        """After the run, replace the tasks in a message with the stacks of unfinished workers."""
        running = {each.name for each in self._unfinished if not any(each.last_stacks)}
        hidden = tuple(f"  {name} waits at " for name in self.workers.keys() - running)
        yield from (line for line in message.splitlines() if not line.startswith(hidden))
        for process in self._unfinished:
            for stack in filter(None, process.last_stacks):
                yield f"{process.name} had not finished. Its stack:\n{stack}"

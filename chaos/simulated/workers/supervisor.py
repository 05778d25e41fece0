"""Starts, kills and restarts the workers of a simulated world."""

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import Context
from functools import partial
from importlib.util import find_spec
from typing import Any, Final

import trio

from chaos.errors import ScenarioError
from chaos.simulated.cluster import WALL_START_MS
from chaos.simulated.workers.boundary import detect_escapes
from chaos.simulated.workers.clients import simulate_clients
from chaos.simulated.workers.clocks import simulate_clock
from chaos.simulated.workers.concurrency import join_threads, simulate_threading
from chaos.simulated.workers.event_loops import simulate_asyncio
from chaos.simulated.workers.patches import Patches, simulate_runtime
from chaos.simulated.workers.pools import simulate_pools
from chaos.simulated.workers.private_names import check_support
from chaos.simulated.workers.process import Gates, Process, Simulation
from chaos.simulated.workers.redis.addresses import Addresses
from chaos.simulated.workers.redis.server import RedisServer
from chaos.simulated.workers.signals import simulate_signals
from chaos.simulated.workers.threads import WorkerThread
from chaos.simulated.workers.watchdog import Hung, Watchdog
from chaos.simulated.workers.world_calls import serve_world_calls
from chaos.world import Worker
from cluster.client.drivers.limits import FRAME_BYTES_MAX
from cluster.environment import SimulatedEnvironment, random_stream
from cluster.errors import ClusterError
from cluster.net.interface import ConnectionLimits


class SimulatedWorker(Worker):
    """A function and the processes that have run it, of which only the last can be alive."""

    def __init__(self, simulation: Simulation, function: Callable[[], Any]) -> None:
        self.name = simulation.world.new_client()
        self.lives: Final[list[Process]] = []
        self.will_restart = False
        """Whether `wait` continues after a kill."""
        self._simulation: Final = simulation
        self._function: Final = function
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
        if self._ended.is_set():
            self._ended = trio.Event()
        process.spawn(partial(self._live, process))

    def kill(self) -> None:
        """End the current process."""
        self.process.kill()
        if not self.will_restart:
            self._ended.set()

    async def wait(self) -> Any:
        """See `Worker.wait`."""
        __tracebackhide__ = True
        await self._ended.wait()
        if self._error is not None:
            raise self._error
        return self._result

    async def _live(self, process: Process) -> None:
        __tracebackhide__ = True
        try:
            result = await self._call(process)
            await join_threads(process)
            self._result = result
        except Hung:
            raise
        except BaseException as error:
            await trio.lowlevel.checkpoint_if_cancelled()  # errors while unwinding do not count
            error.add_note(f"raised in worker {self.name}")
            if isinstance(error, ClusterError) and self._simulation.on_point is not None:
                error.add_note("Faults make calls fail. If that is acceptable, catch ClusterError.")
            if not self._ended.statistics().tasks_waiting:
                raise
            self._error = error
        self.kill()  # background threads and tasks end with the process

    async def _call(self, process: Process) -> Any:
        """Call the function in a thread. An async one only returns its coroutine there."""
        __tracebackhide__ = True
        if self._simulation.start_delay_s is not None:
            await trio.sleep(self._simulation.start_delay_s(self.name))
        try:
            result = await WorkerThread(process, self._function, Context()).serve()
            return await result if inspect.iscoroutine(result) else result
        except SystemExit as ending:
            if ending.code:
                raise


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
        self._has_django = False
        self._unfinished: list[Process] = []

    def activate(self) -> None:
        """Start redirecting application code to the simulation. This is idempotent."""
        check_support()
        if not self.is_active:
            self.is_active = True
            scenario = Process(self.simulation, "the scenario")
            self.patches.push(scenario.at_exit)
            trio.lowlevel.add_instrument(Gates(self.patches.enter_context(Watchdog())))
            simulate_runtime(self.patches, scenario)
            simulate_clock(self.patches, self.simulation.world.now_s)
            simulate_threading(self.patches)
            simulate_pools(self.patches, self.simulation)
            serve_world_calls(self.patches, self.simulation.world)
            simulate_asyncio(self.patches)
            simulate_signals(self.patches)
            simulate_clients(self.patches)
            detect_escapes(self.patches)
        if "django.conf" in sys.modules and not self._has_django:
            from chaos.simulated.workers.django import simulate_django  # noqa: PLC0415 - optional

            self._has_django = True
            simulate_django(self.patches)

    def simulate_redis(self, addresses: Addresses = True) -> None:
        """Send Redis connections to in-memory servers, or to the ordered port of the nodes."""
        if find_spec("redis") is None:
            raise ScenarioError("redis=True needs redis-py: pip install redis")
        from chaos.simulated.workers.redis.redis_py import simulate_redis_py  # noqa: PLC0415 - optional

        self.activate()
        self.redis = RedisServer(self.simulation, self.patches, addresses)
        simulate_redis_py(self.patches, self.redis)

    def start(self, function: Any, *arguments: Any) -> SimulatedWorker:
        """Start a new worker."""
        is_generator = inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
        if is_generator or not callable(function):
            raise ScenarioError(
                f"a worker needs a function followed by its arguments, not {function!r:.80}"
            )
        self.activate()
        worker = SimulatedWorker(self.simulation, partial(function, *arguments))
        self.workers[worker.name] = worker
        return worker

    @contextmanager
    def checked(self) -> Iterator[None]:
        """Fail a scenario that would otherwise pass without having run all of its code."""
        try:
            yield
        except Exception:
            if self.simulation.refusal is None:  # otherwise that is the likely cause
                raise
        if self.simulation.refusal is not None:
            raise self.simulation.refusal
        for name, worker in self.workers.items():
            if not worker.process.is_stopped:
                raise ScenarioError(
                    f"worker {name} is still running at the end: `await worker.wait()`, or "
                    "`await world.crash(worker.name)`"
                )

    def end(self) -> None:
        """Kill all processes, and release their tasks, which must be cancelled already."""
        lives = [process for worker in self.workers.values() for process in worker.lives]
        self._unfinished = [process for process in lives if process.is_alive]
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

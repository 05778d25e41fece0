"""Gives each simulated process its own clients, whatever addresses the application has configured.

Workers share module-level objects, such as a blocking client or a cached function. Everything that
these keep for one process is stored in `Process.local` instead, so it starts empty after a restart
and for each seed. The client has no hooks for this, because real calls would pay for them.
"""

import os
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from contextvars import copy_context
from functools import partial
from typing import Any, Final

import attrs
import trio

from chaos.simulated.cluster import PORT
from chaos.simulated.workers.descriptions import key_text, request_text, result_text
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import (
    AFTER_REQUEST,
    BEFORE_REQUEST,
    SUBJECTS_MAX,
    Point,
    is_importing,
    point_here,
)
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import (
    WorkerThread,
    block_on,
    current_worker_thread,
    on_loop,
    wait_at,
)
from chaos.world.names import needs_nodes
from cluster.client import Cache, blocking, caching
from cluster.client import trio as trio_client
from cluster.client.adapters.location import Location
from cluster.client.caching.results.codec import ResultCodec
from cluster.client.drivers import host, trio_block
from cluster.client.drivers.access import ClientAccess
from cluster.client.drivers.background import result_of
from cluster.client.drivers.base import Block
from cluster.client.drivers.on_trio import TrioDriver
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    TouchOperation,
    WriteOperation,
)
from cluster.client.methods import error_log
from cluster.client.methods.arguments import URL_VARIABLE, CacheSettings, near_cache, near_identity
from cluster.client.near.shared_table import PlainMemory
from cluster.core.storage.record import FIXED_EXPIRY
from cluster.core.telemetry.calls import Call
from cluster.core.telemetry.log_throttle import LogThrottle
from cluster.core.types import MS_PER_S
from cluster.environment import SimulatedEnvironment
from cluster.errors import WrongContext

PLACEHOLDER: Final = f"simulated.invalid:{PORT}"
"""The address of applications that have none. It is never dialled."""
_REPLIES: Final = {
    AtomicOperation: ("AtomicReply",),
    DeleteOperation: ("WriteReply", "ReplicaWriteReply"),
    ReadOperation: ("ReadReply", "ReplicaReadReply"),
    TouchOperation: ("TouchReply",),
    WriteOperation: ("WriteReply", "ReplicaWriteReply"),
}
_WRITES: Final = (AtomicOperation, DeleteOperation, TouchOperation, WriteOperation)


def simulate_clients(patches: Patches) -> None:
    """Redirect the trio client, the blocking client, and everything that is built on them."""
    patches.reuse(_redirect_clients)
    patches.set(error_log, "_lines", LogThrottle())
    if URL_VARIABLE not in os.environ:
        os.environ[URL_VARIABLE] = f"hypercache://{PLACEHOLDER}"
        patches.callback(os.environ.pop, URL_VARIABLE, None)


def _redirect_clients(patches: Patches) -> None:
    patches.redirect(host, "now", lambda process, _: process.simulation.world.now_s())
    patches.redirect(trio_block, "opened", _opened)
    patches.redirect(trio_client, "near_cache", simulated_near_cache)
    patches.redirect(blocking.Cache, "_begin", lambda *_: None)  # `_session` begins it when needed
    patches.redirect(blocking.Cache, "_start", _start)
    patches.redirect(blocking.Cache, "_session", _session)
    patches.redirect(blocking, "elsewhere", _wrong_place)
    patches.redirect(Location, "begin_call", _begin_call)
    patches.set(caching._Results, "_codec", _CodecPerProcess())  # noqa: SLF001 - see the module


def add_fault_points(driver: Any, reach: Callable[[Point], bool]) -> None:
    """Make a trio driver visit a fault point before and after each request."""
    run = driver.run

    async def run_between_points(operation: BatchOperation, name: str = "") -> None:
        send = partial(run, operation, name)
        await _request(driver, operation, name, point_here(BEFORE_REQUEST), reach, send)

    driver.run = run_between_points


async def _request(
    driver: TrioDriver,
    operation: BatchOperation,
    name: str,
    here: Point,
    reach: Callable[[Point], bool],
    send: Callable[[], Awaitable[object]],
) -> None:
    ttl_ms = getattr(operation, "ttl_ms", 0)
    ttl_s = ttl_ms / MS_PER_S if ttl_ms < FIXED_EXPIRY else 0.0
    point = attrs.evolve(
        here,
        call=request_text(name, operation, ttl_s),
        subjects=tuple(map(key_text, operation.keys[:SUBJECTS_MAX])),
        request=name,
        key=operation.keys[0] if isinstance(operation, _WRITES) else b"",
        replies=next((each for kind, each in _REPLIES.items() if isinstance(operation, kind)), ()),
        content=zlib.crc32(b"".join([*operation.keys, *getattr(operation, "bodies", ())])),
        timeout_s=operation.deadline - driver.now(),
    )
    if reach(point):
        await trio.lowlevel.checkpoint()
        operation.deadline = driver.now() + point.timeout_s  # a pause precedes the timeout's start
    await send()
    outcome = operation.outcomes[0] if point.key else None
    stamp = outcome[0] if isinstance(outcome, tuple) else outcome
    has_written = isinstance(stamp, bytes) and bool(stamp)
    point = attrs.evolve(point, moment=AFTER_REQUEST, result=result_text(operation))
    if reach(attrs.evolve(point, ttl_s=ttl_s) if has_written else point):
        await trio.lowlevel.cancel_shielded_checkpoint()


def _wrong_place(process: Process, elsewhere: Callable[[str], Exception], what: str) -> Exception:
    if current_worker_thread() is None:
        return _only_in_workers(process)
    return process.simulation.refuse(
        elsewhere(what)
    )  # in asyncio, where it fails in production too


def _only_in_workers(process: Process) -> Exception:
    error = WrongContext(
        "this client needs a worker of its kind: use `await world.run_worker(function)`, with a "
        "plain function for the blocking client"
    )
    return process.simulation.refuse(error)


def _route(
    process: Process, access: ClientAccess
) -> tuple[list[str], SimulatedEnvironment, ClientAccess]:
    """Return the seeds, environment and access of a new client."""
    if process.environment is None:
        raise _only_in_workers(process)
    world: Any = process.simulation.world
    if not world.nodes:
        raise process.simulation.refuse(needs_nodes("a HyperCache client"))

    def record(call: Call) -> None:
        if process.is_alive:
            world.traces.called(process.name, call)

    environment = process.environment.with_new_seed()
    environment.on_call = record
    seeds = [f"{node}:{PORT}" for node in world.nodes]
    # The application's token is meant for its real cluster, like its addresses.
    is_open = all(life.node.identities.authority.is_open for life in world.cluster.lives.values())
    token = None if is_open else access.token
    return seeds, environment, ClientAccess(token=token, direct=access.direct)


@asynccontextmanager
async def _opened(
    process: Process,
    opened: Callable[..., Any],
    seeds: list[str],
    codec: str,
    environment: object,
    timeout_s: float,
    access: ClientAccess,
    **options: Any,
) -> AsyncIterator[TrioDriver]:
    is_applications = not isinstance(environment, SimulatedEnvironment)
    if is_applications:
        seeds, environment, access = _route(process, access)
    async with opened(seeds, codec, environment, timeout_s, access, **options) as driver:
        if is_applications:
            add_fault_points(driver, process.reach)
        yield driver


def simulated_near_cache(
    process: Process,
    create: Callable[..., Any],
    settings: CacheSettings,
    driver: Any,
    _now: object,
    identity: bytes,
    **options: Any,
) -> Any:
    """Create a near cache. A shared one is kept in this run's memory instead of a file."""
    near, memories = settings.near, process.simulation.near_memories
    if near is not None and near.shared and isinstance(near.shared, bool | str):
        memory = memories.setdefault((identity, near.bytes), PlainMemory(near.bytes))
        settings = attrs.evolve(settings, near=attrs.evolve(near, shared=memory))
    return create(settings, driver, driver.now, identity, **options)


def _session(process: Process, _original: object, cache: blocking.Cache) -> Cache:
    """Return this process's session. It outlives garbage collection, whose timing could vary."""

    def begin() -> Cache:
        seeds, codec, settings, access = cache._arguments  # noqa: SLF001 - see the module
        driver = _BlockingDriver(process, codec, access)
        identity = near_identity(settings.near, seeds, access)
        near = simulated_near_cache(
            process, near_cache, settings, driver, None, identity, rest_every=1
        )
        return Cache(driver, settings, near)

    return process.local(cache, begin)


def _start(_: Process, start: Callable[..., None], cache: blocking.Cache) -> None:
    if not is_importing():  # a module-level client connects in each worker, as after a fork
        start(cache)


def _begin_call(process: Process, begin_call: Callable[[Location], Any], shared: Location) -> Any:
    return begin_call(process.local(shared, partial(shared.copy_at, PLACEHOLDER)))


class _CodecPerProcess:
    """Replaces the codec of cached functions, which remembers the classes that it has seen."""

    def __get__(self, results: Any, _owner: type) -> Any:
        if (process := current_process()) is None:
            return vars(results)["_codec"]
        return process.local(results, partial(ResultCodec, vars(results)["_function"]))

    def __set__(self, results: object, codec: ResultCodec) -> None:
        vars(results)["_codec"] = codec


class OnTrioDriver:
    """The common part of the drivers that pass a thread's requests to a trio driver."""

    def __init__(self, process: Process, codec: Any, access: ClientAccess) -> None:
        seeds, environment, access = _route(process, access)
        nursery = process.simulation.nursery
        create = partial(TrioDriver, seeds, environment, nursery, codec, access, "")
        self.process: Final = process
        self._driver: Final[TrioDriver] = on_loop(create)
        self._is_started = False
        self.core: Final = self._driver.core
        self.rng: Final = self._driver.rng
        self.signature: Final = self._driver.signature
        self.now: Final = self._driver.now
        self.statistics: Final = self._driver.statistics

    @property
    def is_closed(self) -> bool:
        """See `Driver`."""
        return self._driver.is_closed

    def deadline(self, timeout_s: float) -> float:
        """See `Driver`."""
        return self._driver.deadline(timeout_s)

    def _prepare(self, operation: BatchOperation, name: str) -> Callable[[], Awaitable[None]]:
        """Return a trio function that runs an operation with the caller's place and context."""
        send = partial(copy_context().run, self._driver.run, operation, name)
        here = point_here(BEFORE_REQUEST)
        return partial(_request, self._driver, operation, name, here, self.process.reach, send)


class _BlockingDriver(OnTrioDriver):
    """A `Driver` for worker threads. It behaves like `ThreadsDriver`."""

    def __init__(self, process: Process, codec: Any, access: ClientAccess) -> None:
        super().__init__(process, codec, access)
        self.waits: Final[list[trio.CancelScope]] = []
        """The waits for events, which end when the client is closed."""

    def start(self, timeout_s: float, *, required: bool = True) -> None:
        self._is_started = True
        block_on(self.process, partial(self._driver.start, timeout_s, required=required))

    def close(self) -> None:
        on_loop(self._close)

    def _close(self) -> None:
        self._driver.close()
        for wait in self.waits:
            wait.cancel()

    async def run(self, operation: BatchOperation, name: str = "") -> None:
        if not self._is_started:
            self.start(0.0, required=False)
        block_on(self.process, self._prepare(operation, name))

    async def sleep(self, seconds: float) -> None:
        if seconds > 0:
            await self.new_event().wait(seconds)
        else:  # after an answer from memory, such as a near cache hit
            wait_at(self.process, point_here(AFTER_REQUEST), 0)

    def new_event(self) -> "_Event":
        return _Event(self)

    def new_block(self) -> AbstractContextManager[Block]:
        return nullcontext(self)

    def cancel(self) -> None:
        """Do nothing: as in a real thread, the block of a lost lock continues."""

    def start_soon(self, function: Callable[..., Any], *arguments: Any) -> None:
        def work() -> None:
            coroutine: Coroutine[Any, Any, None] = function(*arguments)
            result_of(coroutine)

        thread = WorkerThread(self.process, work, copy_context())
        on_loop(partial(self.process.spawn, thread.serve))

    def finish(self, function: Callable[[], Awaitable[None]], _limit_s: float) -> Awaitable[None]:
        return function()


class _Event:
    """A `OneShotEvent` for worker threads."""

    def __init__(self, driver: _BlockingDriver) -> None:
        self._driver: Final = driver
        self._event: Final = trio.Event()
        self.is_set: Final = self._event.is_set

    def set(self) -> None:
        on_loop(self._event.set)

    async def wait(self, timeout_s: float) -> bool:
        if not (self.is_set() or self._driver.is_closed):
            block_on(self._driver.process, partial(self._wait, max(0.0, timeout_s)))
        return self.is_set() or self._driver.is_closed

    async def _wait(self, timeout_s: float) -> None:
        with trio.move_on_after(timeout_s) as scope:
            self._driver.waits.append(scope)
            await self._event.wait()
        self._driver.waits.remove(scope)

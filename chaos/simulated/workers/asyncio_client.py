"""Connects the asyncio client to the simulated network, through a trio driver.

Applications keep their client in a place that workers share, such as `app.state`. So a worker may
find the client of another one there. It then gets its own, with the same settings.
"""

import asyncio
from collections.abc import Awaitable, Callable
from copy import copy
from functools import cached_property, partial
from types import SimpleNamespace
from typing import Any, Final

from chaos.simulated.workers.clients import OnTrioDriver, simulated_near_cache
from chaos.simulated.workers.loop_bridge import NEEDS_ASYNCIO_RUN, in_trio
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import AFTER_REQUEST, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import STEP_S, on_loop, visit
from cluster.client import asyncio as client
from cluster.client import limiting
from cluster.client.drivers import on_asyncio
from cluster.client.drivers.access import ClientAccess
from cluster.client.machine.operation import BatchOperation
from cluster.client.methods.arguments import near_cache, near_identity
from cluster.errors import WrongContext

_get: Final = object.__getattribute__


def simulate_asyncio_client(patches: Patches) -> None:
    """Redirect the asyncio client."""
    caches: list[client.Cache] = []
    patches.callback(_detach, caches)
    patches.redirect(client.Cache, "__init__", partial(_create, caches))
    patches.redirect(client, "elsewhere", _needs_asyncio)
    patches.redirect(client, "AsyncioDriver", lambda process, _, *more: _Driver(process, *more))
    patches.redirect(client, "near_cache", _near_cache)
    patches.set(client.Cache, "__getattribute__", lambda cache, name: _get(_own(cache), name))
    patches.redirect(limiting, "counter_of", lambda _, get, cache, *more: get(_own(cache), *more))


def _create(caches: Any, _: Process, create: Any, cache: Any, driver: Any, *more: Any) -> None:
    create(cache, driver, *more)
    if isinstance(driver, _Driver):
        caches.append(cache)


def _detach(caches: list[Any]) -> None:
    """Close the clients, and drop their references to the run. FastAPI keeps every app for good."""
    for cache in caches:
        fields = vars(driver := vars(cache)["_driver"])
        vars(cache).update(_near=None, _runner=driver)
        fields.update(dict.fromkeys(("process", "core", "now", "rng", "signature", "_tasks")))
        fields["statistics"] = partial(copy, driver.statistics())
        fields["_driver"] = SimpleNamespace(is_closed=True)


def _needs_asyncio(process: Process, *_: object) -> Exception:
    error = WrongContext(f"the asyncio client needs asyncio, but {NEEDS_ASYNCIO_RUN}")
    return process.simulation.refuse(error)


def _near_cache(
    process: Process, _create: object, settings: Any, driver: Any, *_: Any, **__: Any
) -> Any:
    driver.settings = settings
    seeds, _codec, access = driver.arguments
    identity = near_identity(settings.near, seeds, access)
    return simulated_near_cache(process, near_cache, settings, driver, None, identity, rest_every=1)


def _own(cache: Any) -> Any:
    """Return the calling worker's version of a client."""
    driver, process = _get(cache, "__dict__").get("_driver"), current_process()
    if not isinstance(driver, _Driver) or process is None or process is driver.process:
        return cache

    def create() -> client.Cache:
        own = _Driver(process, *driver.arguments)
        return client.Cache(own, driver.settings, _near_cache(process, None, driver.settings, own))

    return cache if process.environment is None else process.local(cache, create)


class _Driver(OnTrioDriver):
    """Behaves like `AsyncioDriver`, from which it takes everything that concerns tasks."""

    _real: Any = on_asyncio.AsyncioDriver
    finish, _start, _elsewhere = _real.finish, _real._start, _real._elsewhere  # noqa: SLF001 - no hooks
    new_event, new_block = on_asyncio._Event, on_asyncio._Block  # noqa: SLF001
    settings: Any

    def __init__(self, process: Process, seeds: Any, codec: Any, access: ClientAccess) -> None:
        super().__init__(process, codec, access)
        self.arguments: Final = seeds, codec, access
        self._tasks: Final = set[asyncio.Task[None]]()

    @cached_property
    def _loop(self) -> asyncio.AbstractEventLoop:
        return asyncio.get_running_loop()

    def deadline(self, timeout_s: float) -> float:
        if asyncio._get_running_loop() is not self._loop:  # noqa: SLF001 - documented
            raise self._elsewhere()
        return super().deadline(timeout_s)

    async def start(self, timeout_s: float, *, required: bool) -> None:
        self._is_started, self._loop = True, asyncio.get_running_loop()
        await in_trio(partial(self._driver.start, timeout_s, required=required))

    async def close(self) -> None:
        if self.is_closed:
            return
        is_here = asyncio.get_running_loop() is self._loop
        if not (is_here or self._loop.is_closed()):
            raise self._elsewhere()
        on_loop(self._driver.close)
        if is_here and (tasks := self._tasks - {asyncio.current_task()}):
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    async def run(self, operation: BatchOperation, name: str = "") -> None:
        if not self._is_started:
            await self.start(0.0, required=False)
        await in_trio(self._prepare(operation, name))

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:  # after an answer from memory, such as a near cache hit
            visit(self.process, point_here(AFTER_REQUEST))
        await self.new_event().wait(max(seconds, STEP_S))  # unlike a sleep, this is no fault point

    def start_soon(self, function: Callable[..., Awaitable[None]], *arguments: Any) -> None:
        self._start(function, *arguments).origin = []  # no line of the application waits for it

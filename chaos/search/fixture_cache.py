"""The cache that the function-scoped fixtures of a simulated test use instead of the real one.

Fixtures run before the simulation exists. Their values are kept here, and written to the simulated
cluster when the run starts. That is how a session from `admin_client` reaches the workers.
"""

import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

import pytest

from chaos.simulated.workers.descriptions import key_text
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import point_here
from chaos.simulated.world import SimulatedWorld
from cluster.client import blocking
from cluster.client.drivers.on_threads import ThreadsDriver
from cluster.client.machine.operation import (
    AtomicOperation,
    BatchOperation,
    DeleteOperation,
    ReadOperation,
    WriteOperation,
)
from cluster.client.methods.calls import single
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage import record
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Level

STAMP: Final = (1).to_bytes(STAMP_BYTES, "big")
WRITE_S: Final = 30.0
USE_A_WORKER: Final = "Do it in the test, with `await world.run_worker(function)`"
IS_REQUESTED: Final = ContextVar("is_requested", default=False)
"""Whether the running fixture is a parameter of the test. Others may serve only other tests."""


class FixtureCache:
    """Serves the blocking clients of this thread, outside the simulation, until `patches` close."""

    def __init__(self, patches: Patches) -> None:
        self._values: Final = dict[bytes, tuple[bytes, int]]()
        """The body and the TTL in milliseconds of each key."""
        self._requested: Final = set[bytes]()
        self._has_run = False
        thread = threading.current_thread()

        def replace(owner: type, name: str, instead: Callable[..., Any]) -> None:
            original = getattr(owner, name)

            def method(client: object, *args: Any, **kwargs: Any) -> Any:
                if threading.current_thread() is thread and current_process() is None:
                    return instead(*args, **kwargs)
                return original(client, *args, **kwargs)

            patches.set(owner, name, method)

        replace(ThreadsDriver, "run", self._run)
        replace(blocking.Cache, "clear", self._clear)

    async def copy_to(self, world: SimulatedWorld) -> None:
        """Write the values to the simulated cluster."""
        self._has_run = True
        if self._values:
            keys = {key_text(key): key in self._requested for key in self._values}
            world.supervisor.simulation.fixture_keys |= keys
            async with world.cluster.client_at("fixtures") as cache:
                driver = cache._driver  # noqa: SLF001 - the values are encoded already
                for key, (body, ttl_ms) in self._values.items():
                    deadline = driver.deadline(WRITE_S)
                    operation = WriteOperation(Level.ALL, deadline, [key], [body], ttl_ms)
                    await driver.run(operation)
                    single(operation.outcomes)
        self._values.clear()

    def _clear(self, prefix: str | bytes = b"", **_: object) -> None:
        start = prefix.encode() if isinstance(prefix, str) else prefix
        for key in [key for key in self._values if key.startswith(start)]:
            del self._values[key]

    async def _run(self, operation: BatchOperation, name: str = "") -> None:
        for index, key in enumerate(operation.keys):
            operation.set_outcome(index, self._apply(operation, name, index, key))

    def _apply(self, operation: BatchOperation, name: str, index: int, key: bytes) -> object:
        __tracebackhide__ = True
        found = record.make(STAMP, self._values[key][0]) if key in self._values else None
        if isinstance(operation, ReadOperation):
            # A check in the project's own teardown would pass without having seen anything.
            if self._has_run and name != "delete" and not point_here("").library:
                pytest.fail(f"the simulated cache cannot be read after the run. {USE_A_WORKER}")
            return found
        if IS_REQUESTED.get():
            self._requested.add(key)
        if isinstance(operation, DeleteOperation):
            self._values.pop(key, None)
            return STAMP
        if isinstance(operation, WriteOperation):
            self._values[key] = operation.bodies[index], operation.ttl_ms
            return STAMP
        if isinstance(operation, AtomicOperation) and operation.kind is AtomicKind.ADD:
            self._values.setdefault(key, (operation.bodies[index], operation.ttl_ms))
            return (b"" if found else STAMP), found
        if isinstance(operation, AtomicOperation) and operation.kind is AtomicKind.DELETE:
            return (STAMP if self._values.pop(key, None) else b""), None
        pytest.fail(f"a fixture of a simulated test cannot use the cache's {name}. {USE_A_WORKER}")

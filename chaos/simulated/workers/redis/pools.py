"""Gives each process its own redis-py pools and connections, as a fork would.

Workers share module-level clients. So the attributes that hold sockets and connections are
replaced with descriptors, which keep one value for each process. The object itself keeps the value
for use outside the test, such as a connection to a real Redis.
"""

from collections.abc import Callable, Hashable
from typing import Any, Final

import redis
import redis.asyncio

from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.process import Process

Create = Callable[[Any, Any], Any]
"""Returns the initial value of an attribute, given its object and an existing value."""


def _empty(_: object, value: object) -> object:
    return type(value)()


def _nothing(*_: object) -> None:
    return None


def _free_slots(pool: Any, _: object) -> object:
    slots = pool.queue_class(pool.max_connections)
    while not slots.full():
        slots.put_nowait(None)
    return slots


def _parser(connection: Any, parser: Any) -> object:
    return type(parser)(socket_read_size=connection._socket_read_size)  # noqa: SLF001 - no getter


_POOL: Final[dict[str, Create]] = dict.fromkeys(
    ("_available_connections", "_in_use_connections", "_created_connections"), _empty
)
_BLOCKING_POOL: Final[dict[str, Create]] = {"_connections": _empty, "pool": _free_slots}
_ATTRIBUTES: Final[dict[type, dict[str, Create]]] = {
    redis.ConnectionPool: _POOL,
    redis.BlockingConnectionPool: _BLOCKING_POOL,
    redis.connection.AbstractConnection: {"_sock": _nothing, "_parser": _parser},
    # RQ stores the server's version on the client, and would ask for it only in the first run.
    redis.Redis: {"__rq_redis_server_version": _nothing},
    redis.asyncio.ConnectionPool: _POOL,
    redis.asyncio.BlockingConnectionPool: _BLOCKING_POOL,
    redis.asyncio.connection.AbstractConnection: {
        "_reader": _nothing, "_writer": _nothing, "_parser": _parser,
    },
    redis.asyncio.Redis: {"connection": _nothing},
}  # fmt: skip


def separate_pools(patches: Patches) -> None:
    """Keep state per process. All code outside the simulation counts as one more process."""
    outside: dict[Hashable, Any] = {}
    for owner, attributes in _ATTRIBUTES.items():
        for name, create in attributes.items():
            patches.set(owner, name, _PerProcess(name, create, outside))
    has_property = isinstance(vars(redis.ConnectionPool).get("connection_kwargs"), property)
    name = "_connection_kwargs" if has_property else "connection_kwargs"
    patches.set(redis.ConnectionPool, name, _Settings(name, lambda _, value: {**value}, outside))
    patches.redirect(redis.ConnectionPool, "__init__", _create_pool)


class _PerProcess:
    """A descriptor with a value for each process."""

    def __init__(self, name: str, create: Create, outside: dict[Hashable, Any]) -> None:
        self._name, self._create, self._outside = name, create, outside

    def _values(self, instance: object) -> dict[str, Any]:
        """Keep the instance alive, so that its id is unique and no finalizer runs."""
        key, process = (_PerProcess, id(instance)), current_process()
        new: dict[str, Any] = {"": instance}
        return process.local(key, new.copy) if process else self._outside.setdefault(key, new)

    def __get__(self, instance: object, _owner: type) -> Any:
        if instance is None:
            return self
        if self._name not in vars(instance):
            raise AttributeError(self._name)
        values = self._values(instance)
        if self._name not in values:
            values[self._name] = self._create(instance, vars(instance)[self._name])
        return values[self._name]

    def __set__(self, instance: object, value: object) -> None:
        if self._name not in vars(instance):
            vars(instance)[self._name] = self._create(instance, value)
        self._values(instance)[self._name] = value


class _Settings(_PerProcess):
    """A pool's settings, which an RQ worker changes. Workers start with those of the test."""

    def _values(self, instance: object) -> dict[str, Any]:
        process = current_process()
        return super()._values(instance) if process and process.environment else vars(instance)

    def __set__(self, instance: object, value: object) -> None:
        vars(instance).setdefault(self._name, value)  # the constructor still adds to it
        self._values(instance)[self._name] = value


def _create_pool(process: Process, create: Callable[..., None], *args: Any, **kwargs: Any) -> None:
    """A pool draws a random id, which must not shift later UUIDs if only one run creates it."""
    rng = process.entropy.__self__  # type: ignore[attr-defined]
    state = rng.getstate()
    create(*args, **kwargs)
    rng.setstate(state)

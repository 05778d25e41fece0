"""Gives each process its own redis-py or valkey-py pools and connections, as a fork would.

Workers share module-level clients. So the attributes that hold sockets and connections are
replaced with descriptors, which keep one value for each process. The object itself keeps the value
for use outside the test, such as a connection to a real Redis.
"""

import asyncio
import socket
from collections.abc import Callable
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import current_host, rules_of
from chaos.simulated.workers.patches import Patches, current_worker
from chaos.simulated.workers.private_names import expected_names
from chaos.simulated.workers.process import Process

READ_BYTES: Final = 65536
OWN_SOCKET: Final = (
    "{} brings its own socket, so it cannot reach the simulated Redis. With redis=True, use the "
    "real redis-py client and its connection classes instead of a fake: no server is contacted"
)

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


def _parser(_: object, parser: Any) -> object:
    return type(parser)(socket_read_size=READ_BYTES)


_CREATE: Final[dict[str, Create]] = {
    "_available_connections": _empty, "_in_use_connections": _empty, "_created_connections": _empty,
    "_connections": _empty, "pool": _free_slots,
    "_sock": _nothing, "_reader": _nothing, "_writer": _nothing, "_parser": _parser,
}  # fmt: skip
_REAL: Final = {"_sock": socket.socket, "_writer": asyncio.StreamWriter}


def separate_pools(patches: Patches, package: str) -> None:
    """Keep the state of a package's clients per process. Fixtures count as one more process."""
    blocking: Any = import_module(package)
    modules = [blocking]
    if find_spec(f"{package}.asyncio"):  # since redis-py 4.2
        modules.append(import_module(f"{package}.asyncio"))
        patches.set(getattr(modules[1], package.title()), "connection", PerProcess("connection"))
    for module in modules:
        for kind in ("Connection", "ConnectionPool", "BlockingConnectionPool"):
            owner = getattr(module, kind)
            if kind == "Connection":  # the base of all connection classes
                owner = vars(module.connection).get("AbstractConnection", owner)
            for name in _CREATE.keys() & expected_names(f"{module.__name__}:{kind}"):
                patches.set(owner, name, PerProcess(name, _CREATE[name]))
    # RQ stores the server's version on the client, and would ask for it only in the first run.
    name = "__rq_redis_server_version"
    patches.set(getattr(blocking, package.title()), name, PerProcess(name))
    pool = blocking.ConnectionPool
    has_property = isinstance(vars(pool).get("connection_kwargs"), property)
    name = "_connection_kwargs" if has_property else "connection_kwargs"
    patches.set(pool, name, _Settings(name, lambda _, value: {**value}))
    patches.redirect(pool, "__init__", _create_pool)


class PerProcess:
    """A descriptor with a value for each process."""

    def __init__(self, name: str, create: Create = _nothing) -> None:
        self._name, self._create = name, create

    def _values(self, instance: object) -> dict[str, Any]:
        """Keep the instance alive, so that its id is unique and no finalizer runs."""
        if (host := current_host()) is None:
            return vars(instance)
        return host.local((PerProcess, id(instance)), lambda: {"": instance})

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
        __tracebackhide__ = True
        is_fake = not issubclass(type(value), (type(None), _REAL.get(self._name, object)))
        if is_fake and (host := current_host()):
            name = f"{type(instance).__module__}.{type(instance).__qualname__}"
            raise rules_of(host).refuse(NotPossible(OWN_SOCKET.format(name)))
        if self._name not in vars(instance):
            vars(instance)[self._name] = self._create(instance, value)
        self._values(instance)[self._name] = value


class _Settings(PerProcess):
    """A pool's settings, which an RQ worker changes. Workers start with those of the test."""

    def _values(self, instance: object) -> dict[str, Any]:
        return super()._values(instance) if current_worker() else vars(instance)

    def __set__(self, instance: object, value: object) -> None:
        vars(instance).setdefault(self._name, value)  # the constructor still adds to it
        self._values(instance)[self._name] = value


def _create_pool(process: Process, create: Callable[..., None], *args: Any, **kwargs: Any) -> None:
    """A pool draws a random id, which must not shift later UUIDs if only one run creates it."""
    rng = process.entropy.__self__  # type: ignore[attr-defined]
    state = rng.getstate()
    create(*args, **kwargs)
    rng.setstate(state)

"""Redirects redis-py to the simulated Redis, and visits the fault points of its commands.

Only the socket is replaced, so redis-py's own parsers, timeouts, retries and exceptions apply.
Fault points are visited around `send_packed_command` and `read_response`, where the stack still
leads to the application, and no timeout is running.
"""

import asyncio
import os
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from typing import Any, Final

import attrs
import redis
import redis.asyncio
import trio

from chaos.errors import NotPossible
from chaos.simulated.workers.loop_bridge import in_trio
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import BEFORE_REQUEST, Point, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.redis.commands import SentCommand, take_values
from chaos.simulated.workers.redis.pools import separate_pools
from chaos.simulated.workers.redis.server import RedisServer, RelayedConnection
from chaos.simulated.workers.redis.sockets import ADDRESS, RedisEndpoint, RedisTransport, Socket
from chaos.simulated.workers.threads import block_on
from cluster.core.telemetry.calls import OK, Call

VERSION_MIN: Final = (5, 0)
CLASSES: Final = ("Connection", "SSLConnection", "UnixDomainSocketConnection")
LOCK_MODULES: Final = ("redis.lock", "redis.asyncio.lock")
NO_LUA: Final = "scripts, which redis-py's locks also use, need the `lua` extra: pip install lupa"
NO_FORK: Final = (
    "a forked process cannot use the simulated Redis: do the work in the worker itself, for "
    "example with RQ's SimpleWorker"
)
OWN_SOCKET: Final = (
    "{} brings its own socket, so it cannot reach the simulated Redis. With redis=True, use the "
    "real redis-py client and its connection classes instead of a fake: no server is contacted"
)
ONLY_IN_WORKERS: Final = (
    "with redis=True, only workers can use Redis: call it with `await world.run_worker(function)`"
)


def replace_sockets(patches: Patches, open_end: Callable[[], RedisEndpoint]) -> None:
    """Give all new connections an endpoint instead of a socket, and hide the existing ones."""
    if tuple(redis.VERSION[:2]) < VERSION_MIN:
        raise NotPossible(f"redis=True needs redis-py 5.0 or later, not {redis.__version__}")

    def connect(connection: Any) -> Socket:
        __tracebackhide__ = True
        if isinstance(end := open_end(), RelayedConnection):
            block_on(end.process, partial(end.connect, connection.socket_connect_timeout))
        return Socket(end, connection.socket_timeout)

    async def connect_async(connection: Any) -> None:
        __tracebackhide__ = True
        if isinstance(end := open_end(), RelayedConnection):
            await in_trio(partial(end.connect, connection.socket_connect_timeout))
        transport = RedisTransport(end, is_immediate=not isinstance(end, RelayedConnection))
        connection._reader, connection._writer = transport.reader, transport.open_writer()  # noqa: SLF001

    async def find_master(*_: object) -> object:
        return ADDRESS

    async def find_replicas(*_: object) -> object:
        return []

    separate_pools(patches)
    for name in CLASSES:
        patches.set(getattr(redis.connection, name), "_connect", connect)
        patches.set(getattr(redis.asyncio.connection, name), "_connect", connect_async)
    patches.set(redis.Sentinel, "discover_master", lambda *_: ADDRESS)
    patches.set(redis.Sentinel, "discover_slaves", lambda *_: [])
    patches.set(redis.asyncio.Sentinel, "discover_master", find_master)
    patches.set(redis.asyncio.Sentinel, "discover_slaves", find_replicas)
    hiredis = import_module("redis._parsers.hiredis")  # some releases poll the file descriptor
    for name, instead in (("_socket_can_read", Socket.poll), ("_socket_is_closed", _is_at_end)):
        if hasattr(hiredis, name):
            patches.set(hiredis, name, partial(_if_simulated, instead, getattr(hiredis, name)))


def _if_simulated(instead: Any, original: Any, socket: object, *arguments: object) -> Any:
    return (instead if isinstance(socket, Socket) else original)(socket, *arguments)


def _is_at_end(socket: Socket) -> bool:
    return socket.end.is_readable and not socket.end.inbox


def simulate_redis_py(patches: Patches, server: RedisServer) -> None:
    """Connect workers to the server, and refuse everybody else."""

    def open_link() -> RelayedConnection:
        __tracebackhide__ = True
        process = current_process()
        if process is None or process.environment is None:
            raise server.simulation.refuse(NotPossible(ONLY_IN_WORKERS))
        return RelayedConnection(server, process)

    def refuse(what: str, *_: object, **__: object) -> None:
        raise server.unsupported(what)

    replace_sockets(patches, open_link)
    for owner, read in (
        (redis.connection.AbstractConnection, _read),
        (redis.asyncio.connection.AbstractConnection, _read_async),
    ):
        patches.redirect(owner, "send_packed_command", partial(_send, server))
        patches.redirect(owner, "read_response", read)
    no_cluster = partial(refuse, "Redis Cluster: use redis.Redis in this test")
    patches.redirect(redis.RedisCluster, "__init__", no_cluster)
    patches.redirect(redis.RedisCluster, "execute_command", no_cluster)
    patches.redirect(redis.asyncio.RedisCluster, "initialize", no_cluster)
    if hasattr(os, "fork"):
        patches.redirect(os, "fork", _fork)
    if hasattr(redis.connection, "CacheProxyConnection"):
        caching = partial(refuse, "client-side caching: create the client without a cache")
        patches.redirect(redis.connection.CacheProxyConnection, "__init__", caching)


def _fork(process: Process, fork: Callable[[], int]) -> int:
    __tracebackhide__ = True
    if process.environment is not None:
        raise process.simulation.refuse(NotPossible(NO_FORK))
    return fork()


def _send(
    server: RedisServer,
    process: Process,
    send: Callable[..., Any],
    connection: Any,
    command: Any,
    *args: Any,
    **kwargs: Any,
) -> Any:
    """Visit the fault point before each command, and give the socket `SentCommand` objects."""
    __tracebackhide__ = True
    if (socket := _socket_of(connection)) is not None and not hasattr(socket, "end"):
        name = f"{type(connection).__module__}.{type(connection).__qualname__}"
        raise server.simulation.refuse(NotPossible(OWN_SOCKET.format(name)))
    data = bytearray(command) if isinstance(command, bytes) else bytearray().join(command)
    commands = [SentCommand(words) for words, _ in take_values(data)]
    if any(each.is_script or each.name == "script" for each in commands) and not find_spec("lupa"):
        raise server.simulation.refuse(NotPossible(NO_LUA))

    async def visit(here: Point) -> None:
        for each in commands:
            server.command = each
            if not each.is_handshake and process.reach(each.locate(here)):
                await trio.lowlevel.checkpoint()
            each.sent_s = process.simulation.world.now_s()

    if process.environment is not None and not all(each.is_handshake for each in commands):
        stack = traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
        is_lock = any(frame.f_globals.get("__name__") in LOCK_MODULES for frame, _ in stack)
        timeout_s = connection.socket_timeout or 0.0
        here = attrs.evolve(point_here(BEFORE_REQUEST), timeout_s=timeout_s, is_lock=is_lock)
        block_on(process, partial(visit, here))
    return send(connection, commands, *args, **kwargs)


def _socket_of(connection: Any) -> object:
    """Return a connection's socket or asyncio transport, or None if it is not connected."""
    if isinstance(connection, redis.connection.AbstractConnection):
        return connection._sock  # noqa: SLF001 - see `replace_sockets`
    return getattr(connection._writer, "transport", connection._writer)  # noqa: SLF001


def _read(process: Process, read: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    with _reported(process, _socket_of(connection)):
        return read(connection, *args, **kwargs)


async def _read_async(
    process: Process, read: Any, connection: Any, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    with _reported(process, _socket_of(connection)):
        return await read(connection, *args, **kwargs)


@contextmanager
def _reported(process: Process, socket: object) -> Iterator[None]:
    """After a read, visit the fault points of the commands that have ended."""
    __tracebackhide__ = True
    try:
        yield
    except (Exception, asyncio.CancelledError) as error:
        is_cancelled = isinstance(error, asyncio.CancelledError)
        _report(process, socket, "cancelled" if is_cancelled else type(error).__name__)
        raise
    _report(process, socket, "")


def _report(process: Process, socket: object, error: str) -> None:
    __tracebackhide__ = True
    link = getattr(socket, "end", None)
    if not (isinstance(link, RelayedConnection) and process.is_alive):
        return
    ended = [(each, "") for each in link.answered]
    link.answered.clear()
    if error and link.is_closed:  # otherwise the reply can still be read
        ended += [(each, error) for each in link.unanswered]
        link.unanswered.clear()
    world = process.simulation.world

    async def visit(here: Point) -> None:
        for command, failure in ended:
            point = command.after(here, failure)
            outcome, key = failure or command.error or OK, b"".join(command.keys[:1])
            call = Call(command.name, command.sent_s, world.now_s(), key, outcome=outcome)
            if command.sent_s:  # otherwise it is a message
                world.traces.called(process.name, call)
            if process.reach(point):
                await trio.lowlevel.checkpoint()

    if ended:
        block_on(process, partial(visit, point_here("")))

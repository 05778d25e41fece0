"""Leads each connection of a test to a declared service, the simulated Redis, or an error.

Only the standard library's entry points are replaced, so this works for any client in Python. A
connection from before the test is checked whenever it is used. libpq has its own sockets, so its
drivers are checked where Python calls them.
"""

import _socket
import asyncio
import ipaddress
import socket
import ssl
import sys
from collections.abc import Callable
from concurrent.futures import thread as standard_pools
from contextlib import suppress
from functools import partial
from typing import Any, Final

from chaos.simulated.workers.boundary import (
    Fixtures,
    Host,
    add_aliases,
    add_audit_hook,
    check_connection,
    has_redis,
    is_allowed,
    is_declared,
    is_ours,
    is_socket_pair,
    name_of,
    record_real_thread,
    rules_of,
)
from chaos.simulated.workers.databases import libpq_addresses
from chaos.simulated.workers.host_patches import SharedPatches, installed, intercept
from chaos.simulated.workers.loop import Loop
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.private_names import expected_names
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.redis.descriptors import own_pairs, simulate_descriptors
from chaos.simulated.workers.redis.streams import RedisSocket, RedisTransport
from chaos.simulated.workers.redis.wire import open_wire
from chaos.simulated.workers.threads import current_worker_thread
from cluster.unix import IS_UNIX

_TRANSFERS: Final = ("send", "sendall", "sendfile", "recv", "recv_into", "recvfrom")


@SharedPatches
def guard_connections(patches: Patches) -> None:
    """Check all connections, and give those to the simulated Redis a socket or a transport."""
    add_audit_hook()
    replace = partial(intercept, patches)
    replace(_socket, "getaddrinfo", _look_up)
    replace(socket.socket, "connect", partial(_connect, None))
    replace(socket.socket, "connect_ex", partial(_connect, 0))
    replace(socket.socket, "accept", _accept)
    replace(socket, "socketpair", _create_pair)
    for name in (*_TRANSFERS, "sendmsg") if IS_UNIX else _TRANSFERS:
        replace(socket.socket, name, _transfer)
    for name in ("send", "read", "write"):
        replace(ssl.SSLSocket, name, _transfer)
    replace(sys.modules["trio._socket"]._SocketType, "send", _transfer)  # noqa: SLF001 - it calls C directly
    replace(ssl.SSLContext, "wrap_socket", _wrap_socket)
    replace(vars(standard_pools)["_WorkItem"], "__init__", _create_job)  # `submit` may be stored
    uvloop = installed("uvloop")
    for loop in [asyncio.BaseEventLoop, *([uvloop.Loop] if uvloop else [])]:
        replace(loop, "create_connection", _create_connection)
    for loop in [asyncio.SelectorEventLoop, *([uvloop.Loop] if uvloop else [])]:
        replace(loop, "create_unix_connection", _create_unix_connection)
    if psycopg := installed("psycopg"):
        for kind in ("Connection", "AsyncConnection"):
            [name] = expected_names(f"psycopg:{kind}")
            replace(getattr(psycopg, kind), name, partial(_open_psycopg, psycopg))
            replace(getattr(psycopg, kind), "wait", _use_psycopg)
    if psycopg2 := installed("psycopg2"):
        [name] = expected_names("psycopg2")
        replace(psycopg2, name, partial(_open_psycopg2, psycopg2))
    simulate_descriptors(patches)


def _is_simulated(host: Host, service: str) -> bool:
    """Whether a stream leads to the simulated Redis. Otherwise it must be declared."""
    __tracebackhide__ = True
    if has_redis(host) and not is_allowed(host, service):
        return True
    check_connection(host, service)
    return False


def _look_up(
    host: Host, look_up: Callable[..., Any], name: Any, port: Any,
    family: int = 0, type: int = 0, proto: int = 0, flags: int = 0,  # noqa: A002
) -> Any:  # fmt: skip
    """Leave the name of a simulated server unresolved, so that `connect` gets it."""
    __tracebackhide__ = True
    is_dialled = name and port and not flags & (socket.AI_PASSIVE | socket.AI_NUMERICHOST)
    if not is_dialled or _is_numeric(name_of(name)):
        return look_up(name, port, family, type, proto, flags)
    if _is_simulated(host, service := name_of((name, port))):
        address = name_of(name), port
        return [(family or socket.AF_INET, type or socket.SOCK_STREAM, proto, "", address)]
    found = look_up(name, port, family, type, proto, flags)
    add_aliases(host, service, [each[-1][0] for each in found])
    return found


def _is_numeric(name: str) -> bool:
    with suppress(ValueError):
        return bool(ipaddress.ip_address(name))
    return False


def _connect(result: int | None, host: Host, connect: Any, end: Any, address: Any) -> Any:
    __tracebackhide__ = True
    try:
        if end.type != socket.SOCK_STREAM:
            check_connection(host, name_of(address))
        elif not is_socket_pair() and _is_simulated(host, name_of(address)):
            RedisSocket.adopt(end, open_wire(host, name_of(address)))
            return result
    except BaseException as error:  # such as a refusal, or the end of the run
        if not isinstance(error, OSError):  # clients close the socket only after that
            end.close()
        raise
    return connect(end, address)


def _accept(host: Host, accept: Callable[[Any], Any], listener: Any) -> Any:
    """Let a server that the test has started answer its clients."""
    end, address = accept(listener)
    rules_of(host).known_services.add(name_of(address))
    return end, address


def _create_pair(host: Host, create: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
    pair = create(*args, **kwargs)
    if current_worker_thread() is not None and isinstance(host, Process):
        for end in pair:
            own_pairs(host).sockets[end.fileno()] = end
            host.simulation.after_run.callback(end.close)
    return pair


def _transfer(host: Host, transfer: Callable[..., Any], end: Any, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    with suppress(OSError):  # it is not connected
        if end.fileno() in own_pairs(host):
            own_pairs(host).wake()
        elif peer := end.getpeername():
            # The test's own server may have accepted the connection in a thread that is left alone.
            if not (isinstance(peer, tuple) and is_declared(host, name_of(end.getsockname()))):
                check_connection(host, name_of(peer))
            loop = asyncio._get_running_loop()  # noqa: SLF001 - documented
            if isinstance(loop, Loop) and transfer.__name__.startswith("send"):
                loop.selector.expect_reply()
        elif isinstance(host, Process) and not is_ours():  # a socket pair wakes an event loop
            record_real_thread(host)
    return transfer(end, *args, **kwargs)


def _create_job(host: Host, create: Callable[..., None], job: Any, future: Any, *call: Any) -> None:
    """Note a job for a real thread, which must not outlast the guard."""
    is_simulated = isinstance(host, Process) and host.environment is not None and is_ours()
    if Fixtures.current is not None and not is_simulated:
        Fixtures.current.jobs.append(future)
    create(job, future, *call)


def _wrap_socket(_: Host, wrap: Any, context: Any, sock: Any, *args: Any, **kwargs: Any) -> Any:
    """The simulated Redis ignores TLS."""
    return sock if isinstance(sock, RedisSocket) else wrap(context, sock, *args, **kwargs)


async def _create_connection(
    caller: Host, create: Any, loop: Any, protocol_factory: Any,
    host: Any = None, port: Any = None, **options: Any,
) -> Any:  # fmt: skip
    __tracebackhide__ = True
    opened = await _open_transport(caller, protocol_factory, host and (host, port), options)
    return opened or await create(loop, protocol_factory, host, port, **options)


async def _create_unix_connection(
    host: Host, create: Any, loop: Any, protocol_factory: Any, path: Any = None, **options: Any
) -> Any:
    __tracebackhide__ = True
    opened = await _open_transport(host, protocol_factory, path, options)
    return opened or await create(loop, protocol_factory, path, **options)


async def _open_transport(host: Host, factory: Any, address: Any, options: dict[str, Any]) -> Any:
    """Return a transport and its protocol, or None if the connection is real."""
    __tracebackhide__ = True
    if isinstance(end := options.get("sock"), RedisSocket):
        wire = end.release()
    elif address and _is_simulated(host, name_of(address)):
        await (wire := open_wire(host, name_of(address))).connect_async()
    else:
        return None
    return RedisTransport(wire, protocol := factory()), protocol


def _open_psycopg(
    psycopg: Any, host: Host, parse: Any, kind: type, conninfo: str, /, **options: Any
) -> Any:
    __tracebackhide__ = True
    for address in libpq_addresses(psycopg.conninfo.conninfo_to_dict(conninfo, **options)):
        check_connection(host, address)
    return parse(kind, conninfo, **options)


def _use_psycopg(host: Host, wait: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if not connection.closed:
        [address] = libpq_addresses({"host": connection.info.host, "port": connection.info.port})
        check_connection(host, address)
    return wait(connection, *args, **kwargs)


def _open_psycopg2(psycopg2: Any, host: Host, connect: Any, dsn: str, **options: Any) -> Any:
    __tracebackhide__ = True
    for address in libpq_addresses(psycopg2.extensions.parse_dsn(dsn)):
        check_connection(host, address)
    return connect(dsn, **options)

"""Detects what a worker does outside the simulation, whichever library it uses.

The hooks sit at the bottom of the standard library, and only observe. An audit hook would miss
connections that were opened earlier, and could never be removed from the process.

A service can have several names, such as `localhost:80` and `127.0.0.1:80`. It is reported once,
unless the test has declared one of them.
"""

import _socket
import _thread
import os
import socket
import ssl
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from contextvars import ContextVar
from functools import partial
from pathlib import PurePath
from typing import Any, Final

from chaos.errors import ScenarioError
from chaos.simulated.workers.escapes import ESCAPES_KEPT, Escape, advice_here
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import is_importing, point_here
from chaos.simulated.workers.process import Process, Simulation

THREADS: Final = "threads"
IS_EXPECTED: Final = ContextVar("is_expected", default=False)
"""While this is set, the services that a worker uses count as declared."""

_CONNECTION: Final = "connection to {}", "Use HyperCache's own client or a fake instead"
_SUBPROCESS: Final = "subprocess {}", "Replace it with a fake or a worker"
_THREAD: Final = "use of real {}", "Start them in the worker, with `threading`"
_TRANSFERS: Final = ("send", "sendall", "sendmsg", "sendfile", "recv", "recv_into", "recvfrom")
_PROGRAMS: Final[dict[tuple[str, str], Callable[..., Any]]] = {
    ("_posixsubprocess", "fork_exec"): lambda arguments, *_: arguments[0],
    ("_winapi", "CreateProcess"): lambda path, line, *_: path or line.split()[0],
    ("os", "posix_spawn"): lambda path, *_: path,
    ("os", "posix_spawnp"): lambda path, *_: path,
    ("os", "system"): lambda *_: "sh",
    ("os", "fork"): lambda: "fork",
    ("os", "forkpty"): lambda: "fork",
}


def declare(simulation: Simulation, service: str) -> None:
    """Accept a real service under all of its addresses."""
    if type(service) is not str or not service:
        raise ScenarioError(
            f'allow_real: name a "host:port", a socket path, a program or "{THREADS}", '
            f"not {service!r:.80}"
        )
    simulation.known_services.add(service)
    host, _, port = service.rpartition(":")
    if host and port.isdecimal():
        with suppress(OSError, UnicodeError):  # then no connection has this name either
            found = socket.getaddrinfo(host.strip("[]"), port)
            simulation.known_services.update(_name_of(each[-1]) for each in found)


def detect_escapes(patches: Patches) -> None:
    """Observe sockets, new processes and raw threads."""
    patches.redirect_builtin(_socket, "getaddrinfo", _look_up)
    for name in ("connect", "connect_ex", "sendto"):
        patches.redirect(socket.socket, name, _connect)
    for name in _TRANSFERS:
        if hasattr(socket.socket, name):
            patches.redirect(socket.socket, name, _transfer)
    for name in ("send", "read", "write"):
        patches.redirect(ssl.SSLSocket, name, _transfer)
    for (module, name), program_of in _PROGRAMS.items():
        if hasattr(sys.modules.get(module), name):
            patches.redirect_builtin(sys.modules[module], name, partial(_spawn, program_of))
    for name in vars(_thread).keys() & {"start_new_thread", "start_new", "start_joinable_thread"}:
        patches.redirect_builtin(_thread, name, _use_thread)
    patches.redirect(ProcessPoolExecutor, "submit", _use_thread)


def record_real_thread(process: Process) -> None:
    """Record that a worker has exchanged work with a thread outside the simulation."""
    record(process, _THREAD, THREADS)


def record(process: Process, kind: tuple[str, str], *names: str) -> None:
    """Record the use of a service. An import is ignored, since only the first run does it."""
    simulation, known = process.simulation, process.simulation.known_services
    if process.environment is None or not process.is_alive or known.issuperset(names):
        return
    if len(simulation.escapes) == ESCAPES_KEPT or is_importing():
        return
    if known.isdisjoint(names) and not IS_EXPECTED.get():
        (what, advice), point = kind, point_here("")
        remedy = f'{advice_here(advice)}, or declare it with world.allow_real("{names[0]}").'
        simulation.escapes.append(Escape(what.format(names[0]), point.place, point.source, remedy))
    known.update(names)


def _name_of(address: Any) -> str:
    if not isinstance(address, tuple):
        return os.fsdecode(address) if isinstance(address, bytes) else str(address)
    host = _name_of(address[0])
    return f"[{host}]:{address[1]}" if ":" in host else f"{host}:{address[1]}"


def _look_up(
    process: Process, look_up: Callable[..., Any], host: Any, port: Any, *args: Any, **kwargs: Any
) -> Any:
    """Record a host name even if it is unknown, since the application may catch that error."""
    __tracebackhide__ = True
    found: list[Any] = []
    try:
        found = look_up(host, port, *args, **kwargs)
        return found
    finally:
        name, addresses = _name_of((host, port)), [_name_of(each[-1]) for each in found]
        if host and port and name not in addresses:
            record(process, _CONNECTION, name, *addresses)


def _connect(process: Process, connect: Callable[..., Any], end: Any, *arguments: Any) -> Any:
    __tracebackhide__ = True
    record(process, _CONNECTION, _name_of(arguments[-1]))
    return connect(end, *arguments)


def _transfer(
    process: Process, transfer: Callable[..., Any], end: Any, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    with suppress(OSError):  # it is not connected
        if peer := end.getpeername():
            record(process, _CONNECTION, _name_of(peer))
        elif not _is_ours():  # a socket pair, which is how event loops are woken
            record_real_thread(process)
    return transfer(end, *args, **kwargs)


def _spawn(
    program_of: Callable[..., Any], process: Process, spawn: Any, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    record(process, _SUBPROCESS, PurePath(os.fsdecode(program_of(*args))).name)
    return spawn(*args, **kwargs)


def _use_thread(process: Process, use: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    __tracebackhide__ = True
    if not _is_ours():
        record_real_thread(process)
    return use(*args, **kwargs)


def _is_ours() -> bool:
    """Whether the simulation or trio's loop has called the standard library, and not a worker."""
    for frame, _ in traceback.walk_stack(sys._getframe()):  # noqa: SLF001 - documented
        module = frame.f_globals.get("__name__", "")
        is_hook = module in {__name__, Patches.__module__}
        if not is_hook and module.partition(".")[0] not in sys.stdlib_module_names:
            return bool(module.startswith(("chaos.simulated.", "trio._core.")))
    return False

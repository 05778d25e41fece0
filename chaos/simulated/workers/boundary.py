"""Decides what may leave the simulation, and refuses or reports the rest.

Invariant: no byte of a simulated test is sent to a service that the test has not declared.

A service can have several names, such as `localhost:80` and `127.0.0.1:80`. Declaring one of them
is enough. `connections` applies these rules to sockets. An audit hook sees subprocesses, raw
threads, and connections that bypass `socket.socket`.

The rules follow the application's code into every thread, whenever that thread was started.
"""

import _socket
import multiprocessing.util
import os
import socket
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import PurePath
from typing import Any, Final
from weakref import WeakSet

from chaos.errors import NotPossible, ScenarioError
from chaos.simulated.workers.databases import django_databases
from chaos.simulated.workers.escapes import (
    ESCAPES_KEPT,
    REDIS_PORT,
    Escape,
    calling_modules,
    is_in_redis_client,
)
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import CLIENTS, is_importing, is_own, point_here, point_in
from chaos.simulated.workers.process import OutsideRules, Process, Simulation

THREADS: Final = "threads"
USE_SIMULATED_REDIS: Final = "Simulate it with chaos.test(redis=True) or REDIS = True in a scenario"
USE_A_FAKE: Final = "Replace it with a fake"
NO_FORK: Final = (
    "a forked process cannot use the simulated Redis: do the work in the worker itself, for "
    "example with RQ's SimpleWorker or Celery's solo pool"
)

STOP_IT: Final = (
    "refused a real connection to Redis from thread {}, which has outlived a simulated test. "
    "Stop the thread in the fixture that starts it"
)
JOBS_S: Final = 5.0
"""Real seconds for which the end of a test waits for the jobs that it has given to real pools."""
UNFINISHED: Final = (
    f"a job of a thread pool is still running {JOBS_S:g} s after the test, and could reach real "
    "services now. Stop it in the test or fixture that submits it"
)

_THREAD: Final = "use of real {}", "Start them in the worker, with `threading`"
_INSPECTORS: Final = ("platform", "uuid", "ctypes.util")
"""These modules run programs such as `uname`, only to describe the machine."""
_SERVING_OTHERS: Final = ("concurrent.futures.thread", "multiprocessing.pool", *CLIENTS)
"""These modules may be working for the test, even without any of its code on their stack."""
_SOCKET_PAIR: Final = socket.socketpair.__code__
_getaddrinfo: Final = _socket.getaddrinfo
_left_running: Final = WeakSet[threading.Thread]()
"""The threads that a test or its own fixtures have left running, and older ones that it refused."""
_blocks: Final[list[set[str]]] = []
"""The services of each open `allow_real` block."""


class Fixtures(OutsideRules):
    """The code around a run. Like a process, it has its own connections.

    Attributes:
        open_redis: with `redis=True`, connects to the Redis of fixtures.
        jobs: those that the test has given to real thread pools.
        older_threads: the other threads from before the test.
        foreign_threads: those that the shared fixtures of ordinary tests have started.
    """

    current: "Fixtures | None" = None
    foreign_threads: Final = WeakSet[threading.Thread]()

    def __init__(self) -> None:
        super().__init__()
        self.open_redis: Callable[[], Any] | None = None
        self.jobs: Final = list[futures.Future[Any]]()
        self.older_threads: Final = {*threading.enumerate()} - {threading.current_thread()}

    def covers_caller(self) -> bool:
        """Leave a debugger alone, and a library's own work in a thread from before the test."""
        if getattr(thread := threading.current_thread(), "is_pydev_daemon_thread", False):
            return False
        if thread in self.foreign_threads:  # a pool can still run a job for the test
            return "concurrent.futures.thread" in calling_modules()
        return thread not in self.older_threads or any(
            is_own(frame) or frame.f_globals.get("__name__", "").startswith(_SERVING_OTHERS)
            for frame, _ in traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
        )

    def watch_threads(self) -> Callable[[], None]:
        """Return a function that ends the test for the jobs and threads started until then.

        It waits for the jobs, and keeps the threads from the real Redis for good.
        """
        others = {*threading.enumerate()}
        self.jobs.clear()

        def end() -> None:
            _left_running.update({*threading.enumerate()} - others - {*self.foreign_threads})
            late = futures.wait([each for each in self.jobs if not each.done()], JOBS_S).not_done
            for each in late:
                each.cancel()
                self.refuse(NotPossible(UNFINISHED))

        return end

    def is_exempt(self, *, is_redis: bool) -> bool:  # noqa: ARG002 - for subclasses
        """Whether the caller needs no declarations."""
        return False


Host = Process | Fixtures


def guard_threads(patches: Patches, simulation: Simulation) -> None:
    """Apply a run's rules to the scenario's real threads, unless pytest's fixtures are guarded."""
    if Fixtures.current is None:
        patches.set(Fixtures, "current", threads := Fixtures())
        threads.known_services = simulation.known_services
        patches.set(threads, "refuse", simulation.refuse)
        patches.callback(threads.watch_threads())


def current_host() -> Host | None:
    """Return what the caller belongs to; None outside a simulated test."""
    fixtures = Fixtures.current
    return current_process() or (fixtures if fixtures and fixtures.covers_caller() else None)


def rules_of(host: Host) -> OutsideRules:
    """Return the object that knows a host's declarations, and records its refusal."""
    return host.simulation if isinstance(host, Process) else host


@contextmanager
def allow_real(*services: str) -> Iterator[None]:
    """Let simulated tests and their fixtures use real services during a `with` block.

    Use it in a fixture, around the `yield`. In a test, call `world.allow_real` instead.

    Args:
        services: each is a `host:port`, `host:*` (except Redis), the path of a Unix socket or a
            program's name.
    """
    _blocks.append(names := {name for each in services for name in _names_of(each)})
    try:
        yield
    finally:
        _blocks.remove(names)


def declare(simulation: Simulation, service: str) -> None:
    """Accept a real service under all of its addresses."""
    simulation.known_services.update(_names_of(service))


def _names_of(service: str) -> set[str]:
    if type(service) is not str or not service:
        raise ScenarioError(
            f'allow_real: name a "host:port", a socket path, a program or "{THREADS}", '
            f"not {service!r:.80}"
        )
    host, _, port = service.rpartition(":")
    if host and (port.isdecimal() or port == "*"):
        with suppress(OSError, UnicodeError):  # then no connection has this name either
            found = _getaddrinfo(host.strip("[]"), None)
            return {service, *(name_of((each[-1][0], port)) for each in found)}
    return {service}


def name_of(address: Any) -> str:
    """Format a socket address as in `allow_real`."""
    if not isinstance(address, tuple):
        return os.fsdecode(address) if isinstance(address, bytes) else str(address)
    host, port = name_of(address[0]), name_of(address[1])
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def declarations(rules: OutsideRules) -> list[set[str]]:
    """Return the services of the test, and those of each open `allow_real` block."""
    return [rules.known_services, *_blocks]


def is_declared(host: Host, name: str) -> bool:
    """Whether exactly this name is among the declarations."""
    return any(name in each for each in declarations(rules_of(host)))


def is_allowed(host: Host, service: str) -> bool:
    """Whether the caller may use a real service. Names are resolved only for declared ports."""
    if is_declared(host, service):
        return True
    declared = declarations(rules_of(host))
    name, _, port = service.rpartition(":")
    # `localhost:*` is meant for a test's own servers, and must not expose the developer's Redis.
    is_redis = port == str(REDIS_PORT) or is_in_redis_client()
    for form in [service] if is_redis else [f"{name}:*", service]:
        for services in declared:
            if form in services or _has_alias(services, form):
                services.add(form)
                return True
    if any(_has_alias(_names_of(each), service) for each in _at_port(django_databases(), service)):
        declared[0].add(service)
        return True
    if isinstance(host, Process):
        return False
    is_local_node = any(each.startswith("cluster.local.") for each in calling_modules())
    return is_local_node or host.is_exempt(is_redis=is_redis)


def _has_alias(services: set[str], service: str) -> bool:
    return bool(_at_port(services, service)) and not services.isdisjoint(_names_of(service))


def _at_port(services: Iterable[str], service: str) -> list[str]:
    return [each for each in [*services] if each.rpartition(":")[2] == service.rpartition(":")[2]]


def add_aliases(host: Host, service: str, addresses: list[str]) -> None:
    """Extend a declaration to the addresses that its name resolves to now."""
    name, _, port = service.rpartition(":")
    for services in declarations(rules_of(host)):
        for declared in (port, "*"):
            if f"{name}:{declared}" in services:
                services.update(name_of((each, declared)) for each in addresses)


def refusal(host: Host, what: str, service: str, advice: str) -> Exception:
    """Return the error for an undeclared service. It fails the test even if it is caught."""
    point = point_here("")
    if not point.source and isinstance(host, Process):  # trio dials in a task or thread of its own
        tasks = (each for each in host.simulation.nursery.child_tasks if each.name == host.name)
        points = (point_in("", reversed([*each.iter_await_frames()])) for each in tasks)
        point = max(points, key=lambda each: each.source, default=point)
    where = f"{point.place} (`{point.source}`)" if point.source else point.place
    declaration = (
        f'world.allow_real("{service}")'
        if isinstance(host, Process)
        else f'`with chaos.allow_real("{service}"):` in the fixture'
    )
    text = f"refused {what} {service} at {where}. {advice}, or declare it with {declaration}"
    return rules_of(host).refuse(NotPossible(text))


def check_connection(host: Host, service: str) -> None:
    """Refuse a real connection, unless it is declared."""
    __tracebackhide__ = True
    if not is_allowed(host, service):
        is_real_redis = is_in_redis_client() and not has_redis(host)
        advice = USE_SIMULATED_REDIS if is_real_redis else USE_A_FAKE
        if is_real_redis and isinstance(host, Fixtures):  # its client may retry after the test
            _left_running.update({threading.current_thread()} & host.older_threads)
        raise refusal(host, "a real connection to", service, advice)


def has_redis(host: Host) -> bool:
    """Whether the test has `redis=True`."""
    if isinstance(host, Fixtures):
        return host.open_redis is not None
    world: Any = host.simulation.world
    return world.supervisor.redis is not None


def detect_escapes(patches: Patches) -> None:
    """Cover the new processes that the audit hook does not see."""
    patches.redirect(multiprocessing.util, "spawnv_passfds", _spawn_python)


@cache
def add_audit_hook() -> None:
    """Add the hook once. It cannot be removed."""
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if event not in _AUDITED:
        return
    __tracebackhide__ = True
    if (host := current_host()) is not None:
        _AUDITED[event](host, *arguments)
    elif event == "socket.connect" and _is_left_running() and is_in_redis_client():
        raise NotPossible(STOP_IT.format(threading.current_thread().name))


def _is_left_running() -> bool:
    """The thread of a global pool does not count, since it runs the jobs of later tests too."""
    is_left = threading.current_thread() in _left_running
    return is_left and "concurrent.futures.thread" not in calling_modules()


def _send_to(host: Host, _: object, address: object) -> None:
    __tracebackhide__ = True
    if address is not None and not is_socket_pair():
        check_connection(host, name_of(address))


def is_socket_pair() -> bool:
    """Whether the caller is Windows' `socketpair`, which connects over TCP."""
    stack = traceback.walk_stack(sys._getframe())  # noqa: SLF001 - documented
    return any(each.f_code is _SOCKET_PAIR for each, _ in stack)


def _spawn(host: Host, program: Any, *_: object) -> None:
    __tracebackhide__ = True
    if not isinstance(host, Process) or host.environment is None or is_importing():
        return
    is_harmless = any(each in _INSPECTORS for each in calling_modules())
    if not is_harmless and not is_allowed(host, name := PurePath(os.fsdecode(program)).name):
        raise refusal(host, "the subprocess", name, "Replace it with a fake or a worker")


def _spawn_python(process: Process, spawn: Callable[..., int], *arguments: Any) -> int:
    __tracebackhide__ = True
    _spawn(process, arguments[0])
    return spawn(*arguments)


def _fork(host: Host) -> None:
    __tracebackhide__ = True
    if isinstance(host, Process) and host.environment is not None and has_redis(host):
        raise host.simulation.refuse(NotPossible(NO_FORK))
    _spawn(host, "fork")


def _start_thread(host: Host, *_: object) -> None:
    if isinstance(host, Process) and not is_ours():
        record_real_thread(host)


_AUDITED: Final[dict[str, Callable[..., None]]] = {
    "socket.connect": _send_to,
    "socket.sendto": _send_to,
    "socket.sendmsg": _send_to,
    "subprocess.Popen": lambda host, path, line, *_: _spawn(host, path or line.split()[0]),
    "os.posix_spawn": _spawn,
    "os.exec": _spawn,
    "os.system": lambda host, _: _spawn(host, "sh"),
    "os.fork": _fork,
    "os.forkpty": _fork,
    "_thread.start_new_thread": _start_thread,
    "_thread.start_joinable_thread": _start_thread,
}


def record_real_thread(process: Process) -> None:
    """Record that a worker has exchanged work with a thread outside the simulation."""
    record(process, _THREAD, THREADS)


def record(process: Process, kind: tuple[str, str], name: str) -> None:
    """Record the use of something real. An import is ignored, since only the first run does it."""
    simulation = process.simulation
    if process.environment is None or not process.is_alive or is_declared(process, name):
        return
    if len(simulation.escapes) == ESCAPES_KEPT or is_importing():
        return
    if "logging.handlers" in calling_modules():  # no result depends on a `QueueListener`
        return
    (what, advice), point = kind, point_here("")
    remedy = f'{advice}, or declare it with world.allow_real("{name}").'
    simulation.escapes.append(Escape(what.format(name), point.place, point.source, remedy))
    simulation.known_services.add(name)


def is_ours() -> bool:
    """Whether the simulation or trio's loop has called the standard library, and not a worker."""
    hooks = {
        f"{__package__}.{each}" for each in ("boundary", "connections", "host_patches", "patches")
    }
    for module in calling_modules():
        if module not in hooks and module.partition(".")[0] not in sys.stdlib_module_names:
            return bool(module.startswith(("chaos.simulated.", "trio._core.")))
    return False

"""Lets Celery's worker, beat and producers share one interpreter, and makes their runs repeatable.

Their requests and event loops need nothing here: they use simulated sockets. But Celery expects to
have a process to itself, and derives ids and the order of callbacks from memory addresses.
"""

import logging
import os
import shelve
import socket
import sys
import threading
import uuid  # noqa: TID251 - seeded in workers
import warnings
from collections.abc import Callable, Iterator
from copy import copy
from types import SimpleNamespace
from typing import Any, Final

import celery.beat
import celery.worker.state
import kombu.asynchronous.hub
import kombu.common
import kombu.pools
import vine
from celery import Task, _state
from celery.app import trace
from celery.app.log import Logging
from celery.worker import WorkController
from celery.worker.request import Request
from kombu.asynchronous.timer import Entry
from kombu.transport.virtual import Channel

from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.process import Process, Simulation
from chaos.simulated.workers.process_globals import ProcessGlobal, ProcessGlobals
from chaos.simulated.workers.redis.pools import PerProcess
from chaos.simulated.workers.threads import current_worker_thread, on_loop
from cluster.unix import IS_UNIX

GAVE_UP: Final = (
    "Celery's worker has exited because of this error. If a supervisor would restart it in "
    "production, pass restart_on to start_worker."
)
_AMQP_CACHES: Final = ("_producer_pool", "_event_dispatcher", "router", "send_task_message")
_APP_STATE: Final = ("amqp", "clock", "control", "oid", "_pool", "_backend_cache")


def simulate_celery(patches: Patches, simulation: Simulation) -> None:
    """Adapt Celery for one run."""
    states = [*_global_states()]
    ProcessGlobals(simulation, lambda: [*states, *_app_states()])
    patches.set(Task, "__trace__", PerProcess("__trace__"))  # it contains the worker's name
    patches.set(_state._TLS, "current_app", _CurrentApp())  # noqa: SLF001 - no public way
    _restore_settings(patches)

    patches.redirect(kombu.common, "get_node_id", lambda *_: 0)
    patches.redirect(kombu.common, "generate_oid", _generate_id)
    if IS_UNIX:
        patches.redirect(os, "getloadavg", lambda *_: (0.0, 0.0, 0.0))  # heartbeats contain it
    for kind in (Channel, Request, vine.promise):  # they are kept in sets
        patches.redirect(kind, "__hash__", lambda process, _, item: _number(process, item))
    for kind in (Entry, celery.beat.ScheduleEntry):  # for those that are due together
        patches.redirect(kind, "__lt__", _is_earlier)

    files = SimpleNamespace(open=_open_shelf)
    patches.set(celery.beat.PersistentScheduler, "persistence", files)
    patches.set(celery.worker.state.Persistent, "storage", files)
    patches.redirect(WorkController, "start", _start)
    patches.redirect(WorkController, "stop", _stop)


class _CurrentApp:
    """A thread's app until it sets one. A worker's main thread stands for the one that imports."""

    def __get__(self, local: object, _owner: type) -> Any:
        thread = current_worker_thread()
        if thread is None or thread is not thread.process.main:
            return None
        return thread.process.local(self, lambda: on_loop(lambda: vars(local).get("current_app")))


def _global_states() -> Iterator[ProcessGlobal]:
    worker = celery.worker.state
    yield ProcessGlobal(vars(sys), ("stdout", "stderr"))
    yield ProcessGlobal(vars(kombu.asynchronous.hub), ("_current_loop",))
    yield ProcessGlobal(vars(_state), ("_task_join_will_block", "default_app"))
    yield ProcessGlobal(vars(worker), ("should_stop", "should_terminate"))
    yield ProcessGlobal(trace._localized)  # noqa: SLF001 - no public way
    for group in (kombu.pools.connections, kombu.pools.producers):
        yield ProcessGlobal(group, inherit=lambda _: {})
    for name, value in vars(worker).items():  # its requests, revoked tasks and counters
        if isinstance(value, dict | list) and not name.startswith("_") and not name.isupper():
            yield ProcessGlobal(value)
        elif isinstance(value, type(worker.active_requests) | type(worker.revoked)):
            yield ProcessGlobal(vars(value))


def _app_states() -> Iterator[ProcessGlobal]:
    for app in _state._get_active_apps():  # noqa: SLF001 - no public way
        _ = app.amqp  # create it only once, because the app keeps each one alive
        yield ProcessGlobal(vars(app), _APP_STATE, _inherit_app)


def _inherit_app(values: dict[str, Any]) -> dict[str, Any]:
    """Keep the configured queues and routes, but no connection, id or choice of queues."""
    amqp = copy(values["amqp"])
    for name in _AMQP_CACHES:
        vars(amqp).pop(name, None)
    if "queues" in vars(amqp):
        vars(amqp)["queues"] = copy(amqp.queues)
    return {"amqp": amqp, "clock": type(values["clock"])(), "_pool": None, "_backend_cache": None}


def _restore_settings(patches: Patches) -> None:
    """After the run, undo what the worker and beat change in the whole interpreter."""
    root = logging.getLogger()
    patches.set(root, "handlers", [*root.handlers])
    patches.callback(root.setLevel, root.level)
    patches.set(Logging, "_setup", Logging._setup)  # noqa: SLF001 - no public way
    patches.callback(socket.setdefaulttimeout, socket.getdefaulttimeout())
    if warnings.showwarning.__module__ != logging.__name__:
        patches.callback(logging.captureWarnings, capture=False)


def _generate_id(process: Process, _: object, *parts: Any) -> str:
    """Return the same random id for the same process, object and thread."""
    *_, thread_id, instance = parts
    key = _generate_id, id(instance), thread_id and threading.current_thread()
    return process.local(key, lambda: (str(uuid.uuid4()), instance))[0]


def _number(process: Process, item: object) -> int:
    """Number objects in the order of their first use. They stay alive, so ids are unique."""
    numbers: dict[int, tuple[int, object]] = process.simulation.local(_number, dict)
    return numbers.setdefault(id(item), (len(numbers), item))[0]


def _is_earlier(process: Process, _: object, one: object, other: object) -> bool:
    return _number(process, one) < _number(process, other)


def _open_shelf(filename: str, **options: Any) -> "shelve.Shelf[Any]":
    """Keep beat's schedule and the worker's state file in memory, for exactly one run."""
    if (process := current_process()) is None:
        return shelve.open(filename, **options)  # noqa: S301 - as Celery does
    return shelve.Shelf(process.simulation.local((_open_shelf, filename), dict), **options)


def _start(process: Process, start: Callable[[Any], None], worker: Any) -> None:
    """Raise the error that Celery only logs, or the test would just see tasks that never run."""
    __tracebackhide__ = True
    start(worker)
    if errors := process.local(_stop, list[Exception]):
        errors[0].add_note(GAVE_UP)
        raise errors.pop(0)


def _stop(process: Process, stop: Callable[..., None], *args: Any, **kwargs: Any) -> None:
    error = sys.exception()
    error = error.__cause__ if isinstance(error, SystemExit) else error
    if kwargs.get("exitcode") and isinstance(error, Exception):
        process.local(_stop, list[Exception]).append(error)
    stop(*args, **kwargs)

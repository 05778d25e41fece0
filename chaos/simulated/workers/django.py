"""Makes Django's ORM and test client behave as if each worker were a process.

The database is real. Each query is a fault point and takes virtual time, so that workers interleave
between queries. A query that waited for another worker's lock would stop the simulation, so it is
made to fail at once, and retried in virtual time.
"""

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
from django.conf import settings
from django.core.cache.backends.dummy import DummyCache
from django.core.cache.backends.filebased import FileBasedCache
from django.core.cache.backends.locmem import LocMemCache
from django.core.signals import got_request_exception
from django.db import OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.test.signals import template_rendered

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import IS_EXPECTED, record
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import BEFORE_QUERY, is_importing, point_here
from chaos.simulated.workers.postgres import Session
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import STEP_S, back_off, current_worker_thread, wait_at

LOCK_WAIT_S: Final = 150.0
"""Virtual seconds for which a query waits for a lock of SQLite while no worker is paused."""


def simulate_django(patches: Patches) -> None:
    """Take over the database connections that workers open."""
    if settings.configured and any(each.in_atomic_block for each in connections.all()):
        raise NotPossible(
            "workers have their own database connections, so the test cannot run in a "
            "transaction: use `pytest.mark.django_db(transaction=True)`"
        )
    connection_created.connect(_connected)
    patches.callback(connection_created.disconnect, _connected)
    patches.redirect(BaseDatabaseWrapper, "connect", _connect_to_database)
    for signal in (got_request_exception, template_rendered):
        patches.redirect(signal, "connect", _connect_in_process)
    for backend in (DummyCache, FileBasedCache, LocMemCache):
        patches.redirect(backend, "validate_key", _use_local_cache)


def _use_local_cache(process: Process, validate: Callable[..., None], cache: Any, key: Any) -> None:
    """Report a cache that no fault can reach. Test settings often select one."""
    __tracebackhide__ = True
    kind = "Django's {}", "Configure the backend that you use in production"
    record(process, kind, type(cache).__name__)
    validate(cache, key)


def _connect_to_database(_: Process, connect: Callable[[Any], None], connection: Any) -> None:
    """Accept the database's address as a real service that the test uses on purpose."""
    __tracebackhide__ = True
    token = IS_EXPECTED.set(True)
    try:
        connect(connection)
    finally:
        IS_EXPECTED.reset(token)


def _connect_in_process(
    process: Process, connect: Callable[..., None], receiver: Any, *args: Any, **options: Any
) -> None:
    """Keep a test client from receiving the exceptions and templates of other workers."""

    def receive(**arguments: Any) -> None:
        if current_process() is process:
            receiver(**arguments)

    if str(options.get("dispatch_uid")).startswith(("request-exception-", "template-render-")):
        connect(receive, weak=False, **options)
    else:
        connect(receiver, *args, **options)


def _connected(connection: Any, **_: object) -> None:
    thread, raw = current_worker_thread(), connection.connection
    if thread is None:
        return
    process = thread.process
    process.at_exit.callback(_disconnect, raw)
    if connection.vendor == "sqlite":
        raw.execute("PRAGMA busy_timeout = 0")
    elif connection.vendor == "postgresql":
        connection.chaos_session = Session(process, connection)
    if "_commit" not in vars(connection):  # otherwise it has reconnected
        connection.execute_wrappers.insert(0, partial(_query, process, partial(_execute, process)))
        commit = partial(_commit, process, connection, connection._commit)  # noqa: SLF001 - no hook
        connection._commit = partial(_query, process, commit)  # noqa: SLF001


def _disconnect(raw: Any) -> None:
    with suppress(raw.Error):  # the application has closed it
        if isinstance(raw, sqlite3.Connection):
            raw.rollback()  # open cursors would keep the transaction alive
        raw.close()


def _execute(
    process: Process, execute: Any, sql: Any, params: Any, many: bool, context: Any
) -> Any:
    __tracebackhide__ = True
    connection, statement = context["connection"], partial(execute, sql, params, many, context)
    if connection.vendor == "postgresql":
        return connection.chaos_session.execute(statement, str(sql))
    return _retried(process, statement)


def _commit(process: Process, connection: Any, commit: Callable[[], None]) -> None:
    __tracebackhide__ = True
    if connection.vendor == "postgresql" and connection.connection is not None:
        connection.chaos_session.commit(commit)
    else:
        _retried(process, commit)


def _query(process: Process, run: Callable[..., Any], *arguments: Any) -> Any:
    __tracebackhide__ = True
    if is_importing():
        return run(*arguments)
    is_read = bool(arguments) and str(arguments[1]).startswith("SELECT")  # a commit has none
    point = attrs.evolve(point_here(BEFORE_QUERY), key=b"" if is_read else b"the database")
    wait_at(process, point, STEP_S)
    return run(*arguments)


def _retried(process: Process, run: Callable[[], Any]) -> Any:
    """Retry a statement for as long as SQLite is locked."""
    __tracebackhide__ = True
    waited_s, unpaused_s = 0.0, 0.0
    while True:
        try:
            return run()
        except OperationalError as error:
            code = getattr(error.__cause__, "sqlite_errorname", None)
            if code not in {"SQLITE_BUSY", "SQLITE_LOCKED_SHAREDCACHE"}:
                raise
            if unpaused_s > LOCK_WAIT_S:
                error.add_note(
                    f"{process.name} has waited {LOCK_WAIT_S:g} virtual seconds, so this is "
                    'probably a deadlock. Set "transaction_mode": "IMMEDIATE".'
                )
                raise
        wait_at(process, None, pause_s := back_off(waited_s))
        waited_s += pause_s
        unpaused_s = 0.0 if process.simulation.pauses else unpaused_s + pause_s

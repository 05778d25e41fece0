"""Makes Django's ORM and test client behave as if each worker were a process; see `statements`."""

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from django.conf import settings
from django.core.cache.backends.dummy import DummyCache
from django.core.cache.backends.filebased import FileBasedCache
from django.core.cache.backends.locmem import LocMemCache
from django.core.signals import got_request_exception
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from django.db.backends.utils import CursorWrapper
from django.test.signals import template_rendered

from chaos.errors import NotPossible
from chaos.simulated.workers.boundary import record
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import is_importing, point_here
from chaos.simulated.workers.postgres import DatabaseDriver, PostgresSession, first_row
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.statements import Session, before_query, close_sqlite, recorded
from chaos.simulated.workers.threads import STEP_S, current_worker_thread, wait_at


def simulate_django(patches: Patches) -> None:
    """Take over the database connections that workers open."""
    if settings.configured and any(each.in_atomic_block for each in connections.all()):
        raise NotPossible(
            "workers have their own database connections, so the test cannot run in a "
            "transaction: use `pytest.mark.django_db(transaction=True)`"
        )
    connection_created.connect(_connected)
    patches.callback(connection_created.disconnect, _connected)
    for name in ("execute", "executemany"):
        patches.redirect(CursorWrapper, name, _record_query)
    for name in ("commit", "rollback"):
        patches.redirect(BaseDatabaseWrapper, name, partial(_record_end, name.upper()))
    for signal in (got_request_exception, template_rendered):
        patches.redirect(signal, "connect", _connect_in_process)
    for backend in (DummyCache, FileBasedCache, LocMemCache):
        patches.redirect(backend, "validate_key", _use_local_cache)


def _record_query(
    process: Process, run: Any, cursor: Any, sql: Any, *args: Any, **kwargs: Any
) -> Any:
    __tracebackhide__ = True
    with recorded(process, point_here(""), sql, (*args, *kwargs.values(), None)[0], cursor):
        return run(cursor, sql, *args, **kwargs)


def _record_end(sql: str, process: Process, end: Callable[[Any], None], connection: Any) -> None:
    __tracebackhide__ = True
    with recorded(process, point_here(""), sql, None, None):
        end(connection)


def _use_local_cache(process: Process, validate: Callable[..., None], cache: Any, key: Any) -> None:
    """Report a cache that no fault can reach. Test settings often select one."""
    __tracebackhide__ = True
    kind = "Django's {}", "Configure the backend that you use in production"
    record(process, kind, type(cache).__name__)
    validate(cache, key)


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
    sleep = partial(wait_at, process, None)
    process.at_exit.callback(_disconnect, process, raw)
    if connection.vendor == "sqlite":
        raw.execute("PRAGMA busy_timeout = 0")
    if connection.vendor == "postgresql":
        connection.chaos_session = PostgresSession(process, sleep, _driver_of(connection))
    else:
        connection.chaos_session = Session(process, sleep)
    if "_commit" not in vars(connection):  # otherwise it has reconnected
        connection.execute_wrappers.insert(0, _execute)
        connection._commit = partial(_commit, connection, connection._commit)  # noqa: SLF001 - no hook


def _driver_of(connection: Any) -> DatabaseDriver:
    raw = connection.connection
    connect = partial(connection.Database.connect, **connection.get_connection_params())

    def send(sql: str) -> Any:
        __tracebackhide__ = True
        with connection.wrap_database_errors:
            return first_row(raw, sql)

    return DatabaseDriver(
        send, connection.get_autocommit, raw.rollback, lambda watch: watch(connect())
    )


def _disconnect(process: Process, raw: Any) -> None:
    if isinstance(raw, sqlite3.Connection):
        close_sqlite(process, raw)
    else:
        with suppress(raw.Error):  # the application has closed it
            raw.close()


def _execute(execute: Any, sql: Any, params: Any, many: bool, context: Any) -> Any:
    __tracebackhide__ = True
    connection, statement = context["connection"], partial(execute, sql, params, many, context)
    _visit(connection.chaos_session.process, sql)
    connection.validate_no_broken_transaction()
    return connection.chaos_session.execute(statement, str(sql))


def _commit(connection: Any, commit: Callable[[], None]) -> None:
    __tracebackhide__ = True
    _visit(connection.chaos_session.process, "COMMIT")
    if connection.connection is not None:
        connection.chaos_session.commit(commit)


def _visit(process: Process, sql: object) -> None:
    __tracebackhide__ = True
    if not is_importing():
        wait_at(process, before_query(point_here(""), sql), STEP_S)

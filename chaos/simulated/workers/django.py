"""Makes Django's ORM and test client behave as if each worker were a process.

The database is real. Each query is a fault point and takes virtual time, so that workers interleave
between queries. A query that waited for another worker's lock would stop the simulation, so it is
made to fail at once, and retried in virtual time.
"""

import sqlite3
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from threading import current_thread
from typing import Any, Final

import attrs
from django.conf import settings
from django.core.signals import got_request_exception
from django.db import OperationalError, connections
from django.db.backends.signals import connection_created
from django.test.signals import template_rendered

from chaos.errors import NotPossible
from chaos.simulated.workers.patches import Patches, current_process
from chaos.simulated.workers.points import BEFORE_QUERY, is_importing, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.threads import STEP_S, WorkerThread, wait_at

LOCK_WAIT_S: Final = 150.0
"""Virtual seconds for which a query waits for a lock. It exceeds any random pause."""
RETRY_S_MAX: Final = 0.25
POSTGRES_LOCK_TIMEOUT: Final = "55P03"


def simulate_django(patches: Patches) -> None:
    """Take over the database connections that workers open."""
    if settings.configured and any(each.in_atomic_block for each in connections.all()):
        raise NotPossible(
            "workers have their own database connections, so the test cannot run in a "
            "transaction: use `pytest.mark.django_db(transaction=True)`"
        )
    connection_created.connect(_connected)
    patches.callback(connection_created.disconnect, _connected)
    for signal in (got_request_exception, template_rendered):
        patches.redirect(signal, "connect", _connect_in_process)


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
    thread, raw = current_thread(), connection.connection
    if not isinstance(thread, WorkerThread):
        return
    process = thread.process
    process.at_exit.callback(_disconnect, raw)
    if connection.vendor == "sqlite":
        raw.execute("PRAGMA busy_timeout = 0")
    elif connection.vendor == "postgresql":
        raw.cursor().execute("SET lock_timeout = '5ms'")
    if "_commit" not in vars(connection):  # otherwise it has reconnected
        connection.execute_wrappers.insert(0, partial(_query, process, _execute))
        connection._commit = partial(_query, process, connection._commit)  # noqa: SLF001 - no hook


def _disconnect(raw: Any) -> None:
    with suppress(raw.Error):  # the application has closed it
        if isinstance(raw, sqlite3.Connection):
            raw.rollback()  # open cursors would keep the transaction alive
        raw.close()


def _execute(execute: Any, sql: Any, params: Any, many: bool, context: dict[str, Any]) -> Any:
    """Run a query so that a lock timeout does not abort its transaction."""
    __tracebackhide__ = True
    connection = context["connection"]
    is_in_transaction = connection.vendor == "postgresql" and not connection.get_autocommit()
    if not is_in_transaction or str(sql).startswith(("SAVEPOINT", "RELEASE", "ROLLBACK", "SET")):
        return execute(sql, params, many, context)
    connection.validate_no_broken_transaction()
    with connection.wrap_database_errors, connection.connection.cursor() as cursor:
        cursor.execute("SAVEPOINT chaos")
        try:
            return execute(sql, params, many, context)
        except OperationalError as error:
            if _is_lock_wait(error):
                cursor.execute("ROLLBACK TO chaos")
            raise


def _query(process: Process, run: Callable[..., Any], *arguments: Any) -> Any:
    __tracebackhide__ = True
    if is_importing():
        return run(*arguments)
    is_read = bool(arguments) and str(arguments[1]).startswith("SELECT")  # a commit has none
    point = attrs.evolve(point_here(BEFORE_QUERY), key=b"" if is_read else b"the database")
    wait_at(process, point, STEP_S)
    waited_s = 0.0
    while True:
        try:
            return run(*arguments)
        except OperationalError as error:
            if not _is_lock_wait(error):
                raise
            if waited_s > LOCK_WAIT_S:
                error.add_note(
                    f"{process.name} has waited {LOCK_WAIT_S:g} virtual seconds, so this is "
                    'probably a deadlock. For SQLite, set "transaction_mode": "IMMEDIATE".'
                )
                raise
        retry_s = min(STEP_S + waited_s / 2, RETRY_S_MAX)
        wait_at(process, None, retry_s)
        waited_s += retry_s


def _is_lock_wait(error: Exception) -> bool:
    cause: Any = error.__cause__
    if isinstance(cause, sqlite3.Error):
        return cause.sqlite_errorname in {"SQLITE_BUSY", "SQLITE_LOCKED_SHAREDCACHE"}
    details = getattr(cause, "diag", None)
    is_locked = details is not None and details.sqlstate == POSTGRES_LOCK_TIMEOUT
    return is_locked and cause.diag.source_function == "ProcessInterrupts"  # and not NOWAIT

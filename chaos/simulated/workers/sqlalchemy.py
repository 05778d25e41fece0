"""Makes SQLAlchemy's engines behave as if each worker were a process; see `statements`.

Each worker gets an empty copy of an engine's pool, as after a fork. Pool events register each new
connection, so that the end of its process rolls its transaction back. No event can retry a commit,
so statements pass through the methods of the public `Dialect` interface instead.

The statements that set up a connection are no fault points, since an engine sends some of them only
in the first run.
"""

import asyncio
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import Any, Final

from sqlalchemy import Engine, Pool, event
from sqlalchemy.util import await_only, greenlet_spawn
from sqlalchemy.util.concurrency import in_greenlet

from chaos.simulated.workers.boundary import is_declared
from chaos.simulated.workers.calls import sleep_in_task
from chaos.simulated.workers.origins import Origin, logical_stack, origin_here
from chaos.simulated.workers.patches import Patches, current_worker
from chaos.simulated.workers.points import Point, is_importing, point_here, point_in
from chaos.simulated.workers.postgres import DatabaseDriver, PostgresSession, first_row
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.statements import (
    Session,
    before_query,
    close_sqlite,
    is_read,
    record_query,
    recorded,
)
from chaos.simulated.workers.threads import STEP_S, is_unwinding, unsimulated, visit, wait_at

DRIVERS: Final = ("pysqlite", "aiosqlite", "psycopg", "psycopg2", "asyncpg")
CLOSE_S: Final = 5.0
"""Real seconds for which PostgreSQL may take to end the session of a process that has ended."""

_OPENING: Final = ContextVar[tuple[Process, Engine, ExitStack] | None]("opening", default=None)
"""While a worker checks out a connection: its engine, and what ends with the checkout."""
_IS_EXCHANGING: Final = ContextVar("is_exchanging", default=False)


def simulate_sqlalchemy(patches: Patches) -> None:
    """Take over the connections that workers open through engines."""
    patches.set(Engine, "pool", property(_pool_of, _set_pool))
    patches.redirect(Engine, "raw_connection", _check_out)
    for listener in ((Engine, "do_connect", _connecting), (Pool, "connect", _connected)):
        event.listen(*listener)
        patches.callback(event.remove, *listener)


def _pool_of(engine: Engine) -> Pool:
    shared: Pool = vars(engine)["pool"]
    if (process := current_worker()) is None:
        return shared
    pools = process.local(Pool, dict[Engine, Pool])
    if engine not in pools:
        pools[engine] = shared.recreate()
        pools[engine].dispatch = shared.dispatch  # listeners belong to the engine, not the process
    return pools[engine]


def _set_pool(engine: Engine, pool: Pool) -> None:
    if (process := current_worker()) is None or "pool" not in vars(engine):
        vars(engine)["pool"] = pool
    else:  # `dispose`
        process.local(Pool, dict[Engine, Pool])[engine] = pool


def _check_out(process: Process, check_out: Callable[[Engine], Any], engine: Engine) -> Any:
    __tracebackhide__ = True
    if process.environment is None:
        return check_out(engine)
    process.simulation.local(engine.dialect, partial(_take_over, process, engine))
    with ExitStack() as stack:
        stack.callback(_OPENING.reset, _OPENING.set((process, engine, stack)))
        connection = check_out(engine)
        sessions, raw = process.local(Session, dict[Any, Session]), connection.dbapi_connection
        if raw not in sessions:
            sessions[raw] = _new_session(process, engine, raw)
        return connection


def _take_over(process: Process, engine: Engine) -> None:
    """Redirect the methods of an engine's dialect for the rest of the run."""
    __tracebackhide__ = True
    dialect, url = engine.dialect, engine.url
    if dialect.driver not in DRIVERS and not is_declared(process, dialect.driver):
        raise process.cannot(
            f"wait for the locks of {dialect.name}+{dialect.driver}: use one of the drivers "
            f'{", ".join(DRIVERS)}, or declare it with world.allow_real("{dialect.driver}")'
        )
    if dialect.name == "sqlite" and url.database in (None, "", ":memory:"):
        raise process.cannot("share an in-memory SQLite database: use a file, such as in tmp_path")
    patches = process.simulation.after_run.enter_context(Patches())
    for name in ("do_execute", "do_executemany", "do_execute_no_params"):
        patches.redirect(dialect, name, partial(_execute, dialect))
    patches.redirect(dialect, "do_commit", partial(_commit, dialect))
    patches.redirect(dialect, "do_rollback", partial(_roll_back, dialect))
    for name in ("do_ping", "do_close", "do_terminate"):
        patches.redirect(dialect, name, partial(_exchange, dialect))


def _connecting(dialect: Any, _entry: object, _arguments: object, options: dict[str, Any]) -> None:
    if opening := _OPENING.get():
        process, _, stack = opening
        stack.enter_context(_in_no_time(dialect, process))
        if dialect.name == "sqlite":
            options["check_same_thread"] = False  # the scenario's thread closes it


def _connected(raw: Any, entry: Any) -> None:
    if opening := _OPENING.get():
        process, engine, _ = opening
        process.at_exit.callback(_disconnect, process, engine.dialect, raw, entry)


def _disconnect(process: Process, dialect: Any, raw: Any, entry: Any) -> None:
    """Close a connection as the operating system would, without the driver's event loop."""
    if entry.dbapi_connection is not raw and entry.dbapi_connection is not None:
        return  # the pool has replaced it
    entry.dbapi_connection = None  # or the pool would reset it during garbage collection
    driver = dialect.get_driver_connection(raw)
    if dialect.driver == "aiosqlite":
        driver._connection, driver = None, driver._connection  # noqa: SLF001 - its thread has ended
    if dialect.name == "sqlite":
        if driver is not None:
            close_sqlite(process, driver)
    elif dialect.driver == "asyncpg":
        if not driver.is_closed():
            unsimulated(_hang_up, driver._transport.get_extra_info("socket").fileno())  # noqa: SLF001 - no public way
            driver._aborted = True  # noqa: SLF001 - or its finalizer would use the closed loop
    elif dialect.driver not in DRIVERS:
        with suppress(Exception):  # an unknown driver may have closed it, or need its loop
            raw.close()
    elif not driver.closed:
        unsimulated(_hang_up, driver.fileno())
        driver.pgconn.finish() if dialect.is_async else driver.close()


def _hang_up(descriptor: int) -> None:
    """Wait until PostgreSQL has released the locks of a session, after which it closes its end."""
    with suppress(OSError), socket.socket(fileno=os.dup(descriptor)) as end:
        end.settimeout(CLOSE_S)
        end.shutdown(socket.SHUT_WR)
        while end.recv(1 << 16):
            pass


def _new_session(process: Process, engine: Engine, raw: Any) -> Session:
    dialect = engine.dialect

    def sleep(seconds: float) -> None:
        await_only(sleep_in_task(seconds)) if dialect.is_async else wait_at(process, None, seconds)

    def send(sql: str) -> Any:
        __tracebackhide__ = True
        with _in_no_time(dialect, process):
            return first_row(raw, sql)

    if dialect.name != "postgresql" or dialect.driver not in DRIVERS:
        if dialect.name == "sqlite":
            send("PRAGMA busy_timeout = 0")
        return Session(process, sleep)
    rollback = partial(_exchange, dialect, process, raw.rollback)
    aside = partial(_on_new_connection, engine.pool.recreate(), is_async=dialect.is_async)
    alone = partial(_in_no_time, dialect, process)
    driver = DatabaseDriver(send, lambda: raw.autocommit, rollback, aside, alone)
    session = PostgresSession(process, sleep, driver)
    _exchange(dialect, process, raw.commit)  # a rollback would undo its settings
    return session


def _on_new_connection(pool: Pool, use: Callable[[Any], None], *, is_async: bool) -> None:
    def run() -> None:
        try:
            use(pool.connect())
        finally:
            pool.dispose()

    asyncio.run(greenlet_spawn(run)) if is_async else run()


def _execute(
    dialect: Any, process: Process, execute: Any, cursor: Any, sql: str, *rest: Any, **named: Any
) -> Any:
    __tracebackhide__ = True
    *parameters, context = *rest, *named.values()
    statement = partial(_exchange, dialect, process, execute, cursor, sql, *rest, **named)
    if (session := _session_of(process, context and context.root_connection.connection)) is None:
        return statement()
    session.has_written |= not is_read(sql)
    with _query(dialect, session, sql, parameters and parameters[0], cursor):
        return session.execute(statement, sql)


def _commit(dialect: Any, process: Process, commit: Callable[[Any], None], connection: Any) -> None:
    __tracebackhide__ = True
    if (session := _session_of(process, connection)) is None:
        return commit(connection)
    session.has_written = False
    with _query(dialect, session, "COMMIT", None, None):
        return session.commit(partial(_exchange, dialect, process, commit, connection))


def _roll_back(dialect: Any, process: Process, roll_back: Any, connection: Any) -> None:
    __tracebackhide__ = True
    _exchange(dialect, process, roll_back, connection)
    if (session := _session_of(process, connection)) and session.has_written:
        session.has_written = False
        record_query(process, _here(dialect), "ROLLBACK", None, "ok")


def _session_of(process: Process, connection: Any) -> Session | None:
    raw = getattr(connection, "dbapi_connection", connection)
    return None if is_importing() else process.local(Session, dict[Any, Session]).get(raw)


def _query(dialect: Any, session: Session, sql: str, params: Any, cursor: Any) -> Any:
    """Visit the fault point before a statement, and return the block that records its outcome."""
    __tracebackhide__ = True
    visit(session.process, before_query(here := _here(dialect), sql))
    session.sleep(STEP_S)
    return recorded(session.process, here, sql, params, cursor)


def _here(dialect: Any) -> Point:
    """Describe the caller. An async engine runs in a greenlet, whose stack lacks the task."""

    async def task_stack() -> Origin:
        return origin_here()

    if not dialect.is_async:
        return point_here("")
    return point_in("", chain(logical_stack(), await_only(task_stack())))


def _exchange(dialect: Any, process: Process, use: Any, /, *args: Any, **kwargs: Any) -> Any:
    """Use a connection, unless the end of its process has closed it."""
    __tracebackhide__ = True
    if not process.is_alive or is_unwinding():
        return None
    with _in_no_time(dialect, process):
        return use(*args, **kwargs)


@contextmanager
def _in_no_time(dialect: Any, process: Process) -> Iterator[None]:
    """Keep the speed of a server from deciding the order of tasks, and the virtual time."""
    __tracebackhide__ = True
    is_remote = dialect.is_async and dialect.name == "postgresql"
    if not (is_remote and process.environment and in_greenlet()) or _IS_EXCHANGING.get():
        yield
        return
    loop: Any = asyncio.get_running_loop()
    await_only((turn := process.local((_in_no_time, loop), asyncio.Lock)).acquire())
    token = _IS_EXCHANGING.set(True)
    # While an executor looks up the server's name, its thread must get a turn.
    loop.selector.is_reply_certain = lambda: not any(map(_is_in_executor, loop.work))
    try:
        yield
    finally:
        loop.selector.is_reply_certain = bool
        _IS_EXCHANGING.reset(token)
        turn.release()


def _is_in_executor(future: Any) -> bool:
    return getattr(future, "is_work", False) and not future.done()

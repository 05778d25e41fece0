"""Makes the statements of a real database fault points, whichever library sends them.

Each statement takes virtual time, so that workers interleave between statements. One that waited
for another worker's lock would stop the simulation, so it is made to fail at once, and retried in
virtual time.
"""

import gc
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

import attrs

from chaos.simulated.workers.descriptions import query_text
from chaos.simulated.workers.points import AFTER_QUERY, BEFORE_QUERY, Point, is_importing
from chaos.simulated.workers.process import POINTS_KEPT, Process
from chaos.simulated.workers.threads import back_off

LOCK_WAIT_S: Final = 150.0
"""Virtual seconds for which a query waits for a lock of SQLite while no worker is paused."""
DATABASE: Final = b"the database"
"""The `Point.key` of a statement that writes."""


class Session:
    """A worker's connection to SQLite. `postgres` has a subclass.

    Args:
        process: the worker.
        sleep: waits in virtual time, without a fault point.
    """

    def __init__(self, process: Process, sleep: Callable[[float], None]) -> None:
        self.process: Final = process
        self.sleep: Final = sleep
        self.has_written = False
        """Whether a rollback is worth reporting; a pool sends one after every use."""

    def execute(self, statement: Callable[[], Any], _sql: str, /) -> Any:
        """Run a statement, waiting in virtual time for the locks that it needs."""
        __tracebackhide__ = True
        waited_s, unpaused_s = 0.0, 0.0
        while True:
            try:
                return statement()
            except Exception as error:
                code = getattr(error.__cause__ or error, "sqlite_errorname", None)
                if code not in {"SQLITE_BUSY", "SQLITE_LOCKED_SHAREDCACHE"}:
                    raise
                if unpaused_s > LOCK_WAIT_S:
                    error.add_note(
                        f"{self.process.name} has waited {LOCK_WAIT_S:g} virtual seconds, so this "
                        "is probably a deadlock. Start transactions with BEGIN IMMEDIATE "
                        '(in Django, set "transaction_mode": "IMMEDIATE").'
                    )
                    raise
            self.sleep(pause_s := back_off(waited_s))
            waited_s += pause_s
            unpaused_s = 0.0 if self.process.simulation.pauses else unpaused_s + pause_s

    def commit(self, commit: Callable[[], None]) -> None:
        """End a transaction, waiting like `execute`."""
        __tracebackhide__ = True
        self.execute(commit, "COMMIT")


def close_sqlite(process: Process, raw: sqlite3.Connection) -> None:
    """Release the locks of a process that has ended."""
    with suppress(sqlite3.Error):  # the application has closed the connection
        raw.rollback()
        if process.threads:  # it was killed, and a cursor with unread rows keeps its lock
            for each in gc.get_referrers(raw):
                if isinstance(each, sqlite3.Cursor):
                    each.close()
        raw.close()


def before_query(here: Point, sql: object) -> Point:
    """Return the fault point before a statement."""
    return attrs.evolve(here, moment=BEFORE_QUERY, key=b"" if is_read(sql) else DATABASE)


@contextmanager
def recorded(
    process: Process, here: Point, sql: object, params: Any, cursor: Any
) -> Iterator[None]:
    """Record the outcome of the statement in a block."""
    __tracebackhide__ = True
    try:
        yield
    except Exception as error:
        record_query(process, here, sql, params, type(error).__name__)
        raise
    has_count = str(sql).lstrip().upper().startswith(("UPDATE", "DELETE"))
    record_query(process, here, sql, params, f"rows: {cursor.rowcount}" if has_count else "ok")


def record_query(process: Process, here: Point, sql: object, params: object, result: str) -> None:
    """Note a statement that has ended, for failure reports. No fault strikes there."""
    points, now_s = process.simulation.points, process.simulation.world.now_s()
    is_worker = process.environment and process.is_alive
    if is_worker and len(points) < POINTS_KEPT and not is_importing():
        call, tables = query_text(sql, params)
        point = attrs.evolve(here, moment=AFTER_QUERY, call=call, subjects=tables, result=result)
        if not is_read(sql):
            point = attrs.evolve(point, key=DATABASE, ttl_s=0.0)
        points.append((process.name, attrs.evolve(point, at_s=now_s)))


def is_read(sql: object) -> bool:
    """Whether a statement is a plain query."""
    return str(sql).lstrip().upper().startswith("SELECT")

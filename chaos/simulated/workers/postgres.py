"""Makes PostgreSQL's lock waits, lock timeouts and deadlocks happen in virtual time.

Invariant: every entry in `blockers` was seen after the latest wait began. Since a waiting worker
releases no locks, a cycle of such entries is a deadlock.

A statement gives up on a lock after 5 ms, and is retried later. So when two workers update rows in
opposite order, the server never sees both wait. After `deadlock_timeout`, each asks the server who
blocks it. The one that finds the cycle has the server raise the error, which aborts its transaction
and reaches the application through the driver, as in production.
"""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, closing, nullcontext, suppress
from functools import partial
from typing import Any, Final, NamedTuple

from chaos.errors import NotPossible
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.statements import Session
from chaos.simulated.workers.threads import back_off, unsimulated
from cluster.core.types import MS_PER_S

LOCK_TIMEOUT: Final = "55P03"
DEADLOCK: Final = "40P01"
IN_FAILED_TRANSACTION: Final = "25P02"
ATTEMPT_MS: Final = 5
YIELD_S: Final = 1.0
"""How long the victim of a deadlock lets the workers that it had blocked go first."""
PROBES_MAX: Final = 1000
"""Attempts of a statement, during which the server must name its blockers."""


class DatabaseDriver(NamedTuple):
    """How to use an open connection.

    Attributes:
        send: runs a statement, and returns its first row.
        aside: in a real thread, passes a new blocking connection to a function that closes it.
        alone: keeps the worker's other tasks from the server.
    """

    send: Callable[[str], Any]
    is_autocommit: Callable[[], bool]
    rollback: Callable[[], None]
    aside: Callable[[Callable[[Any], None]], None]
    alone: Callable[[], AbstractContextManager[None]] = nullcontext


class PostgresSession(Session):
    """A worker's connection to PostgreSQL, which has just been opened."""

    def __init__(
        self, process: Process, sleep: Callable[[float], None], driver: DatabaseDriver
    ) -> None:
        super().__init__(process, sleep)
        self._driver: Final = driver
        self._send: Final = driver.send
        self._blockers: Final = process.simulation.blockers
        self._pid: Final[int] = self._send("SELECT pg_backend_pid()")[0]
        self._deadlock_s: Final = self._setting_ms("deadlock_timeout") / MS_PER_S
        self._timeout_ms: Final = self._setting_ms("lock_timeout")
        self._ahead: set[int] = set()
        self._send(f"SET lock_timeout = {ATTEMPT_MS}")

    def execute(self, statement: Callable[[], Any], sql: str, /) -> Any:
        """Run a statement, waiting in virtual time for the locks that it needs."""
        __tracebackhide__ = True
        if sql.lstrip().upper().startswith(("SAVEPOINT", "RELEASE", "ROLLBACK", "SET")):
            return statement()
        self._let_others_go_first()
        return self._wait_for(partial(self._attempt, statement))

    def commit(self, commit: Callable[[], None]) -> None:
        """Check deferred constraints first, since a commit that gave up could not be retried."""
        __tracebackhide__ = True
        if not self._driver.is_autocommit():
            check = partial(self._send, "SET CONSTRAINTS ALL IMMEDIATE")
            try:
                self._wait_for(partial(self._attempt, check))
            except Exception as error:
                if _report_of(error)[0] != IN_FAILED_TRANSACTION:  # then a commit rolls back
                    self._driver.rollback()  # as after any failed commit
                    raise
        commit()

    def _let_others_go_first(self) -> None:
        """Stand in for the server's queue, without which a retry would repeat its deadlock."""
        waited_s = 0.0
        while self._ahead & self._blockers.keys() and waited_s < YIELD_S:
            self.sleep(pause_s := back_off(waited_s))
            waited_s += pause_s
        self._ahead.clear()

    def _wait_for(self, attempt: Callable[[], Any]) -> Any:
        __tracebackhide__ = True
        with suppress(_Blocked):
            return attempt()
        # After `SET LOCAL lock_timeout`, each attempt takes that long in real time. Make only one.
        is_own = (own_ms := self._setting_ms("lock_timeout")) != ATTEMPT_MS
        timeout_s = (own_ms if is_own else self._timeout_ms) / MS_PER_S
        self._blockers.update({pid: [] for pid in [*self._blockers, self._pid]})
        waited_s, probed_s = 0.0, 0.0
        try:
            while not timeout_s or waited_s < timeout_s:
                pause_s = timeout_s if is_own else back_off(waited_s)
                self.sleep(pause_s)
                waited_s += pause_s
                unprobed_s = waited_s - probed_s if self._blockers[self._pid] else waited_s
                may_deadlock = unprobed_s >= self._deadlock_s and len(self._blockers) > 1
                probed_s = waited_s if may_deadlock else probed_s
                with suppress(_Blocked), self._driver.alone():  # the number of probes varies
                    return self._probed(attempt) if may_deadlock else attempt()
                if may_deadlock and self._is_in_cycle():
                    self._ahead = {pid for pid, by in self._blockers.items() if self._pid in by}
                    self._raise(DEADLOCK, "deadlock detected")
            self._raise(LOCK_TIMEOUT, "canceling statement due to lock timeout")
        finally:
            del self._blockers[self._pid]

    def _attempt(self, statement: Callable[[], Any]) -> Any:
        """Run a statement once, so that giving up does not abort its transaction."""
        __tracebackhide__ = True
        is_in_transaction = not self._driver.is_autocommit()
        if is_in_transaction:
            self._send("SAVEPOINT chaos")
        try:
            return statement()
        except Exception as error:
            if _report_of(error) != (LOCK_TIMEOUT, "ProcessInterrupts"):  # NOWAIT has its code too
                raise
        if is_in_transaction:
            self._send("ROLLBACK TO chaos")
        raise _Blocked

    def _probed(self, attempt: Callable[[], Any]) -> Any:
        """Make attempts until another connection has seen who blocks them."""
        __tracebackhide__ = True
        probe = _Probe(self._driver, self._pid)
        unsimulated(probe.start)
        try:
            for _ in range(PROBES_MAX):
                with suppress(_Blocked):
                    return attempt()
                if probe.blockers.done():
                    self._blockers[self._pid] = probe.blockers.result()
                    raise _Blocked
        finally:
            probe.is_wanted = False
            unsimulated(probe.join)
        error = NotPossible("PostgreSQL does not say who blocks a worker: connect without a pooler")
        raise self.process.simulation.refuse(error)

    def _is_in_cycle(self) -> bool:
        reached, pending = set(), list(self._blockers[self._pid])
        while pending:
            if (pid := pending.pop()) not in reached:
                reached.add(pid)
                pending += self._blockers.get(pid, [])
        return self._pid in reached

    def _raise(self, code: str, message: str) -> None:
        __tracebackhide__ = True
        self._send(f"DO $$ BEGIN RAISE '{message}' USING ERRCODE = '{code}'; END $$")

    def _setting_ms(self, name: str) -> int:
        query = f"SELECT setting FROM pg_settings WHERE name = '{name}'"  # noqa: S608 - a constant
        return int(self._send(query)[0])


def first_row(connection: Any, sql: str) -> Any:
    """Run a statement on a DB-API connection."""
    __tracebackhide__ = True
    with closing(connection.cursor()) as cursor:
        cursor.execute(sql)
        return cursor.description and cursor.fetchone()


def _report_of(error: Any) -> tuple[str, str]:
    """Return the server's error code, and the function that has raised it."""
    for each in (error, error.__cause__):  # Django and SQLAlchemy's asyncpg adapter wrap errors
        if hasattr(each, "diag"):
            return each.diag.sqlstate, each.diag.source_function
        if hasattr(each, "server_source_function"):
            return each.sqlstate, each.server_source_function
    return "", ""


class _Blocked(Exception):
    """An attempt has given up on a lock."""


class _Probe(threading.Thread):
    """Watches from another connection who blocks a server process."""

    def __init__(self, driver: DatabaseDriver, pid: int) -> None:
        super().__init__(name="chaos lock probe", daemon=True)
        self.blockers: Final = Future[list[int]]()
        self.is_wanted = True
        self._driver = driver
        self._pid = pid

    def run(self) -> None:
        try:
            self._driver.aside(self._watch)
        except Exception as error:  # noqa: BLE001 - raised in the worker
            self.blockers.set_exception(error)

    def _watch(self, connection: Any) -> None:
        found: list[int] = []
        with closing(connection):
            while self.is_wanted and not found:
                [found] = first_row(connection, f"SELECT pg_blocking_pids({self._pid})")
        self.blockers.set_result(found)

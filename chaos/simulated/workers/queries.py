"""Records the Django queries of workers when they finish, for failure reports."""

from collections.abc import Callable
from functools import partial
from typing import Any

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import is_importing, point_here
from chaos.simulated.workers.process import Process
from chaos.simulated.workers.statements import query_result, record_query


def record_queries(patches: Patches) -> None:
    """Add a point for each query and each end of a transaction. No fault strikes there."""
    patches.redirect(CursorWrapper, "execute", _execute)
    for name in ("commit", "rollback"):
        patches.redirect(BaseDatabaseWrapper, name, partial(_end_transaction, name.upper()))


def _execute(
    process: Process, execute: Callable[..., Any], cursor: Any, sql: Any, params: Any = None
) -> Any:
    __tracebackhide__ = True
    try:
        result = execute(cursor, sql, params)
    except Exception as error:
        _record(process, sql, params, type(error).__name__)
        raise
    _record(process, sql, params, query_result(sql, cursor))
    return result


def _end_transaction(sql: str, process: Process, end: Callable[..., None], database: Any) -> None:
    __tracebackhide__ = True
    end(database)
    _record(process, sql, None, "ok")


def _record(process: Process, sql: object, params: object, result: str) -> None:
    if process.environment and not is_importing():
        record_query(process, point_here(""), sql, params, result)

"""Records the Django queries of workers when they finish, for failure reports."""

from collections.abc import Callable
from functools import partial
from typing import Any

import attrs
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from chaos.simulated.workers.descriptions import query_text
from chaos.simulated.workers.patches import Patches
from chaos.simulated.workers.points import AFTER_QUERY, is_importing, point_here
from chaos.simulated.workers.process import POINTS_KEPT, Process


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
    has_count = str(sql).startswith(("UPDATE", "DELETE"))
    _record(process, sql, params, f"rows: {cursor.rowcount}" if has_count else "ok")
    return result


def _end_transaction(sql: str, process: Process, end: Callable[..., None], database: Any) -> None:
    __tracebackhide__ = True
    end(database)
    _record(process, sql, None, "ok")


def _record(process: Process, sql: object, params: object, result: str) -> None:
    points = process.simulation.points
    if (
        process.environment
        and process.is_alive
        and len(points) < POINTS_KEPT
        and not is_importing()
    ):
        call, tables = query_text(sql, params)
        point = attrs.evolve(point_here(AFTER_QUERY), call=call, subjects=tables, result=result)
        if not call.startswith("SELECT"):
            point = attrs.evolve(point, key=b"the database", ttl_s=0.0)
        points.append((process.name, attrs.evolve(point, at_s=process.simulation.world.now_s())))

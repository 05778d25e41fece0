"""Figures of a run: operations by action with latencies, activity over time, states of members.

They cover the whole run, not only what the page shows.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Any, Final

from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.result import OwnCall

BUCKETS: Final = 240
"""Columns of the overview: about four pixels each on a wide page."""

PERCENTILES: Final = (0.5, 0.9, 0.99, 1.0)


def percentile(ordered: Sequence[float], share: float) -> float | None:
    """Return the smallest value that at least `share` of the values do not exceed.

    None if empty.
    """
    if not ordered:
        return None
    return ordered[max(0, math.ceil(share * len(ordered)) - 1)]


def latency_rows(operations: Sequence[Operation]) -> list[dict[str, Any]]:
    """Return a row for each action or method: counts by outcome, and latency percentiles.

    Latencies are those of successful operations, in milliseconds; None if there were none. The last
    row covers all actions.
    """
    by_name: dict[str, list[Operation]] = {action.value: [] for action in Action}
    for each in operations:
        name = each.method if isinstance(each, OwnCall) else each.action.value
        by_name.setdefault(name, []).append(each)
    rows = [_row(name, group) for name, group in by_name.items()]
    rows.append(_row("all", operations))
    return [row for row in rows if row["count"] or row["name"] == "all"]


def _row(name: str, operations: Sequence[Operation]) -> dict[str, Any]:
    answered = sorted(
        (each.complete_s - each.invoke_s) * 1000
        for each in operations
        if each.outcome is OperationOutcome.OK
    )
    counts = {
        outcome.value: sum(each.outcome is outcome for each in operations)
        for outcome in OperationOutcome
    }
    figures = [_rounded(percentile(answered, share)) for share in PERCENTILES]
    return {"name": name, "count": len(operations), **counts, "latency_ms": figures}


def _rounded(value: float | None) -> float | None:
    return None if value is None else round(value, 3)


def activity(operations: Iterable[Operation], duration_s: float) -> dict[str, Any]:
    """Count the operations that ended in each of `BUCKETS` equal spans of the run, by outcome."""
    width_s = max(duration_s, 1e-9) / BUCKETS
    counts = {outcome.value: [0] * BUCKETS for outcome in OperationOutcome}
    for each in operations:
        end_s = each.complete_s if math.isfinite(each.complete_s) else duration_s
        bucket = min(BUCKETS - 1, max(0, int(end_s / width_s)))
        counts[each.outcome.value][bucket] += 1
    return {"width_s": width_s, **counts}


def member_spans(
    members: Iterable[tuple[float, str, str]], duration_s: float
) -> dict[str, list[tuple[float, float, str]]]:
    """Return the states of each node over time: node -> (from_s, until_s, state), without gaps.

    Args:
        members: changes (at_s, node, state); one to the same state is ignored.
        duration_s: when the last states end.
    """
    changes: dict[str, list[tuple[float, str]]] = {}
    states: dict[str, str] = {}
    for at_s, node, state in sorted(members, key=lambda change: change[0]):
        if states.get(node) != state:
            states[node] = state
            changes.setdefault(node, []).append((at_s, state))
    spans = {}
    for node in sorted(changes, key=_natural):
        begins_s = [at_s for at_s, _ in changes[node]]
        ends_s = [*begins_s[1:], max(duration_s, begins_s[-1])]
        spans[node] = [
            (finite(at_s), finite(until_s), state)
            for (at_s, state), until_s in zip(changes[node], ends_s, strict=True)
        ]
    return spans


def _natural(name: str) -> tuple[str, int, str]:
    """Return a sort key that puts n2 before n10."""
    stem = name.rstrip("0123456789")
    digits = name[len(stem) :]
    return stem, int(digits or 0), name


def finite(seconds: float) -> float:
    """Round seconds to the microsecond; infinity and NaN become 0, as JSON cannot express them."""
    return round(seconds, 6) if math.isfinite(seconds) else 0.0

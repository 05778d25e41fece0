"""The data of a page: a plain dict, ready for JSON, bounded in size however long the run was.

Rows of operations and flows are lists in the order of `OPERATION_FIELDS` and `FLOW_FIELDS`, because
names repeated ten thousand times would make up most of a page. Chain ids are hexadecimal text,
since JavaScript's numbers are exact only up to 2**53. Times are seconds since the start of the run.
"""

import math
import shlex
from collections.abc import Iterable, Sequence
from typing import Any, Final

import attrs

from chaos.history.operations import Operation
from chaos.history.result import Flow, OwnCall, Run, RunEvent
from chaos.history.violation import Violation
from chaos.report.causes import causes_of
from chaos.report.selection import (
    choose_flows,
    choose_operations,
    choose_violations,
    thinned,
)
from chaos.report.summary import activity, finite, latency_rows, member_spans
from chaos.report.transactions import DrawnTransaction, drawn
from chaos.world.settling import NOT_LOOKED_AT, skipped_checks
from chaos.world.traces import KEPT

VIOLATIONS_MAX: Final = 100
VIOLATION_OPERATIONS_MAX: Final = 60
EVENTS_MAX: Final = 2_000
SKIPPED_MAX: Final = 10
COUNTERS_MAX: Final = 2_000
TYPES_MAX: Final = 24
"""Most messages of one frame that are named."""
CHAINS_MAX: Final = 100
"""Most chains of one frame that are shown; a batch has about as many."""
TEXT_MAX: Final = 200
"""Most characters of a key, a value or any other text of a row; longer ones are visibly cut."""
STEPS_TEXT_MAX: Final = 600
KEYS_MAX: Final = 20
"""Most characters of the steps of a transaction, and most of its keys by which it can be found."""
LONG_TEXT_MAX: Final = 4_000
"""Most characters of a sentence: a violation, the error of the run, its command."""

OPERATION_FIELDS: Final = (
    "number",
    "client",
    "action",
    "key",
    "value",
    "invoke_s",
    "complete_s",
    "outcome",
    "level",
    "ttl_s",
    "stamp",
    "error",
    "chain",
    "batch",
    "final",
    "method",
    "key_count",
    "keys",
)
FLOW_FIELDS: Final = ("at_s", "source", "target", "types", "size_bytes", "lost", "chains")


def page_data(run: Run, notes: Sequence[str] = ()) -> dict[str, Any]:
    """Return everything that the page shows of a run."""
    chosen = choose_violations(run.violations, VIOLATIONS_MAX)
    violations = [_with_few_operations(each) for each in chosen]
    all_operations = sorted(
        [*run.history.operations, *run.own_calls, *map(drawn, run.transactions)],
        key=lambda each: each.invoke_s,
    )
    operations = choose_operations(all_operations, violations)
    all_events = [each for each in run.events if not each.text.startswith(NOT_LOOKED_AT)]
    events = _chosen_events(all_events)
    flows = choose_flows(run.flows, violations)
    counters = sorted(run.counters.items())[:COUNTERS_MAX]
    return {
        "head": _head(run),
        "notes": [_cut(each, LONG_TEXT_MAX) for each in notes],
        "summary": latency_rows(all_operations),
        "activity": activity(all_operations, run.duration_s),
        "violations": [_violation(each) for each in violations],
        "operations": _table(OPERATION_FIELDS, map(_operation, operations)),
        "causes": causes_of(run),
        "events": [_event(each) for each in events],
        "members": member_spans(run.members, run.duration_s),
        "flows": _table(FLOW_FIELDS, map(_flow, flows)),
        "counters": [[_cut(name), finite(value)] for name, value in counters],
        "whole": {
            "violations": len(run.violations),
            "operations": len(all_operations),
            "events": len(all_events),
            "messages": len(run.flows),
            "counters": len(run.counters),
        },
        "shown": {
            "violations": len(violations),
            "operations": len(operations),
            "events": len(events),
            "messages": len(flows),
            "counters": len(counters),
        },
    }


def _head(run: Run) -> dict[str, Any]:
    return {
        "scenario": run.scenario,
        "seed": str(run.seed),
        "nodes": run.nodes,
        "simulated": run.simulated,
        "verdict": run.verdict.value,
        "error": _cut(run.error, LONG_TEXT_MAX),
        "duration_s": finite(run.duration_s),
        "digest": run.digest,
        "command": _cut(run.command, LONG_TEXT_MAX),
        "has_traces": bool(run.trace_dir),
        "trace_program": run.trace_program,
        "trace_files": f"{shlex.quote(run.trace_dir or 'TRACES')}/*.trace",
        "forgotten_calls": max(0, sum(run.calls.values()) - KEPT) if run.own_calls else 0,
        "transactions": len(run.transactions),
        "faults": len(run.faults),
        "skipped": [_cut(each) for each in skipped_checks(run)[:SKIPPED_MAX]],
    }


def _with_few_operations(violation: Violation) -> Violation:
    operations = [*violation.operations, *map(drawn, violation.transactions)]
    few = thinned(operations, VIOLATION_OPERATIONS_MAX)
    return attrs.evolve(violation, operations=tuple(few), transactions=())


def _violation(violation: Violation) -> dict[str, Any]:
    return {
        "property": violation.property,
        "text": _cut(violation.text, LONG_TEXT_MAX),
        "key": _cut(violation.key),
        "at_s": finite(violation.at_s),
        "nodes": list(violation.nodes),
        "undecided": violation.undecided,
        "chains": [_chain(each) for each in violation.chains],
        "operations": _table(OPERATION_FIELDS, map(_operation, violation.operations)),
    }


def _operation(each: Operation) -> list[Any]:
    keys = each.keys if isinstance(each, DrawnTransaction) else None
    return [
        each.number,
        each.client,
        each.action.value,
        _cut(each.key),
        None if each.value is None else _cut(each.value, STEPS_TEXT_MAX if keys else TEXT_MAX),
        finite(each.invoke_s),
        finite(each.complete_s) if math.isfinite(each.complete_s) else None,
        each.outcome.value,
        each.level,
        each.ttl_s,
        each.stamp,
        _cut(each.error),
        _chain(each.chain),
        each.batch,
        each.final,
        each.method if isinstance(each, OwnCall) else "",
        each.key_count if isinstance(each, OwnCall) else 1,
        keys and [*map(_cut, keys[:KEYS_MAX])],
    ]


def _chosen_events(events: Sequence[RunEvent]) -> list[RunEvent]:
    """Return at most `EVENTS_MAX` events, spread over the run, in order of time."""
    return thinned(sorted(events, key=lambda event: event.at_s), EVENTS_MAX)


def _event(each: RunEvent) -> dict[str, Any]:
    return {
        "at_s": finite(each.at_s),
        "end_s": None if each.end_s is None else finite(each.end_s),
        "kind": each.kind,
        "text": _cut(each.text),
        "frames": each.frames,
        "subjects": list(each.subjects),
    }


def _flow(each: Flow) -> list[Any]:
    return [
        finite(each.at_s),
        each.source,
        each.target,
        list(each.types[:TYPES_MAX]),
        each.size_bytes,
        _cut(each.lost),
        [_chain(chain) for chain in each.chains[:CHAINS_MAX] if chain],
    ]


def _chain(number: int) -> str:
    return f"{number:x}" if number else ""


def _cut(text: str, limit: int = TEXT_MAX) -> str:
    return text if len(text) <= limit else f"{text[:limit]}… ({len(text)} characters)"


def _table(fields: Sequence[str], rows: Iterable[list[Any]]) -> dict[str, Any]:
    return {"fields": list(fields), "rows": list(rows)}

"""The failed and the slowest calls of a run, grouped by their causes.

The cause of a failed call is the reason of its error. That of any other call is what it has waited
for longest. Texts that differ only in their measurements or operation name the same cause.
Neither kind of text has a key or a value.
"""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, TypeAlias

from actors.calls import Cause, calls_in, files_as_source, listed_calls, tree
from chaos.history.result import Run

FAILED_MAX: Final = 200
"""Most failed calls that are looked at: the last ones."""
SLOW_MAX: Final = 50
CAUSES_MAX: Final = 8
"""Most causes of one list that are shown."""
EXAMPLES_MAX: Final = 3
"""Most calls of one cause that are shown with their steps."""
TREE_LINES_MAX: Final = 200

_MEASUREMENT: Final = re.compile(r"(?<![\w.])(\d[\d,]*(?:\.\d+)?)(?= (?:ms|s|MB)\b)")

ListedCall: TypeAlias = dict[str, Any]
"""A row of `listed_calls`."""


def causes_of(run: Run) -> dict[str, dict[str, Any]]:
    """Return the causes of the `failed` and of the `slow` calls, by the traces of a run."""
    files = sorted(Path(run.trace_dir).glob("*.trace")) if run.trace_dir else []
    source = files_as_source(files, [])
    failed = listed_calls(source, FAILED_MAX + 1, failed=True)
    slowest = listed_calls(source, SLOW_MAX + len(failed))
    slow = [call for call in slowest if call["outcome"] == "ok"][:SLOW_MAX]
    lists = {
        "failed": _count_and_causes(failed[:FAILED_MAX]) | {"has_more": len(failed) > FAILED_MAX},
        "slow": _count_and_causes(slow),
    }
    causes = [cause for each in lists.values() for cause in each["causes"]]
    examples = [example for cause in causes for example in cause["examples"]]
    calls = calls_in(source, [int(example["chain"], 16) for example in examples])
    trees = {call.chain: list(tree(call)) for call in calls}
    for example in examples:
        lines = trees[int(example["chain"], 16)]
        example["tree"] = lines if len(lines) <= TREE_LINES_MAX else [*lines[:TREE_LINES_MAX], "…"]
    return lists


def _count_and_causes(calls: Sequence[ListedCall]) -> dict[str, Any]:
    return {"calls": len(calls), "causes": grouped(calls)[:CAUSES_MAX]}


def grouped(calls: Sequence[ListedCall]) -> list[dict[str, Any]]:
    """Return an entry for each cause. The most frequent failure, or slowest call, comes first.

    The first calls of a cause become its examples.
    """
    groups: dict[tuple[str, str], list[ListedCall]] = {}
    for call in calls:
        pattern = _MEASUREMENT.sub("0", _cause_of(call))
        groups.setdefault((call["outcome"], pattern), []).append(call)
    entries = map(_entry, groups.values())
    return sorted(entries, key=_weight, reverse=True)


def _weight(entry: dict[str, Any]) -> float:
    weight: float = entry["longest_s"] if entry["outcome"] == "ok" else entry["count"]
    return weight


def _cause_of(call: ListedCall) -> str:
    """Return the reason of the call's error, or else the fault or step that took longest."""
    reason: str = call["reason"]
    if reason:
        return re.sub(rf"^{re.escape(call['type'])}\b", "a call", reason)
    if call["cause"] == Cause.FAULT and call["faults"]:
        return f"delayed by a fault: {call['faults'][0]}"
    if call["cause"] == Cause.UNKNOWN:
        return "the traces show no cause of delay"
    return f"waited {call['cause_text']}"


def _entry(calls: Sequence[ListedCall]) -> dict[str, Any]:
    times_s = [call["seconds"] for call in calls]
    text = _merged([*map(_cause_of, calls)])
    named = dict.fromkeys(fault for call in calls for fault in call["faults"])
    return {
        "text": text,
        "faults": [fault for fault in named if fault not in text],
        "count": len(calls),
        "outcome": calls[0]["outcome"],
        "methods": sorted({call["type"] for call in calls}),
        "shortest_s": min(times_s),
        "longest_s": max(times_s),
        "examples": [_example(call) for call in calls[:EXAMPLES_MAX]],
    }


def _merged(texts: Sequence[str]) -> str:
    """Return one text for those of a cause, with a range where their measurements differ."""
    columns = zip(*map(_MEASUREMENT.findall, texts), strict=True)
    ranges = (_range(column) for column in columns)
    return _MEASUREMENT.sub(lambda _: next(ranges), texts[0])


def _range(numbers: Sequence[str]) -> str:
    lowest, *others = sorted(set(numbers), key=lambda number: float(number.replace(",", "")))
    return f"{lowest} to {others[-1]}" if others else lowest


def _example(call: ListedCall) -> dict[str, Any]:
    same = {name: call[name] for name in ("caller", "key", "seconds", "why")}
    return same | {"method": call["type"], "chain": call["chain_id"]}

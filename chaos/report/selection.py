"""Chooses what a page shows of a run that is too long for it.

The operations of violations are always shown. After them come those on the same keys, then
operations that did not succeed, then the rest. A class that does not fit as a whole is thinned
evenly over time, so that the shape of the run stays visible. Messages are kept around the moments
of violations, or else from the end of the run. The input is not changed, its order is kept, and
equal input gives equal output.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Final

from chaos.history.operations import Operation, OperationOutcome
from chaos.history.result import Flow
from chaos.history.violation import CONVERGENCE, Violation

OPERATIONS_MAX: Final = 12_000
FLOWS_MAX: Final = 12_000


def choose_violations(violations: Sequence[Violation], limit: int) -> list[Violation]:
    """Return at most `limit` violations, grouped by property, with about as many of each property.

    Violations that clients saw come first; those of convergence, the most numerous, come last.
    """
    groups: dict[str, list[Violation]] = {}
    for each in sorted(violations, key=lambda each: each.property == CONVERGENCE):
        groups.setdefault(each.property, []).append(each)
    shares = dict.fromkeys(groups, 0)
    left = min(limit, len(violations))
    while left:
        for name, group in groups.items():
            if left and shares[name] < len(group):
                shares[name] += 1
                left -= 1
    return [each for name, group in groups.items() for each in group[: shares[name]]]


def choose_operations(
    operations: Sequence[Operation],
    violations: Sequence[Violation],
    limit: int = OPERATIONS_MAX,
) -> list[Operation]:
    """Return at most `limit` operations, in their order; more only if violations name more."""
    named = {each.number for violation in violations for each in violation.operations}
    keys = {violation.key for violation in violations if violation.key}
    classes: tuple[Callable[[Operation], bool], ...] = (
        lambda each: each.number in named,
        lambda each: each.key in keys,
        lambda each: each.outcome is not OperationOutcome.OK,
        lambda _each: True,
    )
    chosen: set[int] = set(named)
    for belongs in classes:
        new = [each for each in operations if each.number not in chosen and belongs(each)]
        chosen.update(each.number for each in thinned(new, limit - len(chosen)))
    return [each for each in operations if each.number in chosen]


def thinned[T](items: Sequence[T], limit: int) -> list[T]:
    """Return at most `limit` of the items, spread evenly, including the first."""
    if limit <= 0:
        return []
    if len(items) <= limit:
        return list(items)
    return [items[place * len(items) // limit] for place in range(limit)]


def moments(violations: Sequence[Violation]) -> list[float]:
    """Return the times of the violations and of their operations, ascending."""
    times = [violation.at_s for violation in violations]
    for violation in violations:
        times += [each.invoke_s for each in violation.operations]
    return sorted(set(times))


def choose_flows(
    flows: Sequence[Flow], violations: Sequence[Violation], limit: int = FLOWS_MAX
) -> list[Flow]:
    """Return at most `limit` frames in order of time, chosen around the violations.

    Frames of the violations' chains come first, then the nearest in time. Without violations, the
    last frames are chosen.
    """
    ordered = sorted(flows, key=lambda flow: flow.at_s)
    if len(ordered) <= limit:
        return ordered
    if not violations:
        return ordered[-limit:]
    chains = {chain for violation in violations for chain in violation.chains}
    times = moments(violations)
    ranked = sorted(
        range(len(ordered)),
        key=lambda place: (
            chains.isdisjoint(ordered[place].chains),
            _distance_s(ordered[place].at_s, times),
        ),
    )
    return [ordered[place] for place in sorted(ranked[:limit])]


def _distance_s(at_s: float, times: Sequence[float]) -> float:
    """Return the distance to the nearest of the ascending times, in seconds."""
    after = bisect_left(times, at_s)
    near = times[max(0, after - 1) : after + 1]
    return min(abs(at_s - each) for each in near)

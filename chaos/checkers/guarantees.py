"""Checks a history against what the cluster promises at each level.

| level | what is checked |
|---|---|
| all | no invented value; failed never happens; applied once; no value is read after its expiry |
| all | no eviction removes state (`state`) |
| `ONE` | session guarantees; and what follows from the levels where ONE meets ALL |
| `QUORUM`, `ALL` | linearizable |
| `LINEARIZABLE` | linearizable; fencing; WATCH sees every change |

Every key needs one order by values and the times of calls (`linearizable`). The checkers in
`reads_and_writes` add what that order leaves open: level ONE, the moment of expiry, which value an
eviction removes, and that the versions which clients get agree with the order. A version can only
add a violation; it never excuses one.

Reads that a client may have served from its own memory have promises of their own (`near`).

Every operation on a key counts at its own level, in any mix. If an operation breaks several
properties, only the most informative one is reported. Each property is reported once for each key:
its first violation.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

import attrs

from chaos.checkers import power_cuts, state, watches
from chaos.checkers.key_history import CLOCK_ERROR_S, KeyHistory, histories
from chaos.checkers.levels import LINEARIZABLE_LEVEL
from chaos.checkers.linearizable import linearizability
from chaos.checkers.power_cuts import Doubt
from chaos.checkers.reads_and_writes import (
    durability,
    fencing,
    invented,
    monotonic,
    near,
    own_writes,
    regularity,
    resurrection,
    sessions,
    versions,
)
from chaos.checkers.reads_and_writes.as_sets_and_deletes import as_sets_and_deletes
from chaos.history.evictions import with_evictions
from chaos.history.operations import History, Operation, check_unique_values
from chaos.history.violation import Violation

_TIMED: Sequence[Callable[[KeyHistory], list[Violation]]] = (
    durability.check,
    resurrection.check,
    regularity.check,
    monotonic.check,
    sessions.check,
)


def check_history(
    history: History,
    *,
    clock_error_s: float = CLOCK_ERROR_S,
    evictions: Iterable[Operation] = (),
    restarts_s: Sequence[float] = (),
    doubts: Sequence[Doubt] = (),
) -> list[Violation]:
    """Check everything that is promised about what clients see.

    Args:
        history: the history of a run that has ended (`close` was called).
        clock_error_s: largest difference between the clocks of two nodes, in seconds: values may
            expire too early or too late by this much.
        evictions: evictions of the nodes, as operations (see `chaos.history.evictions`).
        restarts_s: when nodes were restarted empty, in order: records that only one owner had may
            be lost then.
        doubts: the spans before crashes of a majority in which acknowledged writes may be lost, in
            the order of their ends; see `power_cuts`.

    Returns:
        The first violation of each property for each key, in order of time.

    Raises:
        ValueError: two operations write one value, or an operation has an unknown level.
    """
    operations = with_evictions(history.operations, evictions)
    check_unique_values(operations)
    originals = {one.number: one for one in operations}
    blamed: set[tuple[str, float]] = set()
    first: dict[tuple[str, str], Violation] = {}
    for violation in _found_despite(doubts, operations, clock_error_s, restarts_s):
        place = (violation.key, violation.at_s)
        if place in blamed and not violation.undecided:
            continue
        blamed.add(place)
        name = (violation.property, violation.key)
        if name not in first or violation.at_s < first[name].at_s:
            first[name] = violation
    shown = (_with_originals(violation, originals) for violation in first.values())
    return sorted(shown, key=lambda violation: violation.at_s)


def _with_originals(violation: Violation, originals: Mapping[int, Operation]) -> Violation:
    """Return the violation with its operations as clients invoked them.

    Evictions have no number and stay as they are.
    """
    operations = tuple(originals[one.number] if one.number else one for one in violation.operations)
    return attrs.evolve(violation, operations=operations)


def _found_despite(
    doubts: Sequence[Doubt],
    operations: Sequence[Operation],
    clock_error_s: float,
    restarts_s: Sequence[float],
) -> Iterator[Violation]:
    """Yield all violations that the loss of writes in doubt does not explain."""
    if not doubts:
        yield from _found(operations, clock_error_s, restarts_s)
        return

    def judge(of_key: Sequence[Operation]) -> list[Violation]:
        return list(_found(of_key, clock_error_s, restarts_s))

    by_key: dict[str, list[Operation]] = {}
    for one in operations:
        by_key.setdefault(one.key, []).append(one)
    for of_key in by_key.values():
        yield from power_cuts.check(of_key, doubts, judge)
    yield from fencing.check(power_cuts.with_lasting_stamps(operations, doubts))


def _found(
    operations: Sequence[Operation], clock_error_s: float, restarts_s: Sequence[float]
) -> Iterator[Violation]:
    """Yield all violations, the most informative properties first."""
    everything = as_sets_and_deletes(operations)
    unwritten = invented.check(everything)
    yield from unwritten
    operations = [one for one in operations if not one.near_s]
    for calls in _calls_on_evicted_keys(operations):
        yield from state.check(calls, clock_error_s)
    simple = as_sets_and_deletes(operations)
    yield from versions.check(simple)
    registers = {one.key for one in operations if one.level == LINEARIZABLE_LEVEL}
    atomic = (one for one in operations if one.key in registers)
    yield from linearizability.check(atomic, clock_error_s=clock_error_s)
    yield from fencing.check(operations)
    yield from watches.check(operations)
    yield from own_writes.check(operations, clock_error_s)
    by_key = histories(simple, clock_error_s, restarts_s)
    timed = [violation for check in _TIMED for history in by_key for violation in check(history)]
    yield from timed
    # A simpler violation of an ordinary key says more than that the key has no order.
    judged = registers.union(each.key for each in (*unwritten, *timed))
    ordinary = (one for one in operations if one.key not in judged)
    yield from linearizability.check(ordinary, clock_error_s=clock_error_s)
    for history in histories(everything, clock_error_s, restarts_s):
        yield from near.check(history)


def _calls_on_evicted_keys(operations: Sequence[Operation]) -> Iterable[list[Operation]]:
    """Group the calls of clients by key. Other checkers excuse any miss of an evicted key."""
    calls: dict[str, list[Operation]] = {one.key: [] for one in operations if not one.number}
    for one in operations:
        if one.number and one.key in calls:
            calls[one.key].append(one)
    return calls.values()
